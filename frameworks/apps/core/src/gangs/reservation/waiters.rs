//! The waiting tasks that take precedence over a gang, and the times at which it gives way to them.
//!
//! Other frameworks may take whatever the gang frees. The gang therefore gives way only to a task
//! that could then start. A task can also wait for a reason that no listing shows, so it gets only
//! a short *turn*, and further turns ever more rarely.
//!
//! These tasks take precedence: the instances and volumes of apps, the nodes and hooks of services,
//! the steps of operations, the jobs of deployments and of `mezzo app run`, a job that has waited
//! without a task since the gang's run was requested, and a job within the unused guarantee of
//! another role. The scheduler needs `view_services` to learn of waiting nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_apps_model::PathId;
use mezzo_instances::deliberate_bug::{Bug, is_on};
use mezzo_toolkit::{Backoff, BackoffPolicy, WaitingTask};
use mezzo_types::Now;

use crate::encoding::encode;
use crate::gangs::waiter_trial::{WaitVerdict, WaiterTrial};
use crate::quota::CHECK_INTERVAL;
use crate::round::Round;

/// Time for which the gang gives way to a task that keeps waiting. The master may first have to
/// take the freed resources back from an idle framework.
const TURN: Duration = Duration::from_secs(30);
/// The times between the starts of one task's turns.
const TURN_INTERVALS: BackoffPolicy = BackoffPolicy {
    initial: Duration::from_secs(120),
    factor: 2.0,
    max: Duration::from_secs(3600),
};
/// Time for which a trial keeps a task from its turn. It covers the time until the next trial, and
/// lets the gang give way if the listings fail.
const VERDICT_LIFETIME: Duration = Duration::from_secs(25);

/// The cause of a wait. A task whose origin has changed is a new task, and gets a turn at once.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WaitOrigin {
    /// An app or a job, with the numbers of its missing and its present tasks.
    Workload {
        id: PathId,
        missing: u32,
        present: u32,
    },
    /// An operation, or the volumes and rooms of a project.
    Storage(PathId),
    Service,
}

struct Waiter {
    task: WaitingTask,
    /// The time at which the next trial is due.
    trial_due_ns: u64,
    /// The time until which the task gets no turn, unless a trial finds it blocked.
    deferred_until_ns: u64,
    turn_ends_ns: u64,
    turns: Backoff,
}

#[derive(Default)]
pub(super) struct Waiters {
    /// The tasks by their origins and encodings.
    entries: BTreeMap<(WaitOrigin, Vec<u8>), Waiter>,
    /// The last answer of the service scheduler.
    service_tasks: Vec<WaitingTask>,
    /// The time at which the next question to the service scheduler is due.
    services_due_ns: u64,
}

impl Waiters {
    pub fn set_service_tasks(&mut self, tasks: Vec<WaitingTask>) {
        self.service_tasks = tasks;
    }

    /// Replaces the scheduler's own tasks, and asks for the facts that are out of date.
    pub fn update(&mut self, own: Vec<(WaitOrigin, WaitingTask)>, round: &mut Round) {
        let now = round.now;
        if now.reached(self.services_due_ns) {
            self.services_due_ns = now.plus(CHECK_INTERVAL);
            round.readings.service_tasks = true;
        }

        let mut former = std::mem::take(&mut self.entries);
        let services = self.service_tasks.iter().map(|task| (WaitOrigin::Service, task.clone()));
        for (origin, task) in own.into_iter().chain(services) {
            let key = (origin, encode(&task));
            let known = former.remove(&key);
            self.entries.entry(key).or_insert(known.unwrap_or_else(|| Waiter::new(now, task)));
        }

        for waiter in self.entries.values_mut().filter(|waiter| now.reached(waiter.trial_due_ns)) {
            waiter.trial_due_ns = now.plus(CHECK_INTERVAL);
            round.readings.listing = true;
        }
    }

    pub fn judge(&mut self, now: Now, mut trial: WaiterTrial) {
        for waiter in self.entries.values_mut() {
            match trial.judge(&waiter.task) {
                WaitVerdict::Unaffected if !is_on(Bug::GangYieldsToAll) => {
                    waiter.deferred_until_ns = now.plus(VERDICT_LIFETIME);
                }
                WaitVerdict::Blocked => waiter.deferred_until_ns = now.mono_ns,
                // Most such tasks start before their time is up.
                WaitVerdict::Unaffected | WaitVerdict::Unexplained => {}
            }
        }
    }

    /// Begins the turns that are due. Returns whether any task has its turn.
    pub fn advance_turns(&mut self, now: Now) -> bool {
        for waiter in self.entries.values_mut() {
            if now.reached(waiter.deferred_until_ns) && waiter.turns.remaining(now).is_zero() {
                waiter.turn_ends_ns = now.plus(TURN);
                waiter.turns.fail(now, &TURN_INTERVALS);
            }
        }
        self.entries.values().any(|waiter| !now.reached(waiter.turn_ends_ns))
    }
}

impl Waiter {
    fn new(now: Now, task: WaitingTask) -> Waiter {
        Waiter {
            task,
            trial_due_ns: now.mono_ns,
            deferred_until_ns: now.plus(CHECK_INTERVAL),
            turn_ends_ns: now.mono_ns,
            turns: Backoff::default(),
        }
    }
}
