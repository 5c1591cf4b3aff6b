//! The files in `/etc/mezzo`.
//!
//! | Path | Content |
//! |---|---|
//! | `cluster.json` | the [`Record`] |
//! | `foreground.json` | the [`Inherited`] settings, if the last start used `--foreground` |
//! | `router.sock` | the socket through which the router notifies `--foreground` |
//! | `acls.json` | the ACLs of all daemons |
//! | `DAEMON.env` | a daemon's [`Settings`], one `NAME=value` per line |
//! | `DAEMON/`, `admin/` | the key and certificate of a daemon, or of root's commands |
//! | `masters-backup.json` | the keys and the password of `mezzo backup masters` |
//! | `saved-keys-N/` | [`SavedKeys`] of an earlier cluster |

use std::fs::{self, DirBuilder, Permissions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, lchown};
use std::path::{Path, PathBuf};

use mezzo_access::{Fingerprint, create_and_check, create_owner_writable};
use mezzo_atomic_file::Draft;
use mezzo_enrollment::{Directory, Holder};
use mezzo_format::Format;
use nix::unistd::User;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::daemon::{Daemon, Settings};
use super::environment::Inherited;
use super::lock::Lock;
use super::node::Node;
use super::saved_keys::SavedKeys;
use crate::daemon::certs::replaceable_message;
use crate::daemon::masters_backup::SETTINGS_FILE;
use crate::output::failure::{Failure, warn};

const RECORD: &str = "cluster.json";
const RECORD_FORMAT: Format = Format::new(&[name_missing_router]);
const INHERITED: &str = "foreground.json";
const INHERITED_FORMAT: Format = Format::new(&[]);

/// The proof that a machine is completely configured.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Record {
    /// Identifies the cluster.
    pub(super) ca: Fingerprint,
    pub(super) node: Node,
    pub(super) origin: Origin,
    /// The progress of an unfinished `mezzo cluster reset`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) reset: Option<ResetStage>,
}

impl Record {
    /// Returns the error for a command that contradicts this record. `cluster` is a phrase such as
    /// "another cluster".
    pub(super) fn conflict(&self, cluster: &str) -> Failure {
        let mut hint =
            "to change its address, run `mezzo cluster readdress`; to set it up again, run \
            `mezzo cluster reset`, which first lists what is lost"
                .to_owned();
        if self.node.is_master && !self.node.is_router() {
            hint += "; to add a router, run `mezzo cluster add-router`";
        }
        if self.node.is_master && !self.node.is_agent {
            hint += "; to run tasks beside the master, pass --agent and a token of its cluster to `mezzo cluster join`";
        }
        Failure::new(format!("this machine is already {} in {cluster}", self.node)).hint(hint)
    }
}

/// A machine from before `mezzo router` has no separate router. The settings of its app scheduler
/// stay, so that scheduler keeps serving the routes.
fn name_missing_router(record: &mut Value) {
    if let Some(Value::Object(node)) = record.get_mut("node")
        && node.get("router").is_none_or(|router| router == "embedded")
    {
        node.insert("router".to_owned(), "off".into());
    }
}

/// A point of a reset after which the daemons cannot start again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ResetStage {
    /// The master is out of the Raft group.
    MasterRemoved,
    /// The daemons and tasks have ended.
    Stopped,
    /// Only the keys and settings are left.
    Erased,
}

/// The command that has configured the machine.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Origin {
    Init { has_printed_tokens: bool },
    Join { token_id: String },
}

pub(super) struct ConfigDir {
    path: PathBuf,
    pub(super) lock: Lock,
}

