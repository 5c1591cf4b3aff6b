//! The backups of services, and their use of the parent role's backup storage.
//!
//! The master inserts the current storage into each task that asks for it, so this scheduler knows
//! only its version. Each new version starts a backup, which proves that the storage works, and
//! which lets a package pass the storage to its running servers.

use serde::{Deserialize, Serialize};

use crate::plan::Origin;

/// The name of the plan that makes a package's backups.
pub const BACKUP_PLAN: &str = "backup";

/// The version of a role's backup storage. It changes with the bucket or the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageVersion(pub u64);

/// Decides when the storage calls for a backup. Remembers the storage that has started the latest
/// such backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum StorageTrigger {
    #[default]
    Unused,
    /// The removal of a storage starts a backup too, whose failure tells the user.
    Removal,
    #[serde(untagged)]
    Version(StorageVersion),
}

impl StorageTrigger {
    /// Returns the trigger after `storage` has started a backup.
    pub fn started_by(storage: Option<StorageVersion>) -> Self {
        storage.map_or(Self::Removal, Self::Version)
    }

    pub fn is_unused(&self) -> bool {
        *self == Self::Unused
    }

    /// Returns the origin of the backup that is due with the storage `current`.
    ///
    /// The first backup completes the deployment or update that has turned backups on. Later
    /// backups must not wait for an update that is stuck.
    pub fn due(self, current: Option<StorageVersion>) -> Option<Origin> {
        if self.is_unused() {
            return Some(Origin::Sequel);
        }
        (self != Self::started_by(current)).then_some(Origin::Schedule)
    }
}
