//! Invariants of the agent's core, which must hold after every input. Each component, such as the
//! tasks or the executors, checks its own state.

use mezzo_types::{ContainerId, Position, Uuid16};

use crate::core::Core;
use crate::executors::ExecutorKey;
use crate::tasks::TaskKey;

/// A broken invariant, which is always a bug. The messages name the invariants of
/// `ARCHITECTURE.md`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("no-task-lost: invariant violated: task {0:?} is live but has no container")]
    NoContainer(TaskKey),
    #[error(
        "no-task-lost: invariant violated: task {0:?} has ended without a terminal status update"
    )]
    EndedWithoutUpdate(TaskKey),
    #[error(
        "updates-in-order: invariant violated: the latest status of task {0:?} is not the last entry in its queue of \
         status updates"
    )]
    NewestUpdate(TaskKey),
    #[error("updates-in-order: invariant violated: {0}")]
    Updates(#[from] mezzo_status_updates::Violation),
    #[error(
        "tasks-survive-restarts: invariant violated: the record of container {0} names {1} as its \
         owner, but the owner's record names a different container"
    )]
    TwoContainers(ContainerId, String),
    #[error("no-task-lost: invariant violated: executor {0:?} has not ended but has no container")]
    NoExecutorContainer(ExecutorKey),
    #[error(
        "no-task-lost: invariant violated: executor {0:?} and task {1:?} do not refer to each other"
    )]
    TaskExecutorMismatch(ExecutorKey, TaskKey),
    #[error(
        "no-task-lost: invariant violated: task {1:?} has the wrong number of entries in the queue of executor {0:?}"
    )]
    Queue(ExecutorKey, TaskKey),
    #[error("agent: invariant violated: executor {0:?} has a deadline, but no timer is set for it")]
    NoExecutorTimer(ExecutorKey),
    #[error(
        "no-operation-lost: invariant violated: operation {0} has ended without a terminal status update"
    )]
    OperationWithoutUpdate(Uuid16),
    #[error(
        "no-operation-lost: invariant violated: status updates are queued for an unknown operation"
    )]
    StrayOperation,
    #[error(
        "no-operation-lost: invariant violated: the agent's total resources ({0}) do not add up to the configured \
         quantities"
    )]
    Total(String),
    #[error(
        "no-operation-lost: invariant violated: {0} messages from the master are deferred, but no volume is being \
         created"
    )]
    StrayDeferredMessages(usize),
    #[error(
        "tasks-survive-restarts: invariant violated: container {0} belongs to no live task or executor, but is not \
         being destroyed"
    )]
    Orphan(ContainerId),
    #[error(
        "persist-before-confirm: invariant violated: an action must wait for checkpoint write {0}, \
         but that write is not queued before the action"
    )]
    Position(Position),
    #[error(
        "bounded: invariant violated: timer {0} is set, but no task or executor has that deadline"
    )]
    StrayTimer(String),
    #[error("agent: invariant violated: task {0:?} has a deadline, but no timer is set for it")]
    NoTimer(TaskKey),
    #[error(
        "bounded: invariant violated: the {item_kind} of framework {framework} use {bytes} \
         bytes, but the framework's memory counter says {counted}"
    )]
    Memory { item_kind: &'static str, framework: String, counted: usize, bytes: usize },
    #[error(
        "agent: invariant violated: framework {framework} has {tasks} tasks and executors, but \
         its counter says {counted}"
    )]
    FrameworkCount { framework: String, counted: usize, tasks: usize },
}

impl Core {
    /// Checks all invariants. It visits every task, and is meant for tests and simulations.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn check_invariants(&self) -> Result<(), Violation> {
        self.tasks.check_invariants(&self.executors, &self.containers)?;
        self.updates.check_invariants(&self.tasks)?;
        self.executors.check_invariants(&self.tasks, &self.containers)?;
        self.containers.check_invariants(&self.tasks, &self.executors)?;
        self.frameworks.check_invariants(&self.tasks, &self.executors)?;
        self.operations.check_invariants()?;
        self.link.check_invariants(&self.operations)?;
        self.output.check_invariants()
    }
}
