//! [`Executor`]: the state of a single executor, and its transitions.

mod tasks;

use std::collections::BTreeMap;
use std::sync::Arc;

use mezzo_agent_container::{CommandExit, Limitation};
use mezzo_proto::storage::v1::{ExecutorRecord, executor_record};
use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::{memory_of, v1};
use mezzo_types::{ContainerId, Now, Resources, TaskId, is_pod};

use super::ExecutorKey;
use super::queue::{Batch, Queue};
use crate::allocation::allocate;
use crate::config::Config;
use crate::containers::Containers;
use crate::descriptions::Descriptions;
use crate::effect::{Change, Effect, ExecutorEvent, ExecutorView};
use crate::input::ExecutorStreamId;
use crate::invariants::Violation;
use crate::output::Output;
use crate::role_shares::TopLevelRole;
use crate::tasks::{Failure, Task, Tasks, exit_message};
use crate::time::duration;

/// The lifecycle phase of an executor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExecutorPhase {
    /// The executor has not subscribed yet; its tasks are queued.
    Registering,
    /// The executor was subscribed before the agent restarted, and must subscribe again.
    Recovering,
    Subscribed,
    /// The executor was asked to shut down, or its container is being destroyed.
    Terminating,
}

#[derive(Debug)]
pub(crate) struct Executor {
    /// The `ExecutorInfo`, with `framework_id` filled in and secrets removed.
    info: Arc<v1::ExecutorInfo>,
    info_bytes: usize,
    /// Allocation role of the executor and its tasks; empty if the master sent no role.
    role: String,
    container: ContainerId,
    phase: ExecutorPhase,
    stream: Option<ExecutorStreamId>,
    /// The name and address with which a v0 executor registered.
    upid: Option<String>,
    /// Time on the monotonic clock by which the executor must subscribe or, if it is shutting down,
    /// exit.
    due_ns: Option<u64>,
    /// The container's images are being pulled, so the registration timeout is suspended.
    pulling: bool,
    /// The live tasks with their resources, including the queued tasks.
    tasks: BTreeMap<TaskId, Resources>,
    /// Running total of the resources of the executor and its tasks. Recomputing the sum at each
    /// task launch would take time quadratic in the number of tasks.
    resources: Resources,
    queue: Queue,
    /// True once the agent has sent at least one task to the executor.
    has_received_task: bool,
    /// The agent's reason for destroying the container.
    failure: Option<Failure>,
}

impl Executor {
    fn new(info: Arc<v1::ExecutorInfo>, role: String, container: ContainerId) -> Self {
        Executor {
            resources: own_resources(&info, &role),
            info_bytes: memory_of(&*info),
            info,
            role,
            container,
            phase: ExecutorPhase::Registering,
            stream: None,
            upid: None,
            due_ns: None,
            pulling: false,
            tasks: BTreeMap::new(),
            queue: Queue::default(),
            has_received_task: false,
            failure: None,
        }
    }

    /// Creates an executor and queues its initial tasks. The container is launched with the
    /// resources of these tasks, so the tasks need not wait for a resize of the container. The
    /// caller must still add each task with [`Self::adopt`].
    pub(super) fn with_tasks(
        info: Arc<v1::ExecutorInfo>,
        role: String,
        container: ContainerId,
        initial_batch: Batch,
    ) -> Self {
        Executor { queue: Queue::with_first(initial_batch), ..Self::new(info, role, container) }
    }

    /// Restores an executor from its checkpoint record, without its tasks. Returns `None` if the
    /// record has no `ExecutorInfo`.
    pub(super) fn from_record(record: ExecutorRecord) -> Option<Self> {
        let phase = match record.phase() {
            executor_record::Phase::Registering => ExecutorPhase::Registering,
            executor_record::Phase::Subscribed => ExecutorPhase::Recovering,
            executor_record::Phase::Terminating => ExecutorPhase::Terminating,
        };
        let new =
            Self::new(Arc::new(record.executor_info?), record.role, record.container_id.into());
        let upid = Some(record.upid).filter(|upid| !upid.is_empty());
        Some(Executor {
            phase,
            upid,
            has_received_task: phase != ExecutorPhase::Registering,
            ..new
        })
    }

