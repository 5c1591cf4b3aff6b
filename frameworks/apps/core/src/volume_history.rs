//! The past of each volume's data: its moves, and its backups.

use std::collections::BTreeMap;

use mezzo_apps_model::Timestamp;
use mezzo_apps_model::backup::{Backup, FailedBackup};
use mezzo_backups::Keep;
use serde::{Deserialize, Serialize};

use crate::store::{Snapshot, Store, Table};
use crate::{VolumeId, tenant};

/// The record of one volume. It lasts as long as the volume, so a new volume has no backup.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct VolumeHistory {
    /// The volume that had the data before its first move.
    pub origin: Option<VolumeId>,
    /// True if a user has restored the data, or has returned to the volume.
    pub is_chosen: bool,
    /// The time of the last restore of the masters after which the volume has proved to have no
    /// [successor](crate::successors).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current_after: Option<Timestamp>,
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

/// The histories of the projects' volumes, and of the persistent volumes of instances.
#[derive(Default)]
pub(crate) struct VolumeHistories {
    by_volume: BTreeMap<VolumeId, VolumeHistory>,
}

impl VolumeHistories {
    pub fn restore(snapshot: &mut Snapshot, store: &mut Store) -> VolumeHistories {
        let by_volume = BTreeMap::from_iter(snapshot.read(Table::VolumeHistories));
        for id in by_volume.keys() {
            charge(id, store);
        }
        VolumeHistories { by_volume }
    }

    pub fn get(&self, id: &VolumeId) -> VolumeHistory {
        self.by_volume.get(id).cloned().unwrap_or_default()
    }

    /// Returns the id that a volume's data keeps through all its moves.
    pub fn lineage<'a>(&'a self, id: &'a VolumeId) -> &'a VolumeId {
        self.by_volume.get(id).and_then(|history| history.origin.as_ref()).unwrap_or(id)
    }

    /// Stores a history only if `change` has changed it.
    pub fn edit(
        &mut self,
        id: &VolumeId,
        store: &mut Store,
        change: impl FnOnce(&mut VolumeHistory),
    ) {
        let mut history = self.get(id);
        change(&mut history);
        if history == self.get(id) {
            return;
        }

        store.put(Table::VolumeHistories, record_name(id), &(id, &history));
        charge(id, store);
        self.by_volume.insert(id.clone(), history);
    }

    /// Lets the volume `new` continue the history of `old`, whose data it has got.
    pub fn pass_on(&mut self, old: &VolumeId, new: &VolumeId, store: &mut Store) {
        let continued = VolumeHistory { origin: Some(self.lineage(old).clone()), ..self.get(old) };
        self.edit(new, store, |history| *history = continued);
    }

    pub fn forget(&mut self, id: &VolumeId, store: &mut Store) {
        if self.by_volume.remove(id).is_some() {
            store.delete(Table::VolumeHistories, record_name(id));
        }
    }
}

fn charge(id: &VolumeId, store: &mut Store) {
    store.assign(Table::VolumeHistories, record_name(id), tenant::of_group(id.project()));
}

/// The store reserves '#' for the parts of large values.
fn record_name(id: &VolumeId) -> String {
    id.as_str().replace('#', "/")
}
