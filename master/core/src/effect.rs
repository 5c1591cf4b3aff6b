//! Effects: the outputs of the master's state machine.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use mezzo_master_allocator::{ClusterUsage, Explanation};
use mezzo_proto::internal::v1::MasterToAgent;
use mezzo_proto::storage::v1::Command;
use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::{Event, OfferConstraints};
use mezzo_types::{AgentId, ExecutorId, FrameworkId, Now, OfferId, Position, Resources, TaskId};

use crate::frameworks::FrameworkOwner;
use crate::input::{LinkId, RequestId, StreamId};
use crate::refusal::Refusal;

/// An action for the master's I/O layer to perform. Effects are performed in order. An effect with
/// `after` waits until that log position is committed, and later effects for the same destination
/// wait behind it.
#[derive(Debug)]
pub enum Effect {
    /// Append a command to the replicated log. The n-th command has position n.
    Persist(Box<Command>),
    /// Send an event to a framework.
    Event { stream: StreamId, event: Box<Event>, after: Position },
    /// Close a framework's stream after all earlier events are sent.
    CloseStream { stream: StreamId, after: Position },
    /// Send a message to an agent.
    Agent { link: LinkId, message: Box<MasterToAgent>, after: Position },
    /// Close an agent's connection after all earlier messages are sent.
    CloseLink { link: LinkId, after: Position },
    /// Send the reply to a call.
    Reply { request: RequestId, result: Result<Answer, Refusal>, after: Position },
    /// Update the API view, the copy of the state that serves read requests.
    View(Box<ViewChange>),
    /// Write a record to the audit log.
    Audit(Box<AuditRecord>),
    /// Log that an agent is being marked unreachable.
    LogUnreachable { agent: AgentId, hostname: String },
    /// Log that an agent is being removed, because its host rebooted and joined as `successor`.
    LogReplaced { agent: AgentId, successor: AgentId },
    /// Stop leading and exit with this error message. Used after a failover if so many agents have
    /// not reregistered that marking them all unreachable would be unsafe.
    Halt(String),
}

/// The result of a successful call.
#[derive(Debug, Clone, PartialEq)]
pub enum Answer {
    /// Accepted; the results follow as events (HTTP 202).
    Accepted,
    /// The call has completed (HTTP 200).
    Done,
    /// The kill request is being delivered to the task's agent.
    Killing { framework: FrameworkId, agent: AgentId },
    /// The task has this size now.
    Resized(v1::TaskSize),
    /// The node id assigned to a joining master.
    Master { node_id: u64 },
    /// The answer to `mezzo explain`: the time, the allocator's explanation, and the commits of
    /// optimistic frameworks.
    Explanation(Now, Box<Explanation>, BTreeMap<FrameworkId, v1::master::CommitHistory>),
    /// The input of the allocation policy plugin.
    Usage(Box<ClusterUsage>),
}

/// An audit record of a framework's request and its outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditRecord {
    /// The framework's principal, as used for ACL checks.
    pub principal: Option<String>,
    /// The subscription on which the request arrived.
    pub stream: Option<StreamId>,
    /// Human-readable description of the request.
    pub description: String,
    pub outcome: Result<(), Refusal>,
}

/// The connection state of an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AgentState {
    /// Registered and connected.
    Active,
    /// Registered, but disconnected; expected to reconnect.
    Disconnected,
    /// Recovered from the registry after a failover, and not reregistered yet.
    Recovered,
    /// Marked unreachable; the agent may still return.
    Unreachable,
    /// Marked gone by an operator; the id is banned.
    Gone,
}

/// A change to a task. It omits the unchanged fields, which can be large and which the API view
/// (the copy of the state that serves reads) already has.
#[derive(Debug, Clone, PartialEq)]
pub struct TaskDelta {
    pub framework: FrameworkId,
    pub task: TaskId,
    pub state: v1::TaskState,
    /// A status to append to the task's history. Its executor id becomes the task's executor id.
    pub status: Option<Arc<v1::TaskStatus>>,
    /// Task state in the latest status update from the agent.
    pub status_update_state: Option<i32>,
    /// UUID of the update that awaits acknowledgement.
    pub status_update_uuid: Option<Bytes>,
}

/// A new outstanding offer.
#[derive(Debug, Clone, PartialEq)]
pub struct NewOffer {
    pub id: OfferId,
    pub framework: FrameworkId,
    pub agent: AgentId,
    /// The resources, with the offer's role as their allocation role.
    pub resources: Resources,
    /// The encoded `v1::Offer`. It takes a tenth of the decoded message's memory, and the operator
    /// API can send it without re-encoding.
    pub encoded: Bytes,
}

