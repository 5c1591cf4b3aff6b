//! RECONCILE: resends the latest known state of tasks.
//!
//! The rules are those of Mesos (`src/master/master.cpp`, `docs/reconciliation.md`).

use std::collections::BTreeSet;

use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::scheduler::call;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{AgentId, FrameworkId, Now, Position, TaskId};

use crate::master::Master;
use crate::tasks::{Task, from_master, lost_or, time_info};

impl Master {
    /// Reconciles the listed tasks (explicit), or all known tasks if the list is empty (implicit).
    pub(crate) fn reconcile(&mut self, now: Now, id: &FrameworkId, call: &call::Reconcile) {
        if !call.tasks.is_empty() {
            // If the call lists a known task several times, answer only once, because each answer
            // copies the stored status.
            let mut answered = BTreeSet::new();
            for requested in &call.tasks {
                let task = &requested.task_id.value;
                let is_known = || {
                    self.frameworks
                        .get(id)
                        .is_some_and(|framework| framework.tasks().contains(task))
                };
                if answered.insert(task) || !is_known() {
                    self.reconcile_one(now, id, requested);
                }
            }
            return;
        }

        let known_tasks: BTreeSet<TaskId> = match self.frameworks.get(id) {
            Some(framework) => framework.tasks().iter().map(|task| task.id.clone()).collect(),
            None => return,
        };
        for task in known_tasks {
            self.send_latest_state(now, id, &task);
        }
    }

    /// Reconciles one task. Sends nothing for an unknown task while an agent that may run it has
    /// yet to reregister after a failover.
    pub(crate) fn reconcile_one(
        &mut self,
        now: Now,
        id: &FrameworkId,
        requested: &call::reconcile::Task,
    ) {
        let task = TaskId::from(&requested.task_id);
        if self.send_latest_state(now, id, &task) {
            return;
        }

        let Some(framework) = self.frameworks.get(id) else { return };
        let partition_aware = framework.partition_aware();
        let agent = requested.agent_id.as_ref().map(AgentId::from);
        let (state, since, message) = match &agent {
            None if !self.agents.recovered().is_empty() => return,
            None => (TaskState::TaskUnknown, None, "the task is unknown".to_owned()),
            Some(agent) if self.agents.recovered().contains(agent) => return,
            Some(agent) => match self.agents.get(agent) {
                Some(entry) => match entry.unreachable_since_unix_ns() {
                    Some(since) => (
                        TaskState::TaskUnreachable,
                        Some(since),
                        format!("the task is unknown and agent '{agent}' is unreachable"),
                    ),
                    None => (
                        TaskState::TaskGone,
                        None,
                        format!("agent '{agent}' is registered and does not know the task"),
                    ),
                },
                None if self.agents.is_gone(agent) => (
                    TaskState::TaskGoneByOperator,
                    None,
                    format!("an operator marked agent '{agent}' as gone"),
                ),
                None => (
                    TaskState::TaskUnknown,
                    None,
                    format!("the task and agent '{agent}' are unknown"),
                ),
            },
        };

        let state = lost_or(partition_aware, state);
        let reason = Some(Reason::Reconciliation);
        let message = format!("Reconciliation: {message}");
        let mut status = from_master(now, &task, agent.as_ref(), state, reason, message);
        if let Some(since) = since
            && partition_aware
        {
            status.unreachable_time = Some(time_info(since));
        }

        // The task may be unknown because it was just removed, so wait until all log entries are
        // committed. Otherwise the next leader could still have the task and report a different
        // terminal state.
        let after = self.output.last_position();
        self.send_status(id, status, after);
    }

    /// Sends the latest state of a task, or returns `false` if the task is unknown. A new leader
    /// sends nothing until the task's agent reports, because a guessed state could contradict
    /// earlier updates.
    fn send_latest_state(&mut self, now: Now, id: &FrameworkId, task: &TaskId) -> bool {
        let Some(framework) = self.frameworks.get(id) else { return false };
        let Some(task) = framework.tasks().get(task) else { return false };
        if task.counted_state.is_none() {
            return true;
        }
        let status = latest_status(now, task, framework.partition_aware());
        self.send_status(id, status, Position(0));
        true
    }
}

fn latest_status(now: Now, task: &Task, partition_aware: bool) -> mezzo_proto::v1::TaskStatus {
    let reason = Some(Reason::Reconciliation);
    let message = "Reconciliation: Latest task state";
    match task.unreachable_since_unix_ns {
        Some(since) => {
            let state = lost_or(partition_aware, TaskState::TaskUnreachable);
            let mut status = from_master(now, &task.id, Some(&task.agent), state, reason, message);
            status.unreachable_time = partition_aware.then(|| time_info(since));
            status
        }
        None => {
            let mut status =
                from_master(now, &task.id, Some(&task.agent), task.state, reason, message);
            status.executor_id = task.executor.as_ref().map(Into::into);
            if let Some(last) = &task.last_status {
                status.container_status = last.container_status.clone();
                status.healthy = last.healthy;
                status.ready = last.ready;
                status.check_status = last.check_status;
            }
            status
        }
    }
}
