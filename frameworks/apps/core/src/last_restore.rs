//! Tells the instances that a backup may lack from those that the scheduler has given up itself.
//!
//! An unknown task with the marker is killed as usual, so the protection of strays needs no time
//! limit.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::Timestamp;
use mezzo_types::{AgentId, IdSource, Uuid16};
use serde::{Deserialize, Serialize};

use crate::store::{Snapshot, Store, Table};
use crate::{Instance, InstanceId};

/// Number of bytes at the end of a UUID that show that its instance was created after the last
/// restore.
const MARKER_BYTES: usize = 4;
/// Maximum number of agents in the record. The apps of a larger cluster always wait for a user.
const AGENTS_MAX: usize = 2000;

#[derive(Serialize, Deserialize)]
struct RestoreRecord {
    marker: [u8; MARKER_BYTES],
    started_at: Timestamp,
    /// True until each agent has returned, or was marked as gone.
    #[serde(default)]
    lacks_agents: bool,
    /// The ids of the agents that have an instance or a volume in the backup.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    agents: BTreeSet<String>,
}

/// The last restore of the masters from a backup.
#[derive(Default)]
pub(crate) struct LastRestore {
    /// `None` if the masters were never restored.
    record: Option<RestoreRecord>,
    /// The last incarnation of each instance from before the restore that was given up since then.
    abandoned: BTreeMap<InstanceId, u64>,
}

impl LastRestore {
    pub fn read(snapshot: &mut Snapshot) -> LastRestore {
        LastRestore {
            record: snapshot.read(Table::Recovery).pop(),
            abandoned: snapshot.read::<(InstanceId, u64)>(Table::Abandoned).into_iter().collect(),
        }
    }

    pub fn begin(
        &mut self,
        started_at: Timestamp,
        agents: BTreeSet<String>,
        ids: &mut IdSource,
        store: &mut Store,
    ) {
        let record = RestoreRecord {
            marker: (ids.next_u64() as u32).to_be_bytes(),
            started_at,
            lacks_agents: true,
            agents: if agents.len() <= AGENTS_MAX { agents } else { BTreeSet::new() },
        };
        store.put(Table::Recovery, "last", &record);
        self.record = Some(record);
        for id in std::mem::take(&mut self.abandoned).into_keys() {
            store.delete(Table::Abandoned, id);
        }
    }

    pub fn time(&self) -> Option<Timestamp> {
        self.record.as_ref().map(|record| record.started_at)
    }

    /// Returns whether an agent is still missing, and may have volumes that the records lack.
    pub fn lacks_agents(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.lacks_agents)
    }

    /// Returns the time of the restore while it [lacks agents](Self::lacks_agents).
    pub fn open_since(&self) -> Option<Timestamp> {
        self.record.as_ref().filter(|record| record.lacks_agents).map(|record| record.started_at)
    }

    /// Returns whether the backup names agents, and all these agents are gone.
    pub fn has_lost_all_agents(&self, registered: &BTreeSet<&AgentId>) -> bool {
        self.record.as_ref().is_some_and(|RestoreRecord { lacks_agents, agents, .. }| {
            !lacks_agents
                && !agents.is_empty()
                && registered.iter().all(|id| !agents.contains(id.as_str()))
        })
    }

    /// Notes that the volumes of all agents have been seen.
    pub fn note_all_agents(&mut self, store: &mut Store) {
        if let Some(record) = &mut self.record
            && std::mem::take(&mut record.lacks_agents)
        {
            store.put(Table::Recovery, "last", record);
        }
    }

    /// Remembers the last task of an instance that is given up. Only a later task is a stray.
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

    /// Returns the incarnation of an instance's next task. An instance from before the restore
    /// continues at the restore's time in seconds, because it may have used the next numbers after
    /// the backup.
    pub fn next_incarnation(&self, instance: &Instance) -> u64 {
        let next = instance.task.incarnation.saturating_add(1);
        match self.time() {
            Some(time) if self.is_later_than(&instance.id) => {
                next.max(time.unix_ms().unsigned_abs() / 1000)
            }
            _ => next,
        }
    }

    /// Returns whether the masters were restored after an instance was created.
    pub fn is_later_than(&self, id: &InstanceId) -> bool {
        self.record.as_ref().is_some_and(|record| !id.uuid.0.ends_with(&record.marker))
    }
}
