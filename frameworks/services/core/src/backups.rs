//! The backups of services, and their use of the parent role's backup storage.
//!
//! The master inserts the current storage into each task that asks for it, so this scheduler knows
//! only its version. Each new version starts a backup, which proves that the storage works, and
//! which lets a package pass the storage to its running servers.

use serde::{Deserialize, Serialize};

use crate::plan::Origin;

/// The name of the plan that makes a package's backups.
pub const BACKUP_PLAN: &str = "backup";

/// The version of a role's backup storage. It changes with the bucket or the keys, and is 0 while
/// the role has no storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageVersion(pub u64);

/// Decides when the storage calls for a backup.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct StorageTrigger {
    /// The version that has started the latest such backup.
    started_by: Option<StorageVersion>,
}

impl StorageTrigger {
    pub fn is_unused(&self) -> bool {
        self.started_by.is_none()
    }

    /// Returns the origin of the backup that is due with the storage `current`.
    ///
    /// The first backup completes the deployment or update that has turned backups on. Later
    /// backups must not wait for an update that is stuck.
    pub fn due(self, current: StorageVersion) -> Option<Origin> {
        match self.started_by {
            None => Some(Origin::Sequel),
            Some(version) => (version != current).then_some(Origin::Schedule),
        }
    }

    pub fn started(&mut self, version: StorageVersion) {
        self.started_by = Some(version);
    }
}
