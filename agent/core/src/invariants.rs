//! Invariants that hold between any two inputs. Each part checks its own state.

use mezzo_types::{ContainerId, Position, Uuid16};

use crate::core::Core;
use crate::executors::ExecutorKey;
use crate::tasks::TaskKey;

/// A broken invariant, which is always a bug. The messages name the invariants of `ARCHITECTURE.md`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("no-task-lost: task {0:?} lives but has no container")]
    NoContainer(TaskKey),
    #[error("no-task-lost: task {0:?} ended, but no update says so")]
    SilentEnding(TaskKey),
    #[error("updates-in-order: the newest status of task {0:?} is not the last of its updates")]
    NewestUpdate(TaskKey),
    #[error("updates-in-order: there are updates of task {0:?}, which is not known")]
    StrayUpdates(TaskKey),
    #[error("updates-in-order: {0}")]
    Updates(#[from] mezzo_status_updates::Violation),
    #[error("tasks-outlive-us: container {0} belongs to {1}, which has another")]
    TwoContainers(ContainerId, String),
    #[error("no-task-lost: executor {0:?} has not ended but has no container")]
    NoExecutorContainer(ExecutorKey),
    #[error("no-task-lost: executor {0:?} and task {1:?} do not know each other")]
    Stranger(ExecutorKey, TaskKey),
    #[error(
        "no-task-lost: task {1:?} waits for executor {0:?} without being in its queue, or twice"
    )]
    Queue(ExecutorKey, TaskKey),
    #[error("the timer of executor {0:?} is not set")]
    NoExecutorTimer(ExecutorKey),
    #[error("no-operation-lost: operation {0} ended, but no update says so")]
    SilentOperation(Uuid16),
    #[error("no-operation-lost: there are updates of an operation that is not known")]
    StrayOperation,
    #[error("no-operation-lost: the agent has {0}, which is not as much as it is configured with")]
    Total(String),
    #[error("no-operation-lost: {0} orders wait for nothing")]
    Waiting(usize),
    #[error("tasks-outlive-us: container {0} is of no living task and nothing ends it")]
    Orphan(ContainerId),
    #[error("persist-before-promise: an effect waits for position {0}, which comes later")]
    Position(Position),
    #[error("bounded: timer {0} waits for nothing")]
    StrayTimer(String),
    #[error("the timer of task {0:?} is not set")]
    NoTimer(TaskKey),
    #[error("bounded: {what} of framework {framework} take {bytes} bytes, not {counted}")]
    Memory { what: &'static str, framework: String, counted: usize, bytes: usize },
    #[error("framework {framework} counts {counted} tasks and executors but has {tasks}")]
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
