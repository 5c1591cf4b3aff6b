//! Tasks that must end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_proto::v1::scheduler::{Call, call};
use mezzo_types::{Now, TaskId};

use crate::{Holds, Stop, gate};

/// Maximum number of unanswered kills, as in Marathon.
const UNANSWERED_MAX: usize = 100;
/// Interval at which a kill is repeated until its task has ended. It exceeds the time for which the
/// shell delays a kill.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

struct Kill<O> {
    owner: O,
    reason: Stop,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    /// The kill waits for a place among the unanswered kills.
    Queued {
        position: u64,
    },
    /// The gate has refused the kill.
    Refused,
    Unanswered {
        repeat_at_ns: u64,
    },
    /// The task has reported `TASK_KILLING`, so a repetition may get no answer.
    Answered {
        repeat_at_ns: u64,
    },
}

/// The kills of the current subscription.
pub(crate) struct Kills<O> {
    by_task: BTreeMap<TaskId, Kill<O>>,
    /// The queued kills by position.
    queue: BTreeMap<u64, TaskId>,
    /// The sent kills by the time of their repetition.
    repetitions: BTreeSet<(u64, TaskId)>,
    unanswered_count: usize,
}

impl<O: Ord + Clone> Kills<O> {
    pub fn new() -> Self {
        Kills {
            by_task: BTreeMap::new(),
            queue: BTreeMap::new(),
            repetitions: BTreeSet::new(),
            unanswered_count: 0,
        }
    }

    /// Adds a kill. A pending kill keeps its schedule, unless a user now asks for it.
    pub fn add(&mut self, owner: &O, task: TaskId, reason: Stop) {
        if reason == Stop::Requested {
            self.cancel_unless_requested(&task);
        }
        if !self.by_task.contains_key(&task) {
            self.insert(task, Kill { owner: owner.clone(), reason, stage: self.end_of_queue() });
        }
    }

    pub fn cancel(&mut self, task: &TaskId) {
        self.remove(task);
    }

    pub fn is_requested(&self, task: &TaskId) -> bool {
        self.by_task.get(task).is_some_and(|kill| kill.reason == Stop::Requested)
    }

    pub fn cancel_unless_requested(&mut self, task: &TaskId) {
        if !self.is_requested(task) {
            self.remove(task);
        }
    }

    /// Notes that a task has reported `TASK_KILLING`.
    pub fn answered(&mut self, now: Now, task: &TaskId) {
        if self.by_task.get(task).is_some_and(|kill| !matches!(kill.stage, Stage::Answered { .. }))
        {
            self.set_stage(task, Stage::Answered { repeat_at_ns: now.plus(REPEAT_INTERVAL) });
        }
    }

    /// Lets the refused kills of an owner try the gate again.
    pub fn retry_refused(&mut self, owner: &O) {
        let refused = self
            .by_task
            .iter()
            .filter(|(_, kill)| kill.stage == Stage::Refused && kill.owner == *owner);
        for task in Vec::from_iter(refused.map(|(task, _)| task.clone())) {
            self.set_stage(&task, self.end_of_queue());
        }
    }

    pub fn poll_timeout(&self) -> Option<u64> {
        self.repetitions.first().map(|(repeat_at_ns, _)| *repeat_at_ns)
    }

    /// Returns the next KILL. Each call passes the gate, because a hold can begin at any time.
    pub fn poll_call(&mut self, now: Now, holds: &Holds<O>) -> Option<Call> {
        while let Some((task, next_stage)) = self.next_due(now) {
            let Kill { owner, reason, .. } = &self.by_task[&task];
            if gate::check(*reason, holds.get(owner)).is_ok() {
                self.set_stage(&task, next_stage);
                return Some(kill_call(&task));
            }
            self.set_stage(&task, Stage::Refused);
        }
        None
    }

    /// Returns a task whose kill is due, and its stage after the call.
    fn next_due(&mut self, now: Now) -> Option<(TaskId, Stage)> {
        let repeat_at_ns = now.plus(REPEAT_INTERVAL);
        while let Some((due_ns, task)) = self.repetitions.first().cloned()
            && now.reached(due_ns)
        {
            if matches!(self.by_task[&task].stage, Stage::Answered { .. }) {
                return Some((task, Stage::Answered { repeat_at_ns }));
            }
            // An unanswered kill goes last, so that a silent agent cannot block other kills for
            // ever.
            self.set_stage(&task, self.end_of_queue());
        }

        if self.unanswered_count >= UNANSWERED_MAX {
            return None;
        }
        let (_, task) = self.queue.first_key_value()?;
        Some((task.clone(), Stage::Unanswered { repeat_at_ns }))
    }

    fn end_of_queue(&self) -> Stage {
        Stage::Queued { position: self.queue.last_key_value().map_or(0, |(last, _)| last + 1) }
    }

    fn set_stage(&mut self, task: &TaskId, stage: Stage) {
        if let Some(kill) = self.remove(task) {
            self.insert(task.clone(), Kill { stage, ..kill });
        }
    }

    fn insert(&mut self, task: TaskId, kill: Kill<O>) {
        match kill.stage {
            Stage::Queued { position } => _ = self.queue.insert(position, task.clone()),
            Stage::Refused => {}
            Stage::Unanswered { repeat_at_ns } | Stage::Answered { repeat_at_ns } => {
                self.repetitions.insert((repeat_at_ns, task.clone()));
            }
        }
        self.unanswered_count += usize::from(matches!(kill.stage, Stage::Unanswered { .. }));
        self.by_task.insert(task, kill);
    }

    fn remove(&mut self, task: &TaskId) -> Option<Kill<O>> {
        let (task, kill) = self.by_task.remove_entry(task)?;
        match kill.stage {
            Stage::Queued { position } => _ = self.queue.remove(&position),
            Stage::Refused => {}
            Stage::Unanswered { repeat_at_ns } | Stage::Answered { repeat_at_ns } => {
                self.repetitions.remove(&(repeat_at_ns, task));
            }
        }
        self.unanswered_count -= usize::from(matches!(kill.stage, Stage::Unanswered { .. }));
        Some(kill)
    }
}

fn kill_call(task: &TaskId) -> Call {
    let kill = call::Kill { task_id: task.to_proto(), ..call::Kill::default() };
    Call { kill: Some(kill), r#type: Some(call::Type::Kill as i32), ..Call::default() }
}
