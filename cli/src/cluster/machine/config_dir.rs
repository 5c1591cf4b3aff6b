//! The files in `/etc/mezzo`.
//!
//! | Path | Content |
//! |---|---|
//! | `cluster.json` | the [`Record`] |
//! | `acls.json` | the ACLs of all daemons |
//! | `DAEMON.env` | a daemon's [`Settings`], one `NAME=value` per line |
//! | `DAEMON/`, `admin/` | the key and certificate of a daemon, or of root's commands |

use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use mezzo_access::{Fingerprint, create_and_check, create_owner_writable};
use mezzo_enrollment::{Directory, Holder};
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use super::daemon::{Daemon, Settings};
use super::node::Node;
use crate::certs::replaceable_message;
use crate::failure::{Failure, warn};

/// The directory that the packaged systemd units read.
pub(crate) const DEFAULT_PATH: &str = "/etc/mezzo";
const RECORD: &str = "cluster.json";

/// The proof that a machine is completely configured.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Record {
    /// Identifies the cluster.
    pub(super) ca: Fingerprint,
    pub(super) node: Node,
    pub(super) origin: Origin,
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
    _lock: File,
}

impl ConfigDir {
    /// Creates the directory, and locks it against concurrent commands.
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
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
        let lock = File::options().create(true).append(true).mode(0o600).open(path.join(".lock"));
        let lock = lock.map_err(|error| failed(&error))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { path, _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(Failure::new(format!(
                "another `mezzo cluster` command is using {}; stop that command first",
                path.display()
            ))),
            Err(error) => Err(failed(&error)),
        }
    }

    pub(super) fn record(&self) -> Result<Option<Record>, Failure> {
        let path = self.path.join(RECORD);
        match fs::read(&path).and_then(|json| Ok(serde_json::from_slice(&json)?)) {
            Ok(record) => Ok(Some(record)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(file_failure("read", &path, &error)),
        }
    }

    pub(super) fn save(&self, record: &Record) -> Result<(), Failure> {
        self.write(&self.path.join(RECORD), &format!("{}\n", serde_json::json!(record)))
    }

    /// Returns the error for a command that contradicts `record`. `cluster` is a phrase such as "another cluster".
    pub(super) fn occupied(&self, record: &Record, cluster: &str) -> Failure {
        Failure::new(format!("this machine is already {} in {cluster}", record.node)).hint(format!(
            "to set it up again, remove it with `mezzo cluster rm`, stop its daemons, and move {} and \
             /var/lib/mezzo away",
            self.path.display()
        ))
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
        let admin = node.is_master.then_some(Holder::Admin);
        node.daemons().map(Daemon::holder).chain(admin).map(create).collect()
    }

    pub(super) fn acls_path(&self) -> PathBuf {
        self.path.join("acls.json")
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

    /// Replaces a file atomically. All users can read it.
    fn write(&self, path: &Path, text: &str) -> Result<(), Failure> {
        let replace = || {
            let mut file = NamedTempFile::new_in(&self.path)?;
            file.write_all(text.as_bytes())?;
            file.as_file().set_permissions(Permissions::from_mode(0o644))?;
            file.as_file().sync_all()?;
            file.persist(path)?;
            File::open(&self.path)?.sync_all()
        };
        replace().map_err(|error| file_failure("write", path, &error))
    }
}

pub(super) fn file_failure(verb: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::from_error(format!("could not {verb} {}", path.display()), error)
}
