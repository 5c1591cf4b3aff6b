//! The snapshots of the masters' state in a storage.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{self, Path, PathBuf};

use mezzo_apps_model::Timestamp;
use mezzo_atomic_file::Draft;
use mezzo_backups::{ErrorKind, Keep, Repository, StepError};
use mezzo_restic::{Client, Restic, Source, StoredSnapshot};
use serde::Serialize;

use super::settings::{Settings, create_directory, file_failure};
use crate::daemon::key_archive;
use crate::daemon::registry::backup::write_verified;
use crate::output::failure::{Failure, note, warn};
use crate::output::{Row, print_text};

const STATE_FILE: &str = "masters.backup";
/// Name of the [`key_archive`] in a snapshot that has a [`KEYS_TAG`].
const KEYS_FILE: &str = "keys.tar";
/// Start of the tag that names the address for which a snapshot's keys are valid.
const KEYS_TAG: &str = "mezzo-keys=";
/// Start of the tag with the retention at a snapshot's time. A tag has `+` for each comma.
const KEEP_TAG: &str = "mezzo-keep=";
/// Start of the tag that names a snapshot's cluster.
const CLUSTER_TAG: &str = "mezzo-cluster=";
/// Number of digits of an id that restic shows too.
const SHORT_ID_CHARS: usize = 8;

/// One backup of the masters' state.
#[derive(Debug, Serialize)]
pub(super) struct Snapshot {
    id: String,
    time: Timestamp,
    cluster: String,
    /// The machine that has sent the snapshot.
    host: String,
    bytes: u64,
    /// The address of the master whose keys the snapshot has, if it has keys.
    keys_for: Option<String>,
    #[serde(skip)]
    keep: Option<Keep>,
}

/// The [`key_archive`] of a master.
pub(super) struct MasterKeys {
    pub(super) address: String,
    pub(super) archive: Vec<u8>,
}

impl Snapshot {
    /// Returns `None` for the test files of `storage set`, and the snapshots of other programs.
    fn of(stored: StoredSnapshot) -> Option<Snapshot> {
        let tag = |start| stored.tags.iter().find_map(|tag| tag.strip_prefix(start));
        Some(Snapshot {
            cluster: tag(CLUSTER_TAG)?.to_owned(),
            keys_for: tag(KEYS_TAG).map(str::to_owned),
            keep: tag(KEEP_TAG).and_then(|keep| keep.replace('+', ",").parse().ok()),
            id: stored.id,
            time: Timestamp::from_unix_ms(stored.time.as_millisecond()),
            host: stored.hostname,
            bytes: stored.bytes,
        })
    }

    fn unix_ms(&self) -> u64 {
        u64::try_from(self.time.unix_ms()).unwrap_or(0)
    }
}

impl Row for Snapshot {
    const HEADINGS: &'static [&'static str] =
        &["ID", "TIME", "CLUSTER", "HOST", "SIZE", "KEYS FOR"];

    fn cells(&self) -> Vec<String> {
        let size = mezzo_text::bytes(self.bytes);
        let keys_for = self.keys_for.as_deref().unwrap_or("-").to_owned();
        let Snapshot { id, time, cluster, host, .. } = self;
        vec![short(id), time.to_string(), cluster.clone(), host.clone(), size, keys_for]
    }
}

/// The repository of the masters. Its methods run restic, and block.
pub(super) struct Archive {
    restic: Restic,
    scratch: Scratch,
}

impl Archive {
    /// Installs restic if necessary. Waits while another command of this machine uses `cache_dir`.
    pub(super) async fn open(settings: &Settings, cache_dir: &Path) -> Result<Archive, Failure> {
        create_directory(cache_dir)?;
        let cache_dir = &path::absolute(cache_dir)?;
        let scratch = Scratch::create(cache_dir)
            .map_err(|error| file_failure("use the directory", cache_dir, &error))?;

        let source = settings.restic.as_deref().map(str::parse::<Source>).transpose();
        let source = source.map_err(|error| Failure::from_error("invalid --restic", &error))?;
        let program = source.unwrap_or_default().install(cache_dir).await;
        let program = path::absolute(program.map_err(|error| Failure::of(&error))?)?;

        let Settings { storage, secret_key, password, .. } = settings;
        let restic = Restic::new(&program, storage, secret_key, password, &scratch.path);
        Ok(Archive { restic: restic.map_err(step_failure)?, scratch })
    }

