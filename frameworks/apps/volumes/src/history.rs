//! The past of a volume's data: its moves, and its backups.

use mezzo_apps_model::Timestamp;
use mezzo_apps_model::backup::{Backup, FailedBackup};
use mezzo_backups::Keep;
use serde::{Deserialize, Serialize};

use crate::VolumeId;

/// A history lasts as long as its volume, so a new volume has no backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeHistory {
    /// The volume that had the data before its first move.
    pub(crate) origin: Option<VolumeId>,
    /// True if a user has restored the data, or has returned to the volume.
    pub(crate) is_chosen: bool,
    /// The time of the last restore of the masters after which the volume has proved to be current.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) current_after: Option<Timestamp>,
    /// The time at which the volume was first seen with its schedule.
    pub scheduled_since: Option<Timestamp>,
    /// The retention of all schedules that the volume has had since a user last changed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<Keep>,
    pub last_backup: Option<Backup>,
    pub last_failure: Option<FailedBackup>,
    /// True if the failed backup has disturbed no app, and may thus be repeated soon.
    pub may_retry: bool,
}

impl VolumeHistory {
    pub(crate) fn is_empty(&self) -> bool {
        *self == VolumeHistory::default()
    }
}
