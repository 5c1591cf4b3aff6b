//! `mezzo log restore`: creates a single-master cluster from a backup.
//!
//! All changes made after the backup are lost. The raft group gets a new id. The restored cluster
//! skips all ids and raft terms that the old cluster may have used after the backup.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use mezzo_master_authority::{Admitted, AuthorityError, ENROLLMENT_NAMESPACE, ENROLLMENT_OWNER};
use mezzo_master_secrets::{KeyFileError, MasterKey, check_key};
use mezzo_master_state::State;
use mezzo_proto::storage::v1::StateRecord;
use mezzo_store::{Batch, OpenError, Store, WriteError};
use prost::Message;

use crate::offline::backup::{Backup, BackupFileError, BackupHeader};
use crate::offline::ended_maintenance::EndedMaintenance;
use crate::offline::rewind::Rewind;
use crate::registry::store::{STATE, layout, store_path};

/// Temporary name of the store, so that a master cannot start from a partial restore.
const UNFINISHED_STORE: &str = "store.unfinished";

/// Number of records per write batch.
const BATCH_RECORDS: usize = 1000;

/// Reason why a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("the backup cannot be used")]
    Backup(#[source] BackupFileError),
    #[error("the backup has no cluster id; use another backup")]
    NoClusterId,
    #[error("could not read the backup's users and machines; use another backup, or a newer Mezzo")]
    Enrollment(#[source] Box<AuthorityError>),
    #[error("the backup contains encrypted values, and needs their key")]
    NoKey(#[source] KeyFileError),
    #[error("the key in {0} does not match the encrypted values in the backup")]
    WrongKey(PathBuf),
    #[error(
        "{dir} is not empty (it contains {found}); restore into an empty directory, or move the \
         contents away"
    )]
    NotEmpty { dir: PathBuf, found: String },
    #[error("could not access {path} for the restore")]
    File {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not create the new store")]
    Open(#[source] OpenError),
    #[error("could not write the new store")]
    Write(#[source] WriteError),
}

/// The result of a [`restore`].
#[derive(Debug)]
pub struct Restored {
    pub header: BackupHeader,
    /// Empty unless the cluster is from `mezzo cluster init`.
    pub admitted: Admitted,
    pub ended_maintenance: EndedMaintenance,
}

/// Creates the work directory of a single master from the backup in `file`. Unless `key_file` is
/// `None`, first checks that its key decrypts the backup's secrets.
///
/// # Errors
/// See [`RestoreError`]. A master never starts from a partial restore.
pub fn restore(
    file: &Path,
    work_dir: &Path,
    key_file: Option<&Path>,
) -> Result<Restored, RestoreError> {
    let backup = Backup::read(file).map_err(RestoreError::Backup)?;

    let state = framework_state(&backup);
    if let Some(key_file) = key_file {
        check_key_file(&state, key_file)?;
    }
    let entries = state.entries(ENROLLMENT_OWNER, ENROLLMENT_NAMESPACE);
    let admitted = Admitted::read(UNIX_EPOCH.elapsed().unwrap_or_default(), &entries)
        .map_err(|error| RestoreError::Enrollment(Box::new(error)))?;
    let Backup { header, mut records } = backup;

    let unfinished_dir = work_dir.join(UNFINISHED_STORE);
    let file_error = |path: &Path| {
        let path = path.to_owned();
        move |source| RestoreError::File { path, source }
    };
    fs::create_dir_all(work_dir).map_err(file_error(work_dir))?;

    // A reset leaves the store's empty directory. The loop reports a store that has files.
    let store_dir = store_path(work_dir);
    let _ = fs::remove_dir(&store_dir);
    for item in fs::read_dir(work_dir).map_err(file_error(work_dir))? {
        let name = item.map_err(file_error(work_dir))?.file_name();
        // Ignore the leftovers of an interrupted restore and of `mkfs`.
        if name != UNFINISHED_STORE && name != "lost+found" {
            let found = name.to_string_lossy().into_owned();
            return Err(RestoreError::NotEmpty { dir: work_dir.to_owned(), found });
        }
    }
    if unfinished_dir.exists() {
        fs::remove_dir_all(&unfinished_dir).map_err(file_error(&unfinished_dir))?;
    }

    let rewind =
        Rewind { last_entry: (header.index, header.term), term: header.term, node_id: None };
    let ended_maintenance = rewind.apply(&mut records).ok_or(RestoreError::NoClusterId)?;

    let store = Store::open(&unfinished_dir, &layout()).map_err(RestoreError::Open)?;
    let mut batch = Batch::new();
    for (family, records) in records {
        for (key, value) in records {
            batch.add_put(family, key, value);
            if batch.len() >= BATCH_RECORDS {
                store.write(std::mem::take(&mut batch)).map_err(RestoreError::Write)?;
            }
        }
    }
    store.write_and_sync(batch).map_err(RestoreError::Write)?;
    drop(store);

    fs::rename(&unfinished_dir, &store_dir).map_err(file_error(&store_dir))?;
    File::open(work_dir).and_then(|dir| dir.sync_all()).map_err(file_error(work_dir))?;
    Ok(Restored { header, admitted, ended_maintenance })
}

fn framework_state(backup: &Backup) -> State {
    let mut state = State::default();
    for (_, value) in backup.records.get(STATE).into_iter().flatten() {
        if let Ok(record) = StateRecord::decode(value.as_slice()) {
            state.apply(&record);
        }
    }
    state
}

fn check_key_file(state: &State, key_file: &Path) -> Result<(), RestoreError> {
    match MasterKey::read(key_file) {
        Ok(key) => {
            check_key(state, Some(key)).map_err(|_| RestoreError::WrongKey(key_file.to_owned()))
        }
        Err(error) => check_key(state, None).map_err(|_| RestoreError::NoKey(error)),
    }
}

#[cfg(test)]
mod tests {
    use mezzo_proto::storage::v1::command::Command as Kind;
    use mezzo_proto::storage::v1::{Command, CommandBatch, Counters, PutCounters, PutWeights};
    use mezzo_proto::v1::WeightInfo;

    use super::*;
    use crate::offline::backup::{back_up, back_up_running};
    use crate::offline::store_contents::StoreContents;
    use crate::registry::store::RegistryStore;

    /// Path of a test fixture: a backup in format 1, stored as hexadecimal text. Never change that
    /// file, because it proves that users' old backups can still be restored. Add a file for each
    /// new format. If the file is missing, running the test with `MEZZO_RECORD=1` creates it.
    const FIXTURE_PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/offline/backup_1.txt");

    /// Strips the timestamp and the checksum, which differ between backups.
    fn stable_parts(backup: &[u8]) -> (String, &[u8]) {
        let end = backup.iter().position(|byte| *byte == b'\n').expect("a first line");
        let (line, records) = backup.split_at(end);
        let line = String::from_utf8_lossy(line);
        let (before, after) = line.split_once("\"made_unix_s\":").expect("a time");
        let after = after.trim_start_matches(|digit: char| digit.is_ascii_digit());
        (format!("{before}{after}"), &records[..records.len() - 32])
    }

    #[test]
    fn backup_format_is_stable_and_restorable() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = RegistryStore::open(&dir.path().join("old")).expect("opens");
        let counters = Counters {
            cluster_id: "c".to_owned(),
            next_agent: 5,
            next_framework: 6,
            next_master: 1,
            restored_revision: 0,
        };
        let weights = vec![WeightInfo { weight: 2.0, role: Some("web".to_owned()) }];
        let kinds = [
            Kind::PutCounters(PutCounters { counters: Some(counters) }),
            Kind::PutWeights(PutWeights { weights }),
        ];
        let commands = kinds.map(|kind| Command { command: Some(kind) }).to_vec();
        store.apply(7, &CommandBatch { commands }).expect("writes");

        let mut current = Vec::new();
        back_up_running(store.store(), 3, &mut current).expect("the backup should succeed");

        if std::env::var_os("MEZZO_RECORD").is_some() && !Path::new(FIXTURE_PATH).exists() {
            fs::write(FIXTURE_PATH, hex::encode(&current) + "\n").expect("writes");
        }
        let text = fs::read_to_string(FIXTURE_PATH).expect("MEZZO_RECORD=1 writes it");
        let fixture = hex::decode(text.trim_end()).expect("hexadecimal digits");
        assert_eq!(stable_parts(&current), stable_parts(&fixture), "the backup format has changed");

        let file = dir.path().join("backup");
        let new = dir.path().join("new");
        fs::write(&file, fixture).expect("writes");
        restore(&file, &new, None).expect("restores");
        let restored = RegistryStore::open(&new).expect("opens").load().expect("reads");
        let (registry, applied) = restored;
        assert_eq!((registry.counters.cluster_id.as_str(), applied), ("c", 7));
        assert_eq!(registry.weights["web"], 2.0);
    }

    #[tokio::test]
    async fn restored_master_leads_and_reuses_no_ids() {
        let dir = tempfile::tempdir().expect("a directory");
        let old = dir.path().join("old");
        let new = dir.path().join("new");
        let file = dir.path().join("backup");
        let before =
            crate::registry::replica::lead_once(RegistryStore::open(&old).expect("opens")).await;

        let mut bytes = Vec::new();
        let header = back_up(&old, &mut bytes).expect("the backup should succeed");
        fs::write(&file, &bytes).expect("writes");
        assert_eq!(restore(&file, &new, None).expect("restores").header, header);
        assert_eq!(StoreContents::read(&new).expect("reads").faults(), Vec::<String>::new());
        let summary = StoreContents::read(&new).expect("reads").summary();
        assert!(summary.term > header.term + 1000 && summary.node_id > 10, "{summary:?}");

        let error =
            restore(&file, &new, None).expect_err("a second restore should be refused").to_string();
        assert!(error.contains("is not empty (it contains store)"), "{error}");

        let other_dir = dir.path().join("elsewhere");
        for offset in [0, bytes.len() / 2, bytes.len() - 1] {
            let mut damaged = bytes.clone();
            damaged[offset] ^= 0x55;
            fs::write(&file, damaged).expect("writes");
            restore(&file, &other_dir, None).map(drop).expect_err("damaged");
            fs::write(&file, &bytes[..offset]).expect("writes");
            restore(&file, &other_dir, None).map(drop).expect_err("cut");
        }
        assert!(!other_dir.exists());

        let newer = String::from_utf8_lossy(&bytes).replacen("backup\":1", "backup\":2", 1);
        fs::write(&file, newer).expect("writes");
        let error = Backup::read(&file).expect_err("newer").to_string();
        assert!(error.contains("written by a newer Mezzo"), "{error}");

        let mut node = crate::cluster::node_identity::NodeIdentity::single_node();
        node.node_id = summary.node_id;
        node.initial_masters[0].0 = summary.node_id;
        let store = RegistryStore::open(&new).expect("opens");
        let after = crate::registry::replica::lead_once_as(store, node).await;
        assert_eq!(after.counters.cluster_id, before.counters.cluster_id);
        assert_eq!(after.masters.keys().copied().collect::<Vec<_>>(), [summary.node_id]);
    }
}
