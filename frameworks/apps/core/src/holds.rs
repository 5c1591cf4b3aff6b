//! The apps whose records may be incomplete, because they come from a backup or are unreadable.
//!
//! The scheduler starts, stops and schedules nothing of a held app. No timer ends a hold.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_apps_model::{PathId, PodResources, Timestamp};
use mezzo_proto::v1::TaskStatus;
use mezzo_toolkit::{AgentProfile, OwnedVolume};
use mezzo_types::{IdSource, TaskId, Uuid16};
use serde::{Deserialize, Serialize};

use crate::InstanceId;
use crate::store::{Snapshot, Store, Table};

/// Time after a restore in which agents are expected to return; the masters'
/// `--agent-reregister-timeout`.
const RECOVERY_TIME: Duration = Duration::from_secs(600);
/// Time in which the agents that are newer than the backup reconnect. The masters do not know that
/// they are missing.
const RECONNECT_TIME: Duration = Duration::from_secs(30);
/// Number of bytes at the end of a UUID that show that its instance was created after the last
/// restore.
const MARKER_BYTES: usize = 4;

/// The last restore of the masters.
#[derive(Serialize, Deserialize)]
struct Recovery {
    marker: [u8; MARKER_BYTES],
    started_at: Timestamp,
}

/// The reasons why an app is held.
#[derive(Default)]
pub(crate) struct Hold {
    /// True until the app's tasks match the records from the backup. Only this reason is stored.
    pub is_from_backup: bool,
    /// Keys of the app's unreadable records.
    pub unreadable: Vec<String>,
    pub strays: BTreeMap<InstanceId, Stray>,
}

impl Hold {
    pub fn has_unlisted_stray(&self) -> bool {
        self.strays.values().any(|stray| stray.location.is_none())
    }

    pub fn stray_tasks(&self) -> impl Iterator<Item = &TaskId> {
        self.strays.values().flat_map(|stray| stray.statuses.keys())
    }
}

/// An instance that runs, but is not part of a workload.
#[derive(Default)]
pub(crate) struct Stray {
    /// The latest status of each live task. Only a pod has several tasks.
    pub statuses: BTreeMap<TaskId, TaskStatus>,
    /// The location is unknown until the master has listed the tasks.
    pub location: Option<Location>,
}

/// The agent of a [`Stray`], and the resources that it has there.
pub(crate) struct Location {
    pub agent: AgentProfile,
    pub ports: Vec<u16>,
    pub size: PodResources,
    pub disks: Vec<OwnedVolume>,
}

#[derive(Default)]
pub(crate) struct Holds {
    by_app: BTreeMap<PathId, Hold>,
    recovery: Option<Recovery>,
    /// The last incarnation of each instance from before the restore that was given up with its
    /// agent since then.
    abandoned: BTreeMap<InstanceId, u64>,
    /// True if the master has reported that it waits for no agent.
    has_all_agents: bool,
}

impl Holds {
    pub fn restore(&mut self, snapshot: &mut Snapshot) {
        self.recovery = snapshot.read(Table::Recovery).pop();
        self.abandoned.extend(snapshot.read::<(InstanceId, u64)>(Table::Abandoned));
        for app in snapshot.read(Table::Holds) {
            self.by_app.entry(app).or_default().is_from_backup = true;
        }
    }

    pub fn begin_recovery(&mut self, started_at: Timestamp, ids: &mut IdSource, store: &mut Store) {
        let recovery = Recovery { marker: (ids.next_u64() as u32).to_be_bytes(), started_at };
        store.put(Table::Recovery, "last", &recovery);
        self.recovery = Some(recovery);
        for id in std::mem::take(&mut self.abandoned).into_keys() {
            store.delete(Table::Abandoned, id);
        }
    }

    pub fn is_recovering(&self, time: Timestamp) -> bool {
        self.restored_at().is_some_and(|start| (start..start.plus(RECOVERY_TIME)).contains(&time))
    }

    pub fn set_has_all_agents(&mut self, has_all_agents: bool) {
        self.has_all_agents = has_all_agents;
    }

    /// Returns whether an agent that has not returned since the restore may still bring unknown
    /// volumes.
    pub fn awaits_agents(&self, time: Timestamp) -> bool {
        self.is_recovering(time) && (!self.has_all_agents || self.has_just_begun(time))
    }

    /// Returns whether the restore is so recent that even healthy agents may not have reconnected
    /// yet.
    pub fn has_just_begun(&self, time: Timestamp) -> bool {
        self.restored_at().is_some_and(|start| (start..start.plus(RECONNECT_TIME)).contains(&time))
    }

    pub fn restored_at(&self) -> Option<Timestamp> {
        self.recovery.as_ref().map(|recovery| recovery.started_at)
    }

    /// Remembers a task that the scheduler gives up with its agent, so that the task is no stray if
    /// the agent returns.
    pub fn abandon(&mut self, id: &InstanceId, incarnation: u64, store: &mut Store) {
        if self.may_lack(id) && !self.contains(&id.app) {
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
        if let Some(recovery) = &self.recovery {
            uuid.0[16 - MARKER_BYTES..].copy_from_slice(&recovery.marker);
        }
        uuid
    }

    /// Returns whether the records may lack an instance, or its latest task, that a user still
    /// needs.
    pub fn may_lack(&self, id: &InstanceId) -> bool {
        let predates_restore = |recovery: &Recovery| !id.uuid.0.ends_with(&recovery.marker);
        self.recovery.as_ref().is_some_and(predates_restore)
            || self.get(&id.app).is_some_and(|hold| !hold.unreadable.is_empty())
    }

    pub fn get(&self, app: &PathId) -> Option<&Hold> {
        self.by_app.get(app)
    }

    pub fn contains(&self, app: &PathId) -> bool {
        self.by_app.contains_key(app)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&PathId, &Hold)> {
        self.by_app.iter()
    }

    /// Returns the hold of an app, and begins it if necessary. [`release`](Self::release) ends a
    /// hold without reasons.
    pub fn entry(&mut self, app: &PathId) -> &mut Hold {
        self.by_app.entry(app.clone()).or_default()
    }

    pub fn set_from_backup(&mut self, app: &PathId, is_from_backup: bool, store: &mut Store) {
        if std::mem::replace(&mut self.entry(app).is_from_backup, is_from_backup) == is_from_backup
        {
            return;
        }
        if is_from_backup {
            store.put(Table::Holds, app, app);
        } else {
            store.delete(Table::Holds, app);
        }
    }

    pub fn forget_task(&mut self, id: &InstanceId, task: &TaskId) {
        if let Some(hold) = self.by_app.get_mut(&id.app)
            && let Some(stray) = hold.strays.get_mut(id)
        {
            stray.statuses.remove(task);
            if stray.statuses.is_empty() {
                hold.strays.remove(id);
            }
        }
    }

    /// Ends a hold, and deletes its unreadable records. Returns the tasks of its strays.
    pub fn release(&mut self, app: &PathId, store: &mut Store) -> Vec<TaskId> {
        let hold = self.by_app.remove(app).unwrap_or_default();
        for key in &hold.unreadable {
            store.discard(key);
        }
        store.delete(Table::Holds, app);
        hold.stray_tasks().cloned().collect()
    }
}