    /// Returns a private path for the state, which is deleted with the archive.
    pub(super) fn scratch_path(&self) -> PathBuf {
        self.scratch.path.join(STATE_FILE)
    }

    /// Opens or creates the repository, and writes and reads a test file.
    pub(super) fn test(&self) -> Result<(), Failure> {
        self.client().check_access().map_err(step_failure)
    }

    /// Lists the snapshots, the oldest first.
    pub(super) fn list(&self) -> Result<Vec<Snapshot>, Failure> {
        let list = self.client().snapshots().map_err(step_failure)?;
        if list.unreadable > 0 {
            warn(&format!("ignoring {} damaged snapshots", list.unreadable));
        }
        Ok(list.snapshots.into_iter().filter_map(Snapshot::of).collect())
    }

    /// Returns the retention with which the latest snapshot was made, if that is known.
    pub(super) fn latest_keep(&self) -> Result<Option<Keep>, Failure> {
        Ok(self.list()?.into_iter().rev().find_map(|snapshot| snapshot.keep))
    }

    /// Stores the file at [`scratch_path`](Self::scratch_path) and the archive of the `keys`, reads
    /// both back, and returns the short id of their snapshot.
    pub(super) fn upload(
        &self,
        cluster: &str,
        keep: Keep,
        keys: Option<&MasterKeys>,
    ) -> Result<String, Failure> {
        let mut names = vec![STATE_FILE];
        let mut tags =
            vec![format!("{CLUSTER_TAG}{cluster}"), format!("{KEEP_TAG}{keep}").replace(',', "+")];
        if let Some(keys) = keys {
            write_private(&self.scratch.path.join(KEYS_FILE), &keys.archive)?;
            names.push(KEYS_FILE);
            tags.push(format!("{KEYS_TAG}{}", keys.address));
        }
        let summary = self.client().save_files(&self.scratch.path, &names, &tags);
        let id = summary.map_err(step_failure)?.snapshot_id;

        // restic does not upload the data that the repository lists already, even if it is damaged.
        write_verified(&self.scratch.path.join("copy"), |copy| {
            self.client().read_file(&id, STATE_FILE, copy).map_err(step_failure)
        })?;
        if keys.is_some() {
            self.read_keys(&id)?;
        }
        Ok(short(&id))
    }

    fn read_keys(&self, id: &str) -> Result<Vec<u8>, Failure> {
        let mut keys = Vec::new();
        self.client().read_file(id, KEYS_FILE, &mut keys).map_err(step_failure)?;
        Ok(keys)
    }

    pub(super) fn remove_expired(&self, cluster: &str, keep: Keep) -> Result<(), Failure> {
        let snapshots = self.list()?;
        let ids = expired(&snapshots, cluster, keep);
        if ids.is_empty() {
            return Ok(());
        }

        let removed = self.client().forget(&ids);
        removed.map_err(|error| Failure::from_error("could not remove expired snapshots", &error))
    }

    /// Writes a snapshot to `path`, which appears only once its checksum is verified, and the
    /// snapshot's keys beside it.
    pub(super) fn download(&self, id: Option<&str>, path: &Path) -> Result<(), Failure> {
        let snapshots = self.list()?;
        let snapshot = select(&snapshots, id)?;
        let keys = snapshot.keys_for.as_ref().map(|_| self.read_keys(&snapshot.id)).transpose()?;
        let header = write_verified(path, |file| {
            self.client().read_file(&snapshot.id, STATE_FILE, file).map_err(step_failure)
        })?;

        let keys_path = key_archive::path_beside(path);
        let about_keys = if let Some(keys) = keys {
            write_private(&keys_path, &keys)?;
            format!(
                "wrote {}: the keys, which give full access to the cluster",
                keys_path.display()
            )
        } else {
            // `mezzo log restore` would install the keys of an earlier download.
            if keys_path.exists() {
                fs::remove_file(&keys_path)
                    .map_err(|error| file_failure("delete", &keys_path, &error))?;
            }
            "this snapshot has no keys, so the restore needs your own copy of them".to_owned()
        };

        let path = path.display();
        print_text(&format!(
            "wrote {path}: a backup of cluster {} up to log entry {}, from {}\n\
             {about_keys}\n\
             next: `mezzo log restore {path} --work-dir DIR`\n",
            header.cluster_id, header.index, snapshot.time
        ))
    }

    fn client(&self) -> Client<'_> {
        self.restic.open(&Repository::masters())
    }
}

