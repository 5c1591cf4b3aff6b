//! A consistent snapshot for `/state`.

use std::sync::Arc;

use mezzo_agent_core::{ExecutorView, TaskStage, allocate};
use mezzo_proto::v1;
use mezzo_proto::v1::agent::response::{GetFrameworks, GetTasks};
use mezzo_types::{ExecutorId, FrameworkId, Resources};

use super::{Entry, View};

/// The agent's identity, resources and workloads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Overview {
    pub(crate) agent: v1::AgentInfo,
    pub(crate) registered: bool,
    /// The agent's active drain request and its start time; see [`View::drain`].
    pub(crate) drain: Option<(v1::DrainConfig, i64)>,
    /// The agent's resources, with all operations applied.
    pub(crate) total: Resources,
    /// Resources of non-terminal tasks and of executors.
    pub(crate) used: Resources,
    pub(crate) tasks: GetTasks,
    /// The original `TaskInfo` of each queued task.
    pub(crate) waiting: Vec<WaitingTask>,
    pub(crate) executors: Vec<Executor>,
    pub(crate) completed_executors: Vec<Executor>,
    pub(crate) frameworks: GetFrameworks,
}

/// A task that was not handed to its executor yet.
#[derive(Clone, Debug)]
pub(crate) struct WaitingTask {
    pub(crate) framework: FrameworkId,
    pub(crate) executor: ExecutorId,
    pub(crate) info: Arc<v1::TaskInfo>,
}

/// An executor, or the synthetic executor of a command task.
#[derive(Clone, Debug)]
pub(crate) struct Executor {
    pub(crate) info: v1::ExecutorInfo,
    /// The executor's resources without those of its tasks. Empty for a command task.
    pub(crate) own_resources: Resources,
}

impl Executor {
    pub(super) fn of(executor: &ExecutorView) -> Self {
        let own_resources = Resources::from_proto(&executor.info.resources).unwrap_or_default();
        let mut info = (*executor.info).clone();
        allocate(&mut info.resources, &executor.role);
        Executor { info, own_resources }
    }
}

impl View {
    /// Takes a snapshot under a single lock.
    pub(crate) fn overview(&self) -> Overview {
        let state = self.state.read();
        let is_waiting =
            |entry: &&Entry| entry.task.waiting && entry.task.stage != TaskStage::Ended;
        let waiting = |entry: &Entry| WaitingTask {
            framework: entry.task.framework_id.clone(),
            executor: entry.executor_id(),
            info: entry.task.info.clone(),
        };

        Overview {
            agent: state.agent.as_deref().cloned().unwrap_or_default(),
            registered: state.registered_term.is_some(),
            drain: state.drain,
            total: state.total.clone(),
            used: state.used(),
            tasks: state.tasks(),
            waiting: state.tasks.values().filter(is_waiting).map(waiting).collect(),
            executors: state.executors().collect(),
            completed_executors: state.completed_executors().collect(),
            frameworks: state.frameworks(),
        }
    }
}
