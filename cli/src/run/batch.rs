//! Tracks the state of the tasks of a run. Does no I/O.

use std::collections::{HashMap, VecDeque};

use mezzo_sdk::v1::{
    self, Offer, TaskInfo, TaskState, TaskStatus,
    task_status::{Reason, Source},
};
use mezzo_sdk::{OfferCapacity, Task, is_terminal};

#[derive(Debug, Clone, PartialEq)]
enum Phase {
    /// Waiting for an offer.
    Waiting,
    /// The launch was sent to the master. `answered` is false if the connection broke before the master
    /// answered, so that the launch may or may not have arrived.
    Launched {
        answered: bool,
    },
    /// A status update has confirmed the launch.
    Confirmed {
        running: bool,
    },
    Ended,
}

#[derive(Debug)]
struct Entry {
    task: Task,
    phase: Phase,
    agent_id: Option<v1::AgentId>,
    /// True once an agent has reported on the task, which means that a sandbox exists.
    has_sandbox: bool,
    last_status: Option<TaskStatus>,
}

/// Effect of a status update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transition {
    /// Nothing changed, or the task is not part of this run.
    None,
    /// The task has begun to run.
    Running(usize),
    /// The launch was lost before the task started. The task waits for an offer again.
    Waiting,
    /// The task's agent is unreachable.
    Unreachable(usize),
    /// The task has ended.
    Ended(usize),
}

#[derive(Debug)]
pub(crate) struct Batch {
    entries: Vec<Entry>,
    by_id: HashMap<String, usize>,
    waiting: VecDeque<usize>,
    unfinished: usize,
}

impl Batch {
    pub(crate) fn new(tasks: Vec<Task>) -> Self {
        let by_id =
            tasks.iter().enumerate().map(|(index, task)| (task.id().to_owned(), index)).collect();
        let waiting = (0..tasks.len()).collect();
        let unfinished = tasks.len();
        let entries = tasks
            .into_iter()
            .map(|task| Entry {
                task,
                phase: Phase::Waiting,
                agent_id: None,
                has_sandbox: false,
                last_status: None,
            })
            .collect();
        Batch { entries, by_id, waiting, unfinished }
    }

    /// Returns whether one of the tasks has this id.
    pub(crate) fn contains(&self, id: &str) -> bool {
        self.by_id.contains_key(id)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn task(&self, index: usize) -> &Task {
        &self.entries[index].task
    }

    pub(crate) fn task_id(&self, index: usize) -> v1::TaskId {
        v1::TaskId { value: self.entries[index].task.id().to_owned() }
    }

    /// The agent that the task was last launched on.
    pub(crate) fn agent_id(&self, index: usize) -> Option<&v1::AgentId> {
        self.entries[index].agent_id.as_ref()
    }

    /// Returns the agent that has the task's sandbox, once that agent has reported on the task.
    pub(crate) fn sandbox_agent(&self, index: usize) -> Option<&v1::AgentId> {
        let entry = &self.entries[index];
        entry.agent_id.as_ref().filter(|_| entry.has_sandbox)
    }

    /// Returns the ended tasks that have a status, each with its last status.
    pub(crate) fn ended_tasks(&self) -> impl Iterator<Item = (&Task, &TaskStatus)> {
        self.entries
            .iter()
            .filter(|entry| entry.phase == Phase::Ended)
            .filter_map(|entry| Some((&entry.task, entry.last_status.as_ref()?)))
    }

    pub(crate) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns the number of tasks that wait for an offer.
    pub(crate) fn waiting_count(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.unfinished == 0
    }

    /// Returns whether every task is running or has ended. `--detach` waits for this.
    pub(crate) fn has_started(&self) -> bool {
        self.entries
            .iter()
            .all(|entry| matches!(entry.phase, Phase::Confirmed { running: true } | Phase::Ended))
    }

    /// Assigns waiting tasks to the offer until its resources run out. Marks those tasks as launched and returns them,
    /// for the caller to send to the master.
    pub(crate) fn place(&mut self, offer: &Offer) -> Vec<TaskInfo> {
        let mut capacity = OfferCapacity::of(offer);
        let mut launches = Vec::new();
        while let Some(index) = self.waiting.front().copied() {
            let entry = &mut self.entries[index];
            let Some(info) = capacity.fit(&entry.task) else { break };
            entry.phase = Phase::Launched { answered: true };
            entry.agent_id = Some(offer.agent_id.clone());
            launches.push(info);
            self.waiting.pop_front();
        }
        launches
    }

    /// Records that the connection broke before the master answered the launch of these tasks.
    pub(crate) fn mark_launch_unanswered<'i>(&mut self, ids: impl IntoIterator<Item = &'i str>) {
        for id in ids {
            let Some(index) = self.by_id.get(id) else { continue };
            if let Phase::Launched { answered } = &mut self.entries[*index].phase {
                *answered = false;
            }
        }
    }

