//! Tasks whose state the master has yet to report.

use std::time::Duration;

use mezzo_proto::v1::scheduler::{Call, call};
use mezzo_proto::v1::{TaskState, TaskStatus};
use mezzo_toolkit::{BackoffPolicy, Retries};
use mezzo_types::{AgentId, Now, TaskId};

use crate::TaskRelation;

/// A new master reports a task only after its agent has registered, which takes from milliseconds
/// to minutes.
const RETRIES: BackoffPolicy = BackoffPolicy {
    initial: Duration::from_millis(250),
    factor: 1.5,
    max: Duration::from_secs(30),
};
/// Maximum number of tasks in one RECONCILE, which keeps the call near one megabyte.
const RECONCILED_MAX: usize = 10_000;

/// The unanswered questions of the current subscription.
pub(crate) struct Reconciliation {
    unanswered: Retries<(TaskId, AgentId)>,
}

impl Reconciliation {
    pub fn new() -> Self {
        Reconciliation { unanswered: Retries::new(RETRIES) }
    }

    pub fn ask(&mut self, now: Now, task: TaskId, agent: AgentId) {
        self.unanswered.insert(now, (task, agent));
    }

    pub fn update(&mut self, now: Now, task: &TaskId, status: &TaskStatus, relation: TaskRelation) {
        let Some(agent) = &status.agent_id else { return };
        let key = (task.clone(), agent.into());

        // These states can follow a lost launch. The master then does not know the task, and will
        // not report by itself that the agent has returned or left.
        let is_inconclusive =
            matches!(status.state(), TaskState::TaskUnreachable | TaskState::TaskDropped);
        if is_inconclusive && relation == TaskRelation::Recorded {
            self.unanswered.insert(now, key);
        } else {
            self.unanswered.remove(&key);
        }
    }

    pub fn poll_timeout(&self) -> Option<u64> {
        self.unanswered.poll_timeout()
    }

    pub fn poll_call(&mut self, now: Now) -> Option<Call> {
        let tasks = self.unanswered.take_due(now, RECONCILED_MAX);
        if tasks.is_empty() { None } else { Some(reconcile_call(&tasks)) }
    }
}

/// Without tasks, the master reports all tasks that it knows.
pub(crate) fn reconcile_call(tasks: &[(TaskId, AgentId)]) -> Call {
    let tasks = tasks.iter().map(|(task, agent)| call::reconcile::Task {
        task_id: task.to_proto(),
        agent_id: Some(agent.to_proto()),
    });
    Call {
        reconcile: Some(call::Reconcile { tasks: tasks.collect() }),
        r#type: Some(call::Type::Reconcile as i32),
        ..Call::default()
    }
}
