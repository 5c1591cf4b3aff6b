//! Effects that the core returns to the I/O shell.

use std::sync::Arc;

use bytes::Bytes;
use mezzo_agent_container::{Check, ContainerSpec, Resize};
use mezzo_proto::internal::v1::{AgentToMaster, LaunchPosition};
use mezzo_proto::storage::v1::{
    AgentIdentity, CompletedTaskRecord, ContainerRecord, DescriptionRecord, DrainRecord,
    ExecutorRecord, OperationRecord, ResourcesRecord, TaskRecord, UpdateRecord,
};
use mezzo_proto::v1;
use mezzo_types::{ContainerId, ExecutorId, FrameworkId, Position, Resources, TaskId, Uuid16};
use prost::Message;

use crate::descriptions::DescriptionKey;
use crate::executors::{ExecutorPhase, ExecutorRefusal};
use crate::input::{ExecutorStreamId, LinkId, RequestId};
use crate::tasks::memory_of_task;

/// An action for the shell, the I/O layer around the core. The shell carries out effects in order.
///
/// An effect with an `after` field waits until the checkpoint write at that position is durable.
/// Later effects with `after` wait behind it, so that, for example, a container is launched before
/// it is signalled.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Writes changes to the checkpoint. Each write has a sequence number, called its *position*,
    /// starting at 1. Another effect can wait until a write is durable by putting that position
    /// into its `after` field.
    Persist(Persist),
    Send {
        link: LinkId,
        message: Box<AgentToMaster>,
        after: Position,
    },
    /// Closes the connection to the master. The I/O shell may then reconnect.
    CloseLink {
        link: LinkId,
        reason: String,
    },
    Launch {
        spec: Box<ContainerSpec>,
        after: Position,
    },
    /// Resizes a container. `resize_seq` is the sequence number of the resize. Answered by
    /// `Updated` with the same number, unless the container exits.
    Update {
        container: ContainerId,
        executor: (FrameworkId, ExecutorId),
        resources: Resources,
        resize_seq: u64,
        after: Position,
    },
    /// Resizes a task's container, or leaves it unchanged. Answered by `Updated`, unless the
    /// container exits.
    Resize {
        container: ContainerId,
        resize: Box<Resize>,
        after: Position,
    },
    /// Signals the command through the container's init.
    Signal {
        container: ContainerId,
        signal: i32,
        after: Position,
    },
    /// Kills the container's processes or aborts its launch, then cleans up. Always answered by
    /// `Destroyed`, preceded by `Exited` if a command ran.
    Destroy {
        container: ContainerId,
        after: Position,
    },
    /// Runs a check once inside the container, within its `timeout`. At most one check of each kind
    /// runs in a container at a time.
    Check {
        container: ContainerId,
        check: Box<Check>,
    },
    /// Answers a call of an executor. The answer to SUBSCRIBE precedes the events.
    ExecutorAnswer {
        request: RequestId,
        result: Result<ExecutorAnswer, ExecutorRefusal>,
        after: Position,
    },
    ExecutorEvent {
        stream: ExecutorStreamId,
        event: Box<ExecutorEvent>,
        after: Position,
    },
    /// Closes the stream after the earlier events have been sent.
    CloseExecutor {
        stream: ExecutorStreamId,
        reason: String,
        after: Position,
    },
    /// Creates the directories of new volumes. Answered by `VolumesMade` or `VolumesFailed`.
    MakeVolumes {
        operation: Uuid16,
        volumes: Resources,
        after: Position,
    },
    /// Renames the directories of destroyed volumes, and deletes them in the background. A later
    /// `MakeVolumes` must not overtake the rename. A missing directory is not an error: it was
    /// removed earlier.
    RemoveVolumes {
        volumes: Resources,
        after: Position,
    },
    /// Reads the scheduler's counters of all containers. Answered by `CpuSampled`.
    SampleCpu,
    /// Starts or stops throttling all revocable containers.
    Throttle(bool),
    View(ViewChange),
    /// The agent has left the cluster, and the process may exit. `reason` is set if the master shut
    /// the agent down.
    Left {
        reason: Option<String>,
        after: Position,
    },
}

impl Effect {
    /// Returns the position of the checkpoint write that must be durable before this effect is
    /// carried out.
    pub fn after(&self) -> Position {
        match self {
            Effect::Send { after, .. }
            | Effect::Launch { after, .. }
            | Effect::Update { after, .. }
            | Effect::Resize { after, .. }
            | Effect::ExecutorAnswer { after, .. }
            | Effect::ExecutorEvent { after, .. }
            | Effect::CloseExecutor { after, .. }
            | Effect::Signal { after, .. }
            | Effect::Destroy { after, .. }
            | Effect::MakeVolumes { after, .. }
            | Effect::RemoveVolumes { after, .. }
            | Effect::Left { after, .. } => *after,
            Effect::Persist(_)
            | Effect::CloseLink { .. }
            | Effect::Check { .. }
            | Effect::SampleCpu
            | Effect::Throttle(_)
            | Effect::View(_) => Position::NONE,
        }
    }
}

/// An atomic write to the checkpoint.
#[derive(Clone, Debug, Default)]
pub struct Persist {
    pub changes: Vec<Change>,
    /// The changes must survive a reboot, so the I/O shell syncs them to disk.
    pub synced: bool,
}