    /// Applies a status update.
    pub(crate) fn update(&mut self, status: &TaskStatus) -> Transition {
        let Some(&index) = self.by_id.get(&status.task_id.value) else { return Transition::None };
        let entry = &mut self.entries[index];
        if matches!(entry.phase, Phase::Ended | Phase::Waiting) {
            return Transition::None;
        }
        let state = status.state();
        if never_ran(&entry.phase, status) {
            entry.phase = Phase::Waiting;
            entry.agent_id = None;
            self.waiting.push_back(index);
            return Transition::Waiting;
        }
        entry.has_sandbox |= status.source.is_some_and(|source| source != Source::Master as i32);
        entry.last_status = Some(super::ending::with_program_name(&entry.task, status));
        // Treat TASK_UNKNOWN as terminal: the master no longer knows the task's agent, so no further updates are
        // expected.
        if is_terminal(state) || state == TaskState::TaskUnknown {
            entry.phase = Phase::Ended;
            self.unfinished -= 1;
            return Transition::Ended(index);
        }
        let was_running = entry.phase == Phase::Confirmed { running: true };
        match state {
            TaskState::TaskRunning => {
                entry.phase = Phase::Confirmed { running: true };
                if was_running { Transition::None } else { Transition::Running(index) }
            }
            TaskState::TaskUnreachable => Transition::Unreachable(index),
            // Any other state, such as TASK_STARTING, proves that the launch reached the cluster.
            _ => {
                if !was_running {
                    entry.phase = Phase::Confirmed { running: false };
                }
                Transition::None
            }
        }
    }

    /// Marks the tasks that were never launched as ended.
    pub(crate) fn abandon_waiting(&mut self) {
        while let Some(index) = self.waiting.pop_front() {
            self.entries[index].phase = Phase::Ended;
            self.unfinished -= 1;
        }
    }

    /// Returns the launched tasks that have not ended, for killing or reconciliation.
    pub(crate) fn launched(&self) -> Vec<(v1::TaskId, Option<v1::AgentId>)> {
        self.entries
            .iter()
            .filter(|entry| matches!(entry.phase, Phase::Launched { .. } | Phase::Confirmed { .. }))
            .map(|entry| (v1::TaskId { value: entry.task.id().to_owned() }, entry.agent_id.clone()))
            .collect()
    }
}

