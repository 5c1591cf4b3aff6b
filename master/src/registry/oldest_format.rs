//! Refuses stores and backups whose registry format is too old, before anything changes them.

use std::path::Path;

use mezzo_master_core::{OLDEST_FORMAT, TooOld, check_supported};
use mezzo_proto::storage::v1::command::Command as Kind;
use mezzo_proto::storage::v1::{CommandBatch, PutFormat};
use mezzo_replicated_log::{Content, FAMILIES, Inspection};
use mezzo_store::{Salvage, SalvageError};
use prost::Message;

use crate::registry::store::{APPLIED_KEY, FORMAT_KEY, META, layout, store_path};

/// Reason why an offline tool cannot use a master's store. The store is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error(transparent)]
    Salvage(#[from] SalvageError),
    #[error(transparent)]
    TooOld(#[from] TooOld),
}

/// Checks the store in `work_dir` without writing to it. A store that is missing or unreadable
/// passes, so that opening the store creates it or reports the damage.
pub(crate) fn check_store(work_dir: &Path) -> Result<(), TooOld> {
    let dir = store_path(work_dir);
    let record = mezzo_store::peek(&dir, META, FORMAT_KEY);
    let Err(too_old) = check_record(record.as_ref()) else { return Ok(()) };

    // Read the whole store only now, because that takes much longer.
    match read_store(&dir) {
        Ok(_) => Ok(()),
        Err(_) => Err(too_old),
    }
}

/// Reads all readable records of the store in `dir`, unless its format is too old.
pub(crate) fn read_store(dir: &Path) -> Result<Salvage, StoreError> {
    let mut salvage = Salvage::read(dir, &layout())?;
    let record = salvage.family(META).and_then(|meta| meta.get(FORMAT_KEY));
    let checked = check_record(record);
    if let Err(too_old) = checked
        && !log_raises_format(&mut salvage)
    {
        return Err(too_old.into());
    }
    Ok(salvage)
}

/// Checks the value of [`FORMAT_KEY`]. A damaged value passes, so that a repair can handle it.
pub(crate) fn check_record(record: Option<&Vec<u8>>) -> Result<(), TooOld> {
    match record.map(|value| PutFormat::decode(value.as_slice())) {
        Some(Ok(put)) => check_supported(put.format),
        Some(Err(_)) | None => Ok(()),
    }
}

/// Returns whether an entry that is not applied yet sets a supported format. The registry is not
/// synced, so it can lag behind the log after a crash.
fn log_raises_format(salvage: &mut Salvage) -> bool {
    let applied = salvage.family(META).and_then(|meta| meta.get(APPLIED_KEY));
    let applied = applied.and_then(|value| value.as_slice().try_into().ok());
    let applied = applied.map_or(0, u64::from_be_bytes);
    let [state, entries] =
        FAMILIES.map(|family| salvage.family(family).cloned().unwrap_or_default());
    let log = Inspection::of(&state, &entries, applied);

    for entry in log.entries.iter().filter(|entry| entry.index > applied) {
        let Content::Payload(payload) = &entry.content else { continue };
        let batch = CommandBatch::decode(payload.as_slice()).unwrap_or_default();
        for command in batch.commands {
            if let Some(Kind::PutFormat(put)) = command.command
                && put.format >= OLDEST_FORMAT
            {
                return true;
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;
    use std::path::PathBuf;

    use mezzo_store::{Batch, Store};

    use super::*;
    use crate::offline::backup::back_up_running;
    use crate::registry::replica::lead_once;
    use crate::registry::store::RegistryStore;
    use crate::{
        BackupError, RecoveryError, RestoreError, StoreContents, back_up, recover_from_minority,
        repair, restore,
    };

    const TOO_OLD: TooOld = TooOld { found: OLDEST_FORMAT - 1 };

    /// Creates the store of a single master whose registry has the format of [`TOO_OLD`]. The
    /// second and last entry of its log sets [`OLDEST_FORMAT`].
    async fn old_store(work_dir: &Path) -> Store {
        lead_once(RegistryStore::open(work_dir).expect("opens")).await;
        let store = Store::open(store_path(work_dir), &layout()).expect("opens");
        let record = PutFormat { format: TOO_OLD.found }.encode_to_vec();
        store.write_and_sync(Batch::new().put(META, FORMAT_KEY, record)).expect("writes");
        store
    }

    fn files(work_dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = BTreeMap::new();
        for entry in fs::read_dir(store_path(work_dir)).expect("lists") {
            let path = entry.expect("lists").path();
            let contents = fs::read(&path).expect("reads");
            files.insert(path, contents);
        }
        files
    }

    #[tokio::test]
    async fn master_and_offline_tools_refuse_old_store_and_leave_it_unchanged() {
        let work = tempfile::tempdir().expect("a directory");
        let work_dir = work.path();
        drop(old_store(work_dir).await);
        let before = files(work_dir);

        assert_eq!(check_store(work_dir), Err(TOO_OLD));
        assert!(matches!(StoreContents::read(work_dir), Err(StoreError::TooOld(TOO_OLD))));
        assert!(matches!(repair(work_dir, true), Err(StoreError::TooOld(TOO_OLD))));
        assert!(matches!(
            back_up(work_dir, &mut Vec::<u8>::new()),
            Err(BackupError::ReadStore(StoreError::TooOld(TOO_OLD)))
        ));
        assert!(matches!(
            recover_from_minority(work_dir, true),
            Err(RecoveryError::Store(StoreError::TooOld(TOO_OLD)))
        ));

        assert!(files(work_dir) == before, "the store's files should be unchanged");
    }

    #[tokio::test]
    async fn restore_refuses_old_backup_and_creates_nothing() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = old_store(&dir.path().join("old")).await;
        let mut backup = Vec::new();
        back_up_running(&store, 1, &mut backup).expect("the backup should succeed");
        let file = dir.path().join("backup");
        fs::write(&file, backup).expect("writes");

        let work_dir = dir.path().join("new");
        assert!(matches!(restore(&file, &work_dir, None), Err(RestoreError::TooOld(TOO_OLD))));
        assert!(!work_dir.exists());
    }

    #[tokio::test]
    async fn accepts_old_registry_whose_log_raises_the_format() {
        let work = tempfile::tempdir().expect("a directory");
        let store = old_store(work.path()).await;
        let unapply = Batch::new().put(META, APPLIED_KEY, 1_u64.to_be_bytes());
        store.write_and_sync(unapply).expect("writes");
        drop(store);

        assert_eq!(check_store(work.path()), Ok(()));
        let registry = lead_once(RegistryStore::open(work.path()).expect("opens")).await;
        assert_eq!(registry.format(), OLDEST_FORMAT);
    }

    #[tokio::test]
    async fn leader_sets_format_of_store_without_format() {
        let work = tempfile::tempdir().expect("a directory");
        assert_eq!(check_store(work.path()), Ok(()));
        assert!(!store_path(work.path()).exists());

        let store = old_store(work.path()).await;
        store.write_and_sync(Batch::new().delete(META, FORMAT_KEY)).expect("writes");
        drop(store);
        assert_eq!(check_store(work.path()), Ok(()));
        let registry = lead_once(RegistryStore::open(work.path()).expect("opens")).await;
        assert_eq!(registry.format(), OLDEST_FORMAT);
    }
}