    /// Returns the executor's checkpoint record, with `framework_info` unset. A large
    /// `ExecutorInfo` is stored in a separate record, which is added to `changes` unless it exists
    /// already.
    pub(super) fn record(
        &self,
        key: &ExecutorKey,
        descriptions: &mut Descriptions,
        changes: &mut Vec<Change>,
    ) -> ExecutorRecord {
        let summary = descriptions.store_executor(key, &self.info, self.info_bytes, changes);
        let phase = match self.phase {
            ExecutorPhase::Registering => executor_record::Phase::Registering,
            ExecutorPhase::Recovering | ExecutorPhase::Subscribed => {
                executor_record::Phase::Subscribed
            }
            ExecutorPhase::Terminating => executor_record::Phase::Terminating,
        };
        ExecutorRecord {
            framework_info: None,
            summarized: summary.is_some(),
            executor_info: Some(summary.unwrap_or_else(|| self.info().clone())),
            container_id: self.container.to_string(),
            phase: phase as i32,
            upid: self.upid.clone().unwrap_or_default(),
            role: self.role.clone(),
        }
    }

    pub(super) fn view(&self, key: &ExecutorKey, containers: &Containers) -> ExecutorView {
        ExecutorView {
            framework_id: key.0.clone(),
            executor_id: key.1.clone(),
            info: self.info.clone(),
            role: self.role.clone(),
            container: self.container.clone(),
            pid: if self.is_pod() { None } else { containers.pid(&self.container) },
            upid: self.upid.clone(),
            phase: self.phase,
            resources: self.resources.clone(),
        }
    }

    pub(crate) fn info(&self) -> &v1::ExecutorInfo {
        &self.info
    }

    /// Returns the number of bytes that the `ExecutorInfo` occupies in the agent's memory.
    pub(crate) fn bytes(&self) -> usize {
        self.info_bytes
    }

    pub(super) fn top_level_role(&self) -> TopLevelRole {
        TopLevelRole::of(&self.role)
    }

    pub(crate) fn container(&self) -> &ContainerId {
        &self.container
    }

    pub(crate) fn is_pod(&self) -> bool {
        is_pod(&self.info)
    }

    /// Returns the resources of the container. For a pod they exclude the tasks, which have their
    /// own containers.
    pub(super) fn container_resources(&self) -> Resources {
        if self.is_pod() { own_resources(&self.info, &self.role) } else { self.resources.clone() }
    }

    pub(super) fn phase(&self) -> ExecutorPhase {
        self.phase
    }

    pub(super) fn is_terminating(&self) -> bool {
        self.phase == ExecutorPhase::Terminating
    }

    pub(super) fn must_subscribe(&self) -> bool {
        !self.is_pod()
            && matches!(self.phase, ExecutorPhase::Registering | ExecutorPhase::Recovering)
    }

    /// Returns whether the executor can receive tasks and framework messages.
    pub(super) fn is_ready(&self) -> bool {
        self.phase == ExecutorPhase::Subscribed && self.stream.is_some()
    }

    /// Returns whether all of the executor's tasks ended before any was delivered to it. The agent
    /// shuts such an executor down, because the executor might otherwise wait forever for its first
    /// task.
    pub(super) fn is_unneeded(&self) -> bool {
        !self.has_received_task && self.tasks.is_empty()
    }

    /// Returns whether a v0 caller may act as this executor. The executor is bound to the first
    /// UPID that registers.
    pub(super) fn accepts_upid(&self, upid: &str) -> bool {
        self.phase == ExecutorPhase::Registering || self.upid.as_deref() == Some(upid)
    }

    pub(super) fn set_upid(&mut self, upid: Option<String>) {
        self.upid = upid;
    }

    /// Makes `stream` the executor's event stream, and closes the previous stream, if any.
    pub(super) fn connect(&mut self, stream: ExecutorStreamId, output: &mut Output) {
        self.close_stream("the executor subscribed again", output);
        self.stream = Some(stream);
    }

    pub(super) fn close_stream(&mut self, reason: &str, output: &mut Output) {
        if let Some(stream) = self.stream.take() {
            output.when_durable(|after| Effect::CloseExecutor {
                stream,
                reason: reason.to_owned(),
                after,
            });
        }
    }

    pub(super) fn forget_stream(&mut self, closed: ExecutorStreamId) {
        self.stream.take_if(|stream| *stream == closed);
    }

    /// Sends an event if the executor is connected.
    pub(super) fn send(&self, event: ExecutorEvent, output: &mut Output) {
        if let Some(stream) = self.stream {
            output.when_durable(|after| Effect::ExecutorEvent {
                stream,
                event: Box::new(event),
                after,
            });
        }
    }

    pub(super) fn subscribe(&mut self) {
        self.phase = ExecutorPhase::Subscribed;
        self.due_ns = None;
    }

    /// Suspends the registration timeout while the executor's images are pulled.
    pub(super) fn start_pulling(&mut self) {
        if self.phase == ExecutorPhase::Registering {
            self.pulling = true;
            self.due_ns = None;
        }
    }