#[derive(Clone, Debug)]
pub enum Change {
    PutIdentity(Box<AgentIdentity>),
    /// Deletes the record with the agent's id, because the agent is no longer a member of the
    /// cluster.
    DeleteIdentity,
    PutLastLaunch(LaunchPosition),
    PutTask(FrameworkId, TaskId, Box<TaskRecord>),
    DeleteTask(FrameworkId, TaskId),
    PutCompletedTask(Box<CompletedTaskRecord>),
    /// Deletes the record of the completed task with this number.
    DeleteCompletedTask(u64),
    PutUpdate(Box<UpdateRecord>),
    /// Deletes the task's stored status update with this sequence number.
    DeleteUpdate(FrameworkId, TaskId, u64),
    /// Stores a container's record. The code that carries out this effect fills in `sandbox`,
    /// `cgroup` and `exit_file`.
    PutContainer(Box<ContainerRecord>),
    DeleteContainer(ContainerId),
    PutExecutor(FrameworkId, ExecutorId, Box<ExecutorRecord>),
    DeleteExecutor(FrameworkId, ExecutorId),
    PutDescription(Box<DescriptionRecord>),
    DeleteDescription(DescriptionKey),
    PutResources(Box<ResourcesRecord>),
    PutOperation(Uuid16, Box<OperationRecord>),
    DeleteOperation(Uuid16),
    /// Stores or deletes the drain record.
    PutDrain(Option<DrainRecord>),
}

/// The answer to an accepted call of an executor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExecutorAnswer {
    /// The stream is open (HTTP 200).
    Subscribed,
    /// The call was accepted (HTTP 202).
    Accepted,
}

/// An event for an executor. Tasks keep the framework's original bytes, so that fields unknown to
/// this release reach the executor.
#[derive(Clone, Debug)]
pub enum ExecutorEvent {
    Launch(TaskForExecutor),
    LaunchGroup(Vec<TaskForExecutor>),
    /// Any other event.
    Other(v1::executor::Event),
}

/// A task in its original bytes and in decoded form.
#[derive(Clone, Debug)]
pub struct TaskForExecutor {
    pub raw: Bytes,
    pub info: Arc<v1::TaskInfo>,
}

impl ExecutorEvent {
    /// Returns the memory that the event takes.
    pub fn bytes(&self) -> usize {
        let task_bytes = |task: &TaskForExecutor| memory_of_task(&task.info, &task.raw);
        match self {
            ExecutorEvent::Launch(task) => task_bytes(task),
            ExecutorEvent::LaunchGroup(tasks) => tasks.iter().map(task_bytes).sum(),
            ExecutorEvent::Other(event) => size_of::<v1::executor::Event>() + event.encoded_len(),
        }
    }
}

/// A change to the state that the agent's API shows.
#[derive(Clone, Debug)]
pub enum ViewChange {
    Agent(Box<v1::AgentInfo>),
    /// The election term of the master that the agent is registered with; `None` if the agent is
    /// not registered.
    Registered(Option<u64>),
    /// The key with which the master signs tokens for callers of this agent's API; empty if the
    /// master issues no tokens.
    TokenKey(Bytes),
    /// The configuration and the start time of the drain; `None` when the drain ends.
    Drain(Option<(v1::DrainConfig, i64)>),
    Framework(FrameworkId, Arc<v1::FrameworkInfo>),
    FrameworkGone(FrameworkId),
    Task(Box<TaskView>),
    /// The task moves to the history: its terminal update was acknowledged, or its framework was
    /// removed.
    TaskGone(FrameworkId, TaskId),
    Executor(Box<ExecutorView>),
    /// The executor has exited and moves to the history.
    ExecutorGone(FrameworkId, ExecutorId),
    /// The agent's resources, including reservations and volumes.
    Total(Box<Resources>),
    /// An operation has succeeded or failed.
    Operation(Box<v1::Operation>),
    /// The operation's terminal update was acknowledged.
    OperationGone(Uuid16),
}

/// An executor as the API shows it. Command tasks have no `ExecutorView`.
#[derive(Clone, Debug)]
pub struct ExecutorView {
    pub framework_id: FrameworkId,
    pub executor_id: ExecutorId,
    pub info: Arc<v1::ExecutorInfo>,
    /// Allocation role of the resources; empty if the master sent no role.
    pub role: String,
    pub container: ContainerId,
    /// Pid of the container's first process, once it has started.
    pub pid: Option<i32>,
    /// The name and address of an executor that uses the v0 protocol.
    pub upid: Option<String>,
    pub phase: ExecutorPhase,
    /// Resources of the executor and its tasks.
    pub resources: Resources,
}

/// A task as the API shows it.
#[derive(Clone, Debug)]
pub struct TaskView {
    pub framework_id: FrameworkId,
    pub task_id: TaskId,
    /// The task's executor, unless it is a command task.
    pub executor_id: Option<ExecutorId>,
    pub info: Arc<v1::TaskInfo>,
    pub container: Option<ContainerId>,
    /// Pid of the container's first process, once it has started.
    pub pid: Option<i32>,
    pub stage: TaskStage,
    /// The task was not delivered to its executor yet. Always `false` for a command task.
    pub waiting: bool,
    /// The latest status.
    pub status: Option<Box<v1::TaskStatus>>,
}

impl TaskView {
    /// Returns whether the task has a container and a sandbox to itself, as command tasks and the
    /// launched tasks of pods do.
    pub fn has_own_container(&self) -> bool {
        self.executor_id.is_none()
            || self.container.as_ref().is_some_and(|id| id.parent().is_some())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskStage {
    Launching,
    Running,
    /// The task has ended, and its terminal update is not acknowledged yet.
    Ended,
}