/// An update to the view, the copy of the state that serves read requests. Updates carry whole
/// values, so they are idempotent.
#[derive(Debug, Clone, PartialEq)]
pub enum ViewChange {
    /// A framework was added or changed.
    Framework {
        /// Has no `principal` if the owner is [unknown](FrameworkOwner::Unknown).
        info: v1::FrameworkInfo,
        owner: FrameworkOwner,
        offer_constraints: Arc<OfferConstraints>,
        connected: bool,
        active: bool,
        /// True if the framework is known from before the failover and has not resubscribed yet.
        recovered: bool,
        registered_unix_ns: i64,
        /// Time of the latest resubscription, if any.
        reregistered_unix_ns: Option<i64>,
    },
    /// A framework was removed permanently at `unix_ns`; its tasks are completed.
    FrameworkCompleted { id: FrameworkId, unix_ns: i64 },
    /// An agent was added or changed.
    Agent {
        info: v1::AgentInfo,
        version: String,
        /// The agent's release of Mezzo; empty if unknown.
        release: String,
        state: AgentState,
        /// Time at which the agent entered `state`.
        since_unix_ns: i64,
        registered_unix_ns: i64,
        /// Total resources, including dynamic reservations, volumes and the pool of revocable
        /// resources.
        total: Vec<v1::Resource>,
        /// True if an operator stopped offers of the agent.
        deactivated: bool,
        /// State and start time of the drain, if the agent is draining or drained.
        drain: Option<(v1::DrainInfo, i64)>,
        /// `Some` if the agent is suspect or shutting down.
        condition: Option<v1::AgentCondition>,
        /// True if the master's probes do not reach the agent's port.
        port_blocked: bool,
        volume_drivers: Vec<v1::VolumeDriverGrant>,
    },
    /// An agent unregistered, or was unreachable or gone for so long that it was pruned from the
    /// registry.
    AgentRemoved(AgentId),
    /// A task was added, or its details became known. A single status is appended to the task's
    /// history; several statuses replace the history.
    Task(v1::Task),
    /// A known task changed state or received a status.
    TaskDelta(TaskDelta),
    /// A resize began or ended. `resources` are all resources that the task holds now.
    TaskResized {
        framework: FrameworkId,
        task: TaskId,
        resources: Vec<v1::Resource>,
        limits: BTreeMap<String, v1::value::Scalar>,
    },
    /// The task's terminal update was acknowledged; the task is completed.
    TaskCompleted(FrameworkId, TaskId),
    /// An agent reported its completed tasks of a framework, oldest first. They replace the agent's
    /// completed tasks with the same ids. They are ignored unless the view has the framework, with
    /// `user` as its user.
    CompletedTasks { framework: FrameworkId, user: String, agent: AgentId, tasks: Vec<v1::Task> },
    /// A task's framework was removed, but the task keeps running and holds its resources until the
    /// agent has shut it down. If the view already has the task, the view keeps the name and the
    /// user that it has stored.
    OrphanTask(v1::Task),
    /// The master no longer waits for the tasks of a removed framework on this agent.
    OrphanTasksRemoved { framework: FrameworkId, agent: AgentId },
    /// An offer was made.
    Offer(NewOffer),
    /// An offer was removed.
    OfferRemoved(OfferId),
    /// An inverse offer was made, asking a framework to vacate an agent.
    InverseOffer(v1::InverseOffer),
    /// An inverse offer was removed.
    InverseOfferRemoved(v1::OfferId),
    /// An executor was added to an agent.
    Executor { framework: FrameworkId, agent: AgentId, info: v1::ExecutorInfo },
    /// An executor ended, or its agent was removed.
    ExecutorRemoved { framework: FrameworkId, agent: AgentId, executor: ExecutorId },
    /// An operation was added or changed state. Its `uuid` is its key.
    Operation(v1::Operation),
    /// An operation ended and, if the framework requested feedback, was acknowledged.
    OperationRemoved(v1::Uuid),
    /// All weights that are not 1, by role.
    Weights(BTreeMap<String, f64>),
    /// All quotas, by role.
    Quotas(BTreeMap<String, v1::quota::QuotaConfig>),
    /// The complete maintenance schedule, with the frameworks' responses to inverse offers.
    Maintenance { schedule: v1::maintenance::Schedule, status: v1::maintenance::ClusterStatus },
}

impl ViewChange {
    /// Returns the id of the agent that this change adds, updates or removes.
    pub fn agent_id(&self) -> Option<AgentId> {
        match self {
            ViewChange::Agent { info, .. } => info.id.as_ref().map(AgentId::from),
            ViewChange::AgentRemoved(id) => Some(id.clone()),
            _ => None,
        }
    }
}