/// Returns whether the status proves that the launch had no effect and may be retried.
fn never_ran(phase: &Phase, status: &TaskStatus) -> bool {
    let state = status.state();
    let offer_was_gone = status.reason == Some(Reason::InvalidOffers as i32)
        && matches!(state, TaskState::TaskDropped | TaskState::TaskLost);
    let reconciled = status.reason == Some(Reason::Reconciliation as i32);
    let is_unknown = matches!(
        state,
        TaskState::TaskUnknown
            | TaskState::TaskGone
            | TaskState::TaskDropped
            | TaskState::TaskLost
            | TaskState::TaskGoneByOperator
    );
    match phase {
        Phase::Launched { answered: true } => offer_was_gone,
        Phase::Launched { answered: false } => offer_was_gone || (reconciled && is_unknown),
        Phase::Waiting | Phase::Confirmed { .. } | Phase::Ended => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(count: usize) -> Batch {
        Batch::new(
            (0..count).map(|n| Task::command(format!("t.{n}"), "t").cpus(0.5).shell("x")).collect(),
        )
    }

    fn offer(cpus: f64) -> Offer {
        Offer {
            agent_id: v1::AgentId { value: "a".to_owned() },
            resources: vec![v1::Resource {
                name: "cpus".to_owned(),
                scalar: Some(v1::value::Scalar { value: cpus }),
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    fn status(id: &str, state: TaskState) -> TaskStatus {
        TaskStatus {
            task_id: v1::TaskId { value: id.to_owned() },
            state: state as i32,
            ..Default::default()
        }
    }

    fn with_reason(reason: Reason, status: TaskStatus) -> TaskStatus {
        TaskStatus { reason: Some(reason as i32), ..status }
    }

    #[test]
    fn tasks_fill_offers_in_order() {
        let mut batch = batch(3);
        let launches = batch.place(&offer(1.2));
        let ids: Vec<_> = launches.iter().map(|info| info.task_id.value.as_str()).collect();
        assert_eq!(ids, ["t.0", "t.1"]);
        assert!(batch.is_waiting());
        assert!(batch.place(&offer(0.4)).is_empty());
        assert_eq!(batch.place(&offer(0.5)).len(), 1);
        assert!(!batch.is_waiting());
        assert_eq!(batch.launched().len(), 3);
    }

    #[test]
    fn tracks_task_from_launch_to_finish() {
        let mut batch = batch(1);
        batch.place(&offer(1.0));
        assert_eq!(batch.update(&status("t.0", TaskState::TaskStarting)), Transition::None);
        assert!(!batch.has_started());
        assert_eq!(batch.sandbox_agent(0), None);
        let running = TaskStatus {
            source: Some(Source::Executor as i32),
            ..status("t.0", TaskState::TaskRunning)
        };
        assert_eq!(batch.update(&running), Transition::Running(0));
        assert_eq!(batch.sandbox_agent(0).map(|agent| agent.value.as_str()), Some("a"));
        assert_eq!(batch.update(&running), Transition::None);
        assert!(batch.has_started() && !batch.is_finished());
        assert_eq!(batch.update(&status("t.0", TaskState::TaskFinished)), Transition::Ended(0));
        assert!(batch.is_finished());
        // The agent resends an update whose acknowledgement was lost.
        assert_eq!(batch.update(&status("t.0", TaskState::TaskFinished)), Transition::None);
        assert_eq!(batch.ended_tasks().count(), 1);
    }

    #[test]
    fn retries_launch_after_stale_offer() {
        let mut batch = batch(1);
        batch.place(&offer(1.0));
        let dropped = with_reason(Reason::InvalidOffers, status("t.0", TaskState::TaskDropped));
        assert_eq!(batch.update(&dropped), Transition::Waiting);
        assert_eq!(batch.place(&offer(1.0)).len(), 1);
        // TASK_DROPPED with a reason other than invalid offers is not retried. It ends the task.
        let dropped = with_reason(Reason::AgentRestarted, status("t.0", TaskState::TaskDropped));
        assert_eq!(batch.update(&dropped), Transition::Ended(0));
    }

    #[test]
    fn retries_unanswered_launch_only_if_task_is_unknown() {
        let unknown = with_reason(Reason::Reconciliation, status("t.0", TaskState::TaskGone));
        let mut batch = batch(1);
        batch.place(&offer(1.0));
        batch.mark_launch_unanswered(["t.0", "stranger"]);
        assert_eq!(batch.update(&unknown), Transition::Waiting);

        batch.place(&offer(1.0));
        batch.mark_launch_unanswered(["t.0"]);
        assert_eq!(batch.update(&status("t.0", TaskState::TaskStaging)), Transition::None);
        assert_eq!(
            batch.update(&unknown),
            Transition::Ended(0),
            "a confirmed task that becomes unknown has ended"
        );
    }

    #[test]
    fn abandons_waiting_tasks_but_not_launched_tasks() {
        let mut batch = batch(2);
        batch.place(&offer(0.5));
        batch.abandon_waiting();
        assert!(!batch.is_finished() && !batch.is_waiting());
        assert_eq!(batch.launched().len(), 1);
        batch.update(&status("t.0", TaskState::TaskKilled));
        assert!(batch.is_finished());
        assert_eq!(batch.ended_tasks().count(), 1, "t.1 never had a status");
    }

    #[test]
    fn an_unreachable_agent_may_come_back() {
        let mut batch = batch(1);
        batch.place(&offer(0.5));
        batch.update(&status("t.0", TaskState::TaskRunning));
        let lost = status("t.0", TaskState::TaskUnreachable);
        assert_eq!(batch.update(&lost), Transition::Unreachable(0));
        assert!(!batch.is_finished());
        assert_eq!(batch.update(&status("t.0", TaskState::TaskFinished)), Transition::Ended(0));
    }
}
