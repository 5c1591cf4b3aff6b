//! Explicit reconciliation, as described in Mesos' docs/reconciliation.md.
//!
//! After a failover, the master does not report a task's state until the task's agent has
//! reregistered. The SDK therefore repeats the request, with backoff, for the tasks that have no
//! update yet.
//!
//! The delay grows from 2 s to 60 s.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_discovery::random_seed;
use mezzo_types::{Backoff, Pauses};
use tokio::time::Instant;

use crate::scheduler::calls::reconciliation;
use crate::v1;
use crate::v1::scheduler::Call;

/// Maximum number of tasks per call, which keeps a call well below a megabyte.
const BATCH_TASKS: usize = 10_000;

/// Delays between retries. The agents of a large cluster take minutes to reregister.
const PAUSES: Pauses = Pauses { first: Duration::from_secs(2), longest: Duration::from_secs(60) };

/// A reconciliation in progress. Only one runs at a time, so that requests do not pile up.
#[derive(Debug)]
pub(crate) struct Reconciliation {
    remaining: BTreeMap<String, Option<v1::AgentId>>,
    backoff: Backoff,
    /// Time of the next request.
    due: Instant,
}

impl Reconciliation {
    /// Starts a reconciliation of `tasks`, with the first request due at `now`. Returns `None` if
    /// `tasks` is empty.
    pub(crate) fn of(
        tasks: impl IntoIterator<Item = (v1::TaskId, Option<v1::AgentId>)>,
        now: Instant,
    ) -> Option<Self> {
        let remaining: BTreeMap<_, _> =
            tasks.into_iter().map(|(task, agent)| (task.value, agent)).collect();
        let backoff = Backoff::new(PAUSES, random_seed());
        (!remaining.is_empty()).then_some(Reconciliation { remaining, backoff, due: now })
    }

    pub(crate) fn due(&self) -> Instant {
        self.due
    }

    /// Returns the RECONCILE calls for the remaining tasks.
    pub(crate) fn calls(&self) -> Vec<Call> {
        let task = |(id, agent): (&String, &Option<v1::AgentId>)| {
            (v1::TaskId { value: id.clone() }, agent.clone())
        };
        let tasks = Vec::from_iter(self.remaining.iter().map(task));
        tasks.chunks(BATCH_TASKS).map(|batch| reconciliation(batch.iter().cloned())).collect()
    }

    /// Schedules the next retry after the calls were sent.
    pub(crate) fn schedule_retry(&mut self, now: Instant) {
        self.due = now + self.backoff.next_delay();
    }

    /// Retries immediately after a reconnection, because earlier requests may be lost.
    pub(crate) fn start_over(&mut self, now: Instant) {
        self.backoff.reset();
        self.due = now;
    }

    /// Records an update for `task`. Returns true if that completes the reconciliation.
    pub(crate) fn record_update(&mut self, task: &v1::TaskId) -> bool {
        self.remaining.remove(&task.value).is_some() && self.remaining.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(id: &str) -> v1::TaskId {
        v1::TaskId { value: id.to_owned() }
    }

    fn requested_ids(reconciliation: &Reconciliation) -> Vec<String> {
        let calls = reconciliation.calls();
        let tasks = calls.into_iter().flat_map(|call| call.reconcile.expect("body").tasks);
        tasks.map(|task| task.task_id.value).collect()
    }

    #[test]
    fn retries_remaining_tasks_with_backoff() {
        let start = Instant::now();
        assert!(Reconciliation::of([], start).is_none());

        let tasks = ["a", "b", "c"].map(|id| (task(id), None));
        let mut reconciliation =
            Reconciliation::of(tasks, start).expect("the task list is not empty");
        assert_eq!(reconciliation.due(), start);
        assert_eq!(requested_ids(&reconciliation), ["a", "b", "c"]);

        let mut longest = Duration::ZERO;
        for _ in 0..10 {
            reconciliation.schedule_retry(start);
            longest = longest.max(reconciliation.due() - start);
        }
        assert!(longest > PAUSES.longest / 2 && longest <= PAUSES.longest, "{longest:?}");

        assert!(!reconciliation.record_update(&task("b")));
        assert!(!reconciliation.record_update(&task("b")), "answered twice");
        assert!(!reconciliation.record_update(&task("other")));
        assert_eq!(requested_ids(&reconciliation), ["a", "c"]);

        reconciliation.start_over(start);
        assert_eq!(reconciliation.due(), start);
        assert!(!reconciliation.record_update(&task("a")));
        assert!(reconciliation.record_update(&task("c")));
    }

    #[test]
    fn splits_many_tasks_into_batches() {
        let tasks = (0..BATCH_TASKS + 1).map(|n| (task(&n.to_string()), None));
        let reconciliation =
            Reconciliation::of(tasks, Instant::now()).expect("the task list is not empty");
        let calls = reconciliation.calls();
        let sizes = Vec::from_iter(
            calls.iter().map(|call| call.reconcile.as_ref().expect("body").tasks.len()),
        );
        assert_eq!(sizes, [BATCH_TASKS, 1]);
    }
}