impl ConfigDir {
    /// Creates the directory, and locks it against concurrent commands.
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let config = Self::open_unlocked(path)?;
        config.acquire_lock()?;
        Ok(config)
    }

    pub(super) fn open_unlocked(path: &Path) -> Result<Self, Failure> {
        let failed = |error: &dyn std::error::Error| {
            Failure::from_error(format!("could not use the directory {}", path.display()), error)
                .hint("run this command as root, or choose another --config-dir")
        };

        if let Some(shared) =
            create_and_check(path, create_owner_writable).map_err(|error| failed(&error))?
        {
            warn(&replaceable_message(&shared));
        }

        let path = path.canonicalize().map_err(|error| failed(&error))?;
        let lock = Lock::open(&path).map_err(|error| failed(&error))?;
        Ok(Self { path, lock })
    }

    pub(super) fn acquire_lock(&self) -> Result<(), Failure> {
        self.lock.try_acquire().map_err(|error| match error {
            TryLockError::WouldBlock => Failure::new(format!(
                "another `mezzo cluster` command is using {}; stop that command first",
                self.path.display()
            )),
            TryLockError::Error(error) => file_failure("lock", &self.path, &error),
        })
    }

    pub(super) fn record(&self) -> Result<Option<Record>, Failure> {
        self.read_json(RECORD, &RECORD_FORMAT)
    }

    pub(super) fn inherited(&self) -> Result<Option<Inherited>, Failure> {
        self.read_json(INHERITED, &INHERITED_FORMAT)
    }

    /// Records that this process runs the daemons.
    pub(super) fn use_foreground(&self) -> Result<(), Failure> {
        let json = serde_json::to_string(&INHERITED_FORMAT.numbered(Inherited::from_process()));
        let json = json.map_err(|error| Failure::of(&error))?;
        // The variables may contain passwords.
        self.write_with_mode(&self.path.join(INHERITED), &json, 0o600)?;
        self.lock.become_supervisor().map_err(|error| file_failure("lock", &self.path, &error))
    }

    /// Records that systemd runs the daemons.
    pub(super) fn use_systemd(&self) -> Result<(), Failure> {
        remove(&self.path.join(INHERITED))
    }

    /// Deletes the files of `node`. The record goes last, so that the command can be repeated.
    pub(super) fn erase(&self, node: &Node) -> Result<(), Failure> {
        for holder in node.holders() {
            remove(self.identity(holder).path())?;
        }
        for daemon in node.daemons() {
            remove(&self.settings_path(daemon))?;
        }

        // A failed `mezzo cluster add-router` leaves these files, although `node` has no router.
        remove(self.identity(Holder::Router).path())?;
        remove(&self.settings_path(Daemon::Router))?;

        remove(&self.router_socket_path())?;
        remove(&self.acls_path())?;
        remove(&self.backup_settings_path())?;
        remove(&self.path.join(INHERITED))?;
        remove(&self.path.join(RECORD))
    }

    /// Copies the keys of `node` and the ACLs, which `mezzo cluster init` needs to continue the
    /// cluster.
    pub(super) fn save_keys(&self, node: &Node) -> Result<SavedKeys, Failure> {
        let mut sources = vec![self.acls_path(), self.backup_settings_path()];
        sources.extend(node.holders().map(|holder| self.identity(holder).path().to_owned()));
        SavedKeys::create(&self.path, &sources)
            .map_err(|error| file_failure("save the keys in", &self.path, &error))
    }

    /// Saves the keys of an earlier cluster, if any, before a master gets the key of another CA.
    pub(super) fn save_earlier_keys(&self, node: &Node) -> Result<(), Failure> {
        let path = self.identity(Holder::Master).ca_key_path();
        let key = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            key => key.map_err(|error| file_failure("read", &path, &error))?,
        };

        // A join that fails may be repeated many times.
        let saved = match SavedKeys::latest(&self.path) {
            Some(latest) if latest.has_ca_key(&key) => latest,
            _ => self.save_keys(node)?,
        };
        warn(&format!(
            "replacing {} of an earlier cluster; its backups need that key, so {} has a copy",
            path.display(),
            saved.path().display()
        ));
        Ok(())
    }

    pub(super) fn save(&self, record: &Record) -> Result<(), Failure> {
        let json = serde_json::json!(RECORD_FORMAT.numbered(record));
        self.write(&self.path.join(RECORD), &format!("{json}\n"))
    }

    pub(super) fn identity(&self, holder: Holder) -> Directory {
        let daemon = Daemon::ALL.into_iter().find(|daemon| daemon.holder() == holder);
        Directory::new(self.path.join(daemon.map_or("admin", Daemon::name)))
    }

    /// Creates a private directory for each key that `node` needs.
    pub(super) fn create_identities(
        &self,
        node: &Node,
    ) -> Result<Vec<(Holder, Directory)>, Failure> {
        let create = |holder| {
            let directory = self.identity(holder);
            let created = DirBuilder::new().recursive(true).mode(0o700).create(directory.path());
            created.map_err(|error| file_failure("create", directory.path(), &error))?;
            Ok((holder, directory))
        };
        node.holders().map(create).collect()
    }

    pub(super) fn router_socket_path(&self) -> PathBuf {
        self.path.join("router.sock")
    }

    pub(super) fn acls_path(&self) -> PathBuf {
        self.path.join("acls.json")
    }

    pub(super) fn backup_settings_path(&self) -> PathBuf {
        self.path.join(SETTINGS_FILE)
    }

    /// Writes the ACLs, unless the operator has a file.
    pub(super) fn create_acls(&self, acls: &str) -> Result<(), Failure> {
        let path = self.acls_path();
        if !path.exists() {
            return self.write(&path, acls);
        }
        if fs::read_to_string(&path).ok().as_deref() != Some(acls) {
            warn(&format!("keeping {}, which differs from the cluster's ACLs", path.display()));
        }
        Ok(())
    }

    pub(super) fn settings(&self, daemon: Daemon) -> Result<Settings, Failure> {
        let path = self.settings_path(daemon);
        let text =
            fs::read_to_string(&path).map_err(|error| file_failure("read", &path, &error))?;
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        let pairs = lines.filter_map(|line| line.split_once('='));
        Ok(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    /// Returns whether the app scheduler has settings that leave its own router on.
    pub(super) fn scheduler_serves_routes(&self) -> bool {
        self.settings(Daemon::Apps).is_ok_and(|settings| {
            !settings.iter().any(|(name, value)| name.ends_with("_NO_ROUTER") && value == "true")
        })
    }

    pub(super) fn save_settings(&self, daemon: Daemon, settings: &Settings) -> Result<(), Failure> {
        let name = daemon.name();
        let mut text = format!(
            "# Written by `mezzo cluster`. Put your own settings into /etc/default/mezzo-{name}.\n"
        );
        text.extend(settings.iter().map(|(name, value)| format!("{name}={value}\n")));
        self.write(&self.settings_path(daemon), &text)
    }

    fn settings_path(&self, daemon: Daemon) -> PathBuf {
        self.path.join(daemon.name()).with_extension("env")
    }

    fn read_json<T: DeserializeOwned>(
        &self,
        name: &str,
        format: &Format,
    ) -> Result<Option<T>, Failure> {
        let path = self.path.join(name);
        match fs::read(&path).and_then(|json| Ok(format.read(&json)?)) {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(file_failure("read", &path, &error)),
        }
    }

    /// Replaces a file atomically. All users can read it.
    fn write(&self, path: &Path, text: &str) -> Result<(), Failure> {
        self.write_with_mode(path, text, 0o644)
    }

    fn write_with_mode(&self, path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
        let replace = || {
            let mut draft = Draft::beside(path)?;
            draft.write_all(text.as_bytes())?;
            draft.set_permissions(Permissions::from_mode(mode))?;
            draft.commit(path)
        };
        replace().map_err(|error| file_failure("write", path, &error))
    }
}

/// Gives a directory and its files to `user`. Follows no links, because that user may have created
/// them.
pub(super) fn change_owner(directory: &Path, user: &str) -> io::Result<()> {
    let unknown = || io::Error::other(format!("the user '{user}' does not exist"));
    let User { uid, gid, .. } = User::from_name(user)?.ok_or_else(unknown)?;
    let change = |path: &Path| lchown(path, Some(uid.as_raw()), Some(gid.as_raw()));

    for entry in fs::read_dir(directory)? {
        change(&entry?.path())?;
    }
    change(directory)
}

/// Deletes a file or a directory, if it exists.
fn remove(path: &Path) -> Result<(), Failure> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(file_failure("delete", path, &error))
        }
        _ => Ok(()),
    }
}

