//! Inputs of the master's state machine.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use mezzo_authorization::Acls;
use mezzo_master_allocator::{Policy, Subject};
use mezzo_proto::internal::v1::{AgentToMaster, agent_to_master};
use mezzo_proto::storage::v1::PutState;
use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::Call;
use mezzo_types::{AgentId, FrameworkId, TaskId};

use crate::agents::Suspicion;
use crate::operator::OperatorCommand;
use crate::refusal::Refusal;

/// Identifies a framework's event stream. The master's I/O layer assigns the numbers and never
/// reuses them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u64);

/// Identifies an agent's connection. The master's I/O layer assigns the numbers and never reuses
/// them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// Identifies a request that waits for an [`Answer`](crate::Answer). The master's I/O layer assigns
/// the numbers and never reuses them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// An event for the master to handle.
#[derive(Debug)]
pub enum Input {
    /// A SUBSCRIBE call. The event stream is already open, so errors are sent as ERROR events.
    Subscribe { stream: StreamId, call: Box<Call>, principal: Option<String> },
    /// Any scheduler call other than SUBSCRIBE.
    ///
    /// `stream` is the caller's subscription (HTTP: from `Mesos-Stream-Id`; gRPC: the call's
    /// stream), or `None` if it is missing or unknown. `task_infos` holds the raw bytes of each
    /// TaskInfo in the call, in order, so that unknown fields reach the agent.
    Call { request: RequestId, stream: Option<StreamId>, call: Box<Call>, task_infos: Vec<Bytes> },
    /// The framework closed its event stream, or was disconnected for reading too slowly.
    StreamClosed { stream: StreamId },
    /// A message from an agent. The first message on a connection must be `Register`. `principal`
    /// is the authenticated sender, if any. `peer` is the connection's source address, if it is
    /// known.
    AgentMessage {
        link: LinkId,
        peer: Option<IpAddr>,
        principal: Option<Arc<str>>,
        message: Box<AgentToMaster>,
    },
    /// The agent's connection ended.
    LinkClosed { link: LinkId },
    /// The failure detector began, changed or ended its suspicion of an agent. A registration also
    /// ends a suspicion.
    Suspicion { agent: AgentId, suspicion: Option<Suspicion> },
    /// The failure detector turns traffic away from the tasks of an agent that has been silent
    /// since this time. `None` confirms the agent, as a registration does.
    Unconfirmed { agent: AgentId, since_unix_ns: Option<i64> },
    /// The failure detector found out whether probes reach a connected agent.
    PortChecked { agent: AgentId, blocked: bool },
    /// The master's disk became full, or has space again. While it is full, `shortage` is the error
    /// for requests that would add state.
    DiskSpace { shortage: Option<Refusal> },
    /// New ACLs (`--acls`). Everything is allowed until the first ACLs arrive.
    Acls(Arc<Acls>),
    /// An operator kills a task. Without `framework`, the task id must be unique. The caller,
    /// `principal`, needs permission to tear down the framework.
    KillTask {
        request: RequestId,
        principal: Option<String>,
        framework: Option<FrameworkId>,
        task: TaskId,
        policy: Option<v1::KillPolicy>,
    },
    /// An operator resizes a task. Without `framework`, the task id must be unique. The reply
    /// follows when the agent has answered.
    ResizeTask {
        request: RequestId,
        principal: Option<String>,
        framework: Option<FrameworkId>,
        task: TaskId,
        size: v1::TaskSize,
    },
    /// An operator removes a framework with all its tasks.
    Teardown { request: RequestId, principal: Option<String>, framework: FrameworkId },
    /// An operator declares that an agent will never return, which bans its id.
    MarkAgentGone { request: RequestId, agent: AgentId },
    /// An operator applies an operation, such as RESERVE or CREATE, to unused resources of an
    /// agent. `principal` is the authenticated caller, if any.
    Operate {
        request: RequestId,
        agent: AgentId,
        operation: Box<v1::offer::Operation>,
        principal: Option<String>,
    },
    /// A request from `mezzo explain`: why a framework or role does or does not get offers, or why
    /// an agent is or is not offered.
    Explain { request: RequestId, subject: Subject },
    /// A request for the usage that the allocation policy plugin receives.
    Usage { request: RequestId },
    /// A new policy of that plugin. The policy is not stored, and rescinds no offers.
    Policy { request: RequestId, policy: Box<Policy> },
    /// An operator changes weights, quotas, the maintenance schedule, the state of an agent, or the
    /// set of masters.
    Command { request: RequestId, command: Box<OperatorCommand> },
    /// A change to the state of frameworks. The core only gives it a position in the log.
    PutState(PutState),
}

impl Input {
    /// Returns whether the master may reject this input while its disk is full. Before such an
    /// input, the caller must report any change of the free space with [`Input::DiskSpace`].
    pub fn depends_on_disk_space(&self) -> bool {
        match self {
            Self::Subscribe { .. }
            | Self::Operate { .. }
            | Self::Command { .. }
            | Self::ResizeTask { .. } => true,
            Self::Call { call, .. } => {
                call.accept.as_ref().is_some_and(|accept| !accept.operations.is_empty())
                    || call.update_framework.is_some()
                    || call.commit.is_some()
                    || call.resize.is_some()
            }
            Self::AgentMessage { message, .. } => {
                matches!(message.message, Some(agent_to_master::Message::Register(_)))
            }
            Self::StreamClosed { .. }
            | Self::LinkClosed { .. }
            | Self::Suspicion { .. }
            | Self::Unconfirmed { .. }
            | Self::PortChecked { .. }
            | Self::DiskSpace { .. }
            | Self::Acls(_)
            | Self::PutState(_)
            | Self::KillTask { .. }
            | Self::Teardown { .. }
            | Self::MarkAgentGone { .. }
            | Self::Usage { .. }
            | Self::Policy { .. }
            | Self::Explain { .. } => false,
        }
    }
}