    /// Restarts the registration timeout from the beginning, once the images are pulled.
    pub(super) fn finish_pulling(&mut self, now: Now, config: &Config) {
        self.pulling = false;
        if self.phase == ExecutorPhase::Registering {
            self.start_timeout(now, config);
        }
    }

    pub(super) fn due_ns(&self) -> Option<u64> {
        self.due_ns
    }

    /// Starts the timeout of the current phase.
    pub(super) fn start_timeout(&mut self, now: Now, config: &Config) {
        let timeout = match self.phase {
            ExecutorPhase::Registering | ExecutorPhase::Recovering if self.is_pod() => return,
            ExecutorPhase::Registering => config.executor_registration_timeout,
            ExecutorPhase::Recovering => config.executor_reregistration_timeout,
            ExecutorPhase::Subscribed => return,
            ExecutorPhase::Terminating => {
                let grace_period = self.info.shutdown_grace_period.as_ref();
                grace_period.map_or(config.executor_shutdown_grace, duration)
            }
        };
        self.due_ns = Some(now.plus(timeout));
    }

    pub(super) fn set_deadline(&mut self, due_ns: u64) {
        self.due_ns = Some(due_ns);
    }

    pub(super) fn limit_deadline(&mut self, latest_ns: u64) {
        self.due_ns = self.due_ns.map(|due_ns| due_ns.min(latest_ns));
    }

    pub(super) fn clear_deadline(&mut self) {
        self.due_ns = None;
    }

    /// Begins to shut the executor down. Returns `true` if the executor gets a grace period, and
    /// `false` if it has never subscribed and so cannot receive SHUTDOWN.
    pub(super) fn shut_down(&mut self, now: Now, config: &Config) -> bool {
        let graceful = self.phase != ExecutorPhase::Registering || self.stream.is_some();
        self.terminate();
        if graceful {
            self.start_timeout(now, config);
        }
        graceful
    }

    /// Terminates the executor without a grace period. Its tasks will end with `failure`, unless an
    /// earlier failure is recorded.
    pub(crate) fn fail(&mut self, failure: Failure) {
        self.failure.get_or_insert(failure);
        self.terminate();
    }

    pub(super) fn terminate(&mut self) {
        self.phase = ExecutorPhase::Terminating;
        self.due_ns = None;
        self.queue.clear();
    }

    /// Returns the cause of the executor's exit. An exceeded limit takes precedence.
    pub(super) fn exit_cause(&self, containers: &Containers, exit: CommandExit) -> ExitCause {
        let terminated =
            |message| ExitCause::Failure(Failure::failed(Reason::ExecutorTerminated, message));
        match (containers.limitation(&self.container), &self.failure, exit) {
            (Some(limitation), _, _) => ExitCause::Limitation(limitation.clone()),
            (None, Some(failure), _) => ExitCause::Failure(failure.clone()),
            (None, None, CommandExit::Status(status)) => {
                terminated(format!("Executor terminated: {}", exit_message(status)))
            }
            (None, None, CommandExit::Unknown) => terminated("Executor terminated".to_owned()),
        }
    }

    pub(super) fn check_invariants(
        &self,
        key: &ExecutorKey,
        tasks: &Tasks,
    ) -> Result<(), Violation> {
        for task in self.task_keys(key) {
            let Some(assignment) = tasks.live(&task).and_then(Task::assignment) else {
                return Err(Violation::TaskExecutorMismatch(key.clone(), task));
            };
            let queued = self.queue.batches().flat_map(|batch| &batch.tasks);
            let queued = queued.filter(|id| **id == task.1).count();
            let consistent = self.is_terminating() || queued == usize::from(!assignment.delivered);
            if assignment.executor != key.1 || !consistent {
                return Err(Violation::Queue(key.clone(), task));
            }
        }

        if self.must_subscribe() && !self.pulling && self.due_ns.is_none() {
            return Err(Violation::NoExecutorTimer(key.clone()));
        }
        Ok(())
    }
}

/// Returns the resources of an executor without those of its tasks.
fn own_resources(info: &v1::ExecutorInfo, role: &str) -> Resources {
    let mut resources = info.resources.clone();
    allocate(&mut resources, role);
    // Parsing cannot fail, because the resources were validated when the executor was launched.
    Resources::from_proto(&resources).unwrap_or_default()
}

/// The reason why an executor exited. It determines the terminal status of the executor's tasks.
pub(super) enum ExitCause {
    Limitation(Limitation),
    Failure(Failure),
}