pub(super) fn file_failure(verb: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::from_error(format!("could not {verb} {}", path.display()), error)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The file that each release has written, and whether that machine has a separate router.
    const SAMPLES: [(&str, bool); 3] = [
        (include_str!("../../../../tests/conformance/releases/8ec0f0e6.cluster.json"), false),
        (include_str!("../../../../tests/conformance/releases/72862044.cluster.json"), true),
        (include_str!("../../../../tests/conformance/releases/e08002e06.cluster.json"), true),
    ];

    #[test]
    fn scheduler_without_a_separate_router_keeps_its_own() {
        let directory = tempfile::tempdir().unwrap();
        let config = ConfigDir::open(directory.path()).unwrap();
        config.write(&directory.path().join(RECORD), SAMPLES[0].0).unwrap();
        let node = config.record().unwrap().unwrap().node;
        let serves_after_join = || {
            config
                .save_settings(Daemon::Apps, &Daemon::Apps.settings(&config, &node, &[]))
                .unwrap();
            config.scheduler_serves_routes()
        };

        assert!(!serves_after_join());
        config.save_settings(Daemon::Apps, &Settings::new()).unwrap();
        assert!(serves_after_join());
    }

    #[test]
    fn reads_the_record_of_each_release() {
        let directory = tempfile::tempdir().unwrap();
        let config = ConfigDir::open(directory.path()).unwrap();
        let path = directory.path().join(RECORD);
        let stored = || serde_json::from_slice::<Value>(&fs::read(&path).unwrap()).unwrap();

        for (text, has_router) in SAMPLES {
            config.write(&path, text).unwrap();
            let mut expected = stored();
            expected["format"] = RECORD_FORMAT.newest().into();
            if !has_router {
                expected["node"]["router"] = "off".into();
            }

            config.save(&config.record().unwrap().unwrap()).unwrap();
            assert_eq!(stored(), expected);
        }
    }

    #[test]
    fn refuses_the_record_of_a_newer_release() {
        let directory = tempfile::tempdir().unwrap();
        let config = ConfigDir::open(directory.path()).unwrap();
        config.write(&directory.path().join(RECORD), r#"{"format": 1000}"#).unwrap();

        let failure = format!("{:?}", config.record().unwrap_err());

        assert!(failure.contains("cluster.json") && failure.contains("format 1000"), "{failure}");
    }
}
