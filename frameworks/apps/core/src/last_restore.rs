//! Tells the instances that a backup may lack from those that the scheduler has given up itself.

use std::collections::BTreeMap;

use mezzo_apps_model::Timestamp;
use mezzo_types::{IdSource, Uuid16};
use serde::{Deserialize, Serialize};

use crate::InstanceId;
use crate::store::{Snapshot, Store, Table};

/// Number of bytes at the end of a UUID that show that its instance was created after the last
/// restore.
const MARKER_BYTES: usize = 4;

#[derive(Serialize, Deserialize)]
struct Record {
    marker: [u8; MARKER_BYTES],
    started_at: Timestamp,
}

/// The last restore of the masters from a backup.
#[derive(Default)]
pub(crate) struct LastRestore {
    /// `None` if the masters were never restored.
    record: Option<Record>,
    /// The last incarnation of each instance from before the restore that was given up with its
    /// agent since then.
    abandoned: BTreeMap<InstanceId, u64>,
}

impl LastRestore {
    pub fn read(snapshot: &mut Snapshot) -> LastRestore {
        LastRestore {
            record: snapshot.read(Table::Recovery).pop(),
            abandoned: snapshot.read::<(InstanceId, u64)>(Table::Abandoned).into_iter().collect(),
        }
    }

    pub fn begin(&mut self, started_at: Timestamp, ids: &mut IdSource, store: &mut Store) {
        let record = Record { marker: (ids.next_u64() as u32).to_be_bytes(), started_at };
        store.put(Table::Recovery, "last", &record);
        self.record = Some(record);
        for id in std::mem::take(&mut self.abandoned).into_keys() {
            store.delete(Table::Abandoned, id);
        }
    }

    pub fn time(&self) -> Option<Timestamp> {
        self.record.as_ref().map(|record| record.started_at)
    }

    /// Remembers a task that the scheduler gives up with its agent, so that the task is no stray if
    /// the agent returns.
    pub fn abandon(&mut self, id: &InstanceId, incarnation: u64, store: &mut Store) {
        if self.is_later_than(id) {
            self.abandoned.insert(id.clone(), incarnation);
            store.put(Table::Abandoned, id, &(id, incarnation));
        }
    }

    pub fn abandoned(&self, id: &InstanceId) -> Option<u64> {
        self.abandoned.get(id).copied()
    }

    /// Marks the UUID of a new instance. If that instance is unknown later, the scheduler has given
    /// it up itself.
    pub fn mark(&self, mut uuid: Uuid16) -> Uuid16 {
        if let Some(record) = &self.record {
            uuid.0[16 - MARKER_BYTES..].copy_from_slice(&record.marker);
        }
        uuid
    }

    /// Returns whether the masters were restored after an instance was created.
    pub fn is_later_than(&self, id: &InstanceId) -> bool {
        self.record.as_ref().is_some_and(|record| !id.uuid.0.ends_with(&record.marker))
    }
}
