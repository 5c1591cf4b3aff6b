//! Unacknowledged tasks and updates, kept for resending after a reconnection.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use prost::bytes::Bytes;

use crate::v1;
use crate::v1::executor::call;

/// Maximum number of unacknowledged updates. It is far above any normal backlog, because an agent
/// acknowledges an update as soon as the update is on disk.
const MAX_UPDATES: usize = 65_536;

/// The unacknowledged tasks and updates. Shared by `ExecutorCalls`, which adds updates, and the
/// connection task, which removes them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Ledger(Arc<Mutex<Entries>>);

#[derive(Debug, Default)]
struct Entries {
    /// Launched tasks that have no acknowledged update yet.
    tasks: HashMap<String, v1::TaskInfo>,
    /// Unacknowledged updates, oldest first.
    updates: VecDeque<Entry>,
}

#[derive(Debug)]
struct Entry {
    status: v1::TaskStatus,
    /// True if the latest SUBSCRIBE call included this update, or if the update was resent right
    /// after that call.
    sent: bool,
}

impl Ledger {
    pub(crate) fn launched(&self, tasks: impl IntoIterator<Item = v1::TaskInfo>) {
        self.0
            .lock()
            .tasks
            .extend(tasks.into_iter().map(|task| (task.task_id.value.clone(), task)));
    }

    /// Records a status update until the agent acknowledges it. Returns false if too many updates
    /// are unacknowledged.
    pub(crate) fn record_update(&self, status: v1::TaskStatus) -> bool {
        let mut entries = self.0.lock();
        let has_capacity = entries.updates.len() < MAX_UPDATES;
        if has_capacity {
            entries.updates.push_back(Entry { status, sent: false });
        }
        has_capacity
    }

    /// Removes an update that the agent has acknowledged. Also removes its task, because a task
    /// counts as acknowledged once any of its updates is.
    pub(crate) fn acknowledged(&self, task: &v1::TaskId, uuid: &Bytes) {
        let mut entries = self.0.lock();
        entries.tasks.remove(&task.value);
        entries.forget(uuid);
    }

    /// Forgets an update that the agent refused.
    pub(crate) fn refused(&self, uuid: &Bytes) {
        self.0.lock().forget(uuid);
    }

    pub(crate) fn unconfirmed(&self) -> usize {
        self.0.lock().updates.len()
    }

    /// Builds the body of SUBSCRIBE and marks all updates as sent.
    pub(crate) fn build_subscribe(&self) -> call::Subscribe {
        let mut entries = self.0.lock();
        for entry in &mut entries.updates {
            entry.sent = true;
        }
        let update = |entry: &Entry| call::Update { status: entry.status.clone() };
        call::Subscribe {
            unacknowledged_tasks: entries.tasks.values().cloned().collect(),
            unacknowledged_updates: entries.updates.iter().map(update).collect(),
        }
    }

    /// Returns the status updates that were added after the latest SUBSCRIBE call was built, and
    /// marks them as sent. That call did not include them, so send them once the agent has
    /// confirmed the subscription.
    pub(crate) fn take_unsent(&self) -> Vec<v1::TaskStatus> {
        let mut entries = self.0.lock();
        let unsent = entries.updates.iter_mut().filter(|entry| !entry.sent);
        let take = |entry: &mut Entry| {
            entry.sent = true;
            entry.status.clone()
        };
        unsent.map(take).collect()
    }
}

impl Entries {
    /// Removes the update with this `uuid`. The linear search is cheap: the agent acknowledges the
    /// oldest updates first, and those are at the front.
    fn forget(&mut self, uuid: &Bytes) {
        let position =
            self.updates.iter().position(|entry| entry.status.uuid.as_ref() == Some(uuid));
        if let Some(position) = position {
            self.updates.remove(position);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(id: &str) -> v1::TaskInfo {
        v1::TaskInfo { task_id: v1::TaskId { value: id.to_owned() }, ..Default::default() }
    }

    fn status(task: &str, uuid: u8) -> v1::TaskStatus {
        v1::TaskStatus {
            task_id: v1::TaskId { value: task.to_owned() },
            uuid: Some(vec![uuid; 16].into()),
            ..Default::default()
        }
    }

    fn uuids(updates: &[v1::TaskStatus]) -> Vec<u8> {
        updates.iter().filter_map(|status| status.uuid.as_ref()?.first().copied()).collect()
    }

    #[test]
    fn keeps_task_until_first_update_is_acknowledged() {
        let ledger = Ledger::default();
        ledger.launched([task("a"), task("b")]);
        assert!(ledger.record_update(status("a", 1)) && ledger.record_update(status("a", 2)));
        ledger.acknowledged(&task("a").task_id, &vec![1; 16].into());
        let subscribe = ledger.build_subscribe();
        assert_eq!(subscribe.unacknowledged_tasks, [task("b")]);
        let updates = subscribe.unacknowledged_updates.into_iter().map(|update| update.status);
        assert_eq!(uuids(&Vec::from_iter(updates)), [2]);
        ledger.refused(&vec![2; 16].into());
        assert!(ledger.build_subscribe().unacknowledged_updates.is_empty());
    }

    #[test]
    fn sends_updates_added_while_subscribing_in_order() {
        let ledger = Ledger::default();
        ledger.record_update(status("a", 1));
        ledger.build_subscribe();
        ledger.record_update(status("a", 2));
        ledger.record_update(status("a", 3));
        assert_eq!(uuids(&ledger.take_unsent()), [2, 3]);
        assert_eq!(uuids(&ledger.take_unsent()), [0; 0]);
    }

    #[test]
    fn rejects_updates_beyond_limit() {
        let ledger = Ledger::default();
        for _ in 0..MAX_UPDATES {
            assert!(ledger.record_update(status("a", 1)));
        }
        assert!(!ledger.record_update(status("a", 1)));
    }
}