/// Returns the ids of the expired snapshots of `cluster`. A new cluster that uses the storage of a
/// lost cluster thus never removes the last backups of that cluster.
fn expired<'a>(snapshots: &'a [Snapshot], cluster: &str, keep: Keep) -> Vec<&'a str> {
    let own = Vec::from_iter(snapshots.iter().filter(|snapshot| snapshot.cluster == cluster));
    let retained = keep.retained(&Vec::from_iter(own.iter().map(|snapshot| snapshot.unix_ms())));
    let expired = own.into_iter().filter(|snapshot| !retained.contains(&snapshot.unix_ms()));
    expired.map(|snapshot| snapshot.id.as_str()).collect()
}

/// Returns the snapshot whose id begins with `id`, or else the latest snapshot of the only cluster.
fn select<'a>(snapshots: &'a [Snapshot], id: Option<&str>) -> Result<&'a Snapshot, Failure> {
    let refusal = |message: String| {
        Failure::new(message).hint("pass --snapshot with an ID from `mezzo backup masters ls`")
    };

    if let Some(id) = id {
        let mut matching = snapshots.iter().filter(|snapshot| snapshot.id.starts_with(id));
        return match (matching.next(), matching.next()) {
            (Some(snapshot), None) => Ok(snapshot),
            (None, _) => Err(refusal(format!("the storage has no snapshot '{id}'"))),
            _ => Err(refusal(format!("the IDs of several snapshots begin with '{id}'"))),
        };
    }

    let latest = snapshots.last().ok_or_else(|| {
        Failure::new("the storage has no backup of the masters' state")
            .hint("check the bucket and the prefix with `mezzo backup masters storage show`")
    })?;
    if snapshots.iter().any(|snapshot| snapshot.cluster != latest.cluster) {
        return Err(refusal("the storage has the backups of several clusters".to_owned()));
    }
    Ok(latest)
}

fn write_private(path: &Path, content: &[u8]) -> Result<(), Failure> {
    let write = || {
        let mut draft = Draft::at(&path.with_added_extension("unfinished"), 0o600)?;
        draft.write_all(content)?;
        draft.commit(path)
    };
    write().map_err(|error| file_failure("write", path, &error))
}

fn short(id: &str) -> String {
    id.chars().take(SHORT_ID_CHARS).collect()
}

fn step_failure(error: StepError) -> Failure {
    let failure = Failure::of(&error);
    if error.kind == ErrorKind::WrongPassword {
        return failure.hint("pass --password-file to `mezzo backup masters storage set`");
    }
    failure
}

/// A private directory for unencrypted files. The next command empties it after a crash.
struct Scratch {
    path: PathBuf,
    _lock: File,
}

impl Scratch {
    fn create(cache_dir: &Path) -> io::Result<Scratch> {
        let lock =
            File::options().append(true).create(true).mode(0o600).open(cache_dir.join("lock"))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                note("waiting for another `mezzo backup masters` command");
                lock.lock()?;
            }
            Err(TryLockError::Error(error)) => return Err(error),
        }

        let path = cache_dir.join("scratch");
        if path.try_exists()? {
            fs::remove_dir_all(&path)?;
        }
        DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Scratch { path, _lock: lock })
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns two snapshots of a lost cluster, and then two snapshots of a new cluster.
    fn snapshots() -> Vec<Snapshot> {
        let snapshot = |(id, cluster, time): (&str, &str, i64)| Snapshot {
            id: id.to_owned(),
            time: Timestamp::from_unix_ms(time),
            cluster: cluster.to_owned(),
            host: String::new(),
            bytes: 0,
            keys_for: None,
            keep: None,
        };
        [("a1", "lost", 1), ("a2", "lost", 2), ("b1", "new", 3), ("b2", "new", 4)]
            .map(snapshot)
            .into()
    }

    #[test]
    fn new_cluster_expires_only_its_own_snapshots() {
        assert_eq!(expired(&snapshots(), "new", "1".parse().unwrap()), ["b1"]);
    }

    #[test]
    fn select_refuses_to_guess() {
        let snapshots = snapshots();

        assert_eq!(select(&snapshots[..2], None).unwrap().id, "a2");
        assert_eq!(select(&snapshots, Some("a1")).unwrap().id, "a1");
        for id in [None, Some("a"), Some("c")] {
            assert!(select(&snapshots, id).is_err(), "{id:?}");
        }
    }
}
