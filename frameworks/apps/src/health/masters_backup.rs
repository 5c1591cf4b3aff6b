//! Remembers the reports about the backup of the masters' state.

use mezzo_apps_model::masters_backup::MastersBackup;
use mezzo_scheduler_shell::Term;
use mezzo_sdk::state::{Entry, StateError};

const KEY: &str = "masters-backup";

pub(crate) struct MastersBackupRecord {
    backup: Option<MastersBackup>,
    is_stored: bool,
}

impl MastersBackupRecord {
    /// Takes its record out of `entries`. The next report replaces an unreadable record.
    pub(crate) fn restore(entries: &mut Vec<Entry>) -> Self {
        let record = entries.extract_if(.., |entry| entry.key == KEY).next();
        let backup = record.and_then(|entry| serde_json::from_slice(&entry.value).ok());
        MastersBackupRecord { backup, is_stored: true }
    }

    pub(crate) fn get(&self) -> Option<&MastersBackup> {
        self.backup.as_ref()
    }

    pub(crate) fn set(&mut self, backup: Option<MastersBackup>) {
        self.backup = backup;
        self.is_stored = false;
    }

    pub(crate) async fn store(&mut self, term: &mut Term) -> Result<(), StateError> {
        if std::mem::replace(&mut self.is_stored, true) {
            return Ok(());
        }

        let value = self.get().map(|backup| crate::json::to_string(backup).into_bytes());
        term.persist(vec![(KEY.to_owned(), value)]).await
    }
}
