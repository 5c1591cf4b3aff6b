//! Copies the backup storage of each role into the masters' secret store, from which the tasks of
//! services receive it.
//!
//! Services thus start and make backups while this scheduler is down. The copy is made in the round
//! that changes a storage, unless the master is slow.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_apps_core::Scheduler;
use mezzo_apps_model::backup::RoleStorage;
use mezzo_sdk::{Master, OperatorError};
use mezzo_telemetry::chain;
use mezzo_types::BACKUP_STORAGE_SECRET;
use tokio::time::{Instant, timeout};

/// Maximum time for which copying delays a round.
const ROUND_TIMEOUT: Duration = Duration::from_secs(2);
/// Each refusal enters the audit log.
const RETRY_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug, thiserror::Error)]
enum StorageCopyError {
    #[error("the master did not answer within {} s", ROUND_TIMEOUT.as_secs())]
    Timeout,
    #[error(transparent)]
    Master(#[from] OperatorError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// The copy of each role that may have a copy. `None` stands for an unknown value.
type CopiesByRole = BTreeMap<String, Option<RoleStorage>>;

/// One term's knowledge of the copies.
#[derive(Default)]
pub(super) struct StorageCopies {
    /// `None` until the copies of earlier leaders are listed.
    stored: Option<CopiesByRole>,
    retry_at: Option<Instant>,
}

impl StorageCopies {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.retry_at.filter(|due| *due > Instant::now())
    }

    /// Brings the copies up to date. A failure never stops the supervision of apps.
    pub(super) async fn publish(&mut self, core: &Scheduler, master: &Master) {
        if self.deadline().is_some() {
            return;
        }

        let outcome = timeout(ROUND_TIMEOUT, self.copy_changed(core, master)).await;
        let Err(error) = outcome.unwrap_or(Err(StorageCopyError::Timeout)) else {
            self.retry_at = None;
            return;
        };
        if self.retry_at.replace(Instant::now() + RETRY_INTERVAL).is_none() {
            tracing::warn!(error = %chain(&error), "could not pass a backup storage to the services; retrying");
        }
    }

    /// Continues after a cancellation where it left off. The refusal of one role delays no other
    /// role.
    async fn copy_changed(
        &mut self,
        core: &Scheduler,
        master: &Master,
    ) -> Result<(), StorageCopyError> {
        let stored = match &mut self.stored {
            Some(stored) => stored,
            None => self.stored.insert(list(master).await?),
        };

        let mut outcome = Ok(());
        for storage in core.backup_storages() {
            if stored.get(&storage.role).and_then(Option::as_ref) != Some(storage) {
                outcome = outcome.and(copy(master, storage, stored).await);
            }
        }

        let removed = stored.keys().filter(|role| core.backup_storage(role).is_none());
        for role in Vec::from_iter(removed.cloned()) {
            outcome = outcome.and(remove(master, role, stored).await);
        }
        outcome
    }
}

async fn list(master: &Master) -> Result<CopiesByRole, OperatorError> {
    let secrets = master.list_secrets(None).await?.into_iter();
    let copies = secrets.filter(|secret| secret.name == BACKUP_STORAGE_SECRET);
    Ok(copies.map(|copy| (copy.role, None)).collect())
}

async fn copy(
    master: &Master,
    storage: &RoleStorage,
    stored: &mut CopiesByRole,
) -> Result<(), StorageCopyError> {
    // A failed or cancelled call may have taken effect.
    stored.insert(storage.role.clone(), None);
    master.set_secret(&storage.role, BACKUP_STORAGE_SECRET, serde_json::to_vec(storage)?).await?;
    stored.insert(storage.role.clone(), Some(storage.clone()));
    Ok(())
}

async fn remove(
    master: &Master,
    role: String,
    stored: &mut CopiesByRole,
) -> Result<(), StorageCopyError> {
    stored.insert(role.clone(), None);
    match master.remove_secret(&role, BACKUP_STORAGE_SECRET).await {
        Ok(_) | Err(OperatorError::Refused { code: 404, .. }) => stored.remove(&role),
        Err(error) => return Err(error.into()),
    };
    Ok(())
}
