//! The events that the invariant checkers observe, reported as they happen.

use mezzo_agent_container::ContainerSpec;
use mezzo_agent_core::Change;
use mezzo_master_core::{Registry, ViewChange};
use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::storage::v1::Command;
use mezzo_proto::v1::offer::Operation;
use mezzo_proto::v1::scheduler::{Call, Event};
use mezzo_types::{ContainerId, FrameworkId, Resource, Resources};

use crate::store::Records;

/// Framework id and task id, as they appear in messages.
pub type TaskKey = (String, String);

/// Returns the key of the task that a container runs. For a pod, the key has the pod's id.
pub(crate) fn key_of(spec: &ContainerSpec) -> TaskKey {
    let id = spec.task().map_or(spec.executor_id.as_str(), |task| &task.task_id.value);
    (spec.framework_id.to_string(), id.to_owned())
}

/// Returns the operations of an ACCEPT or a COMMIT.
pub(crate) fn operations_of(call: &Call) -> impl Iterator<Item = &Operation> {
    let accepted = call.accept.iter().flat_map(|accept| &accept.operations);
    let agents = call.commit.iter().flat_map(|commit| &commit.agents);
    accepted.chain(agents.flat_map(|agent| &agent.operations))
}

/// An event that the invariant checkers observe. The `agent`, `framework` and `master` fields are
/// indices that the simulation assigns. Each start of a master gets a new index.
#[derive(Debug)]
pub enum Fact<'a> {
    /// An event is about to be handled. `queued_events` more events are in the queue.
    Step { now_ns: u64, queued_events: usize },
    /// A fault begins, whose effects may last for a while.
    Fault,
    /// A master became leader and recovered from the log.
    BecameLeader { master: usize, term: u64, registry: &'a Registry },
    /// A master updated its view, which is the copy of its state from which it answers read-only
    /// API requests.
    View { master: usize, change: &'a ViewChange },
    /// A command is durable and has been applied to `registry`.
    Committed { command: &'a Command, registry: &'a Registry },
    /// A master sends a message to an agent. `registry` is the durable state at that time.
    SentToAgent { agent: usize, term: u64, message: &'a ToAgent, registry: &'a Registry },
    /// A master sends an event to a framework. `deposed` is true if the master has lost leadership
    /// but has not noticed yet.
    SentToFramework { framework: usize, deposed: bool, event: &'a Event, registry: &'a Registry },
    /// Number of messages that a master holds back until the log commits.
    OutboxSize { count: usize },
    /// An agent wrote a change to its store.
    Recorded { agent: usize, change: &'a Change },
    /// An agent sends a message. `written` holds the records that survive a crash of the process.
    SentToMaster { agent: usize, message: &'a ToMaster, written: &'a Records },
    /// An agent's state machine receives a message from a master.
    AgentReceives { agent: usize, message: &'a ToAgent },
    /// An agent accepts the master of this term as leader.
    Registered { agent: usize, term: u64 },
    /// An agent launches a container.
    LaunchesContainer {
        agent: usize,
        spec: &'a ContainerSpec,
        written: &'a Records,
        flushed: &'a Records,
    },
    /// An agent signals or destroys a container. `is_running` is true if its command is running.
    StopsContainer { agent: usize, container: &'a ContainerId, key: &'a TaskKey, is_running: bool },
    /// An agent was told to leave the cluster, or has left and will restart with a new identity.
    AgentLeaves { agent: usize },
    /// An agent has finished leaving the cluster. Its host has no containers.
    AgentLeft { agent: usize },
    /// A container's command started.
    CommandStarted {
        agent: usize,
        container: &'a ContainerId,
        key: &'a TaskKey,
        resources: &'a Resources,
    },
    /// A container started or grew. `running` is the sum over all running containers of the host.
    HostLoad { agent: usize, total: &'a [mezzo_proto::v1::Resource], running: &'a Resources },
    /// A running container has these resources now.
    ContainerResized { agent: usize, container: &'a ContainerId, resources: &'a Resources },
    /// A container's command ended.
    CommandEnded { agent: usize, container: &'a ContainerId, success: bool },
    /// A container exceeded its memory limit.
    MemoryLimitExceeded { agent: usize, container: &'a ContainerId },
    /// The host rebooted, which ended all its processes.
    Rebooted { agent: usize },
    /// A framework reads an event.
    FrameworkReceives {
        framework: usize,
        follows_protocol: bool,
        id: Option<&'a FrameworkId>,
        event: &'a Event,
    },
    /// A framework makes a call.
    FrameworkCalls { framework: usize, id: Option<&'a FrameworkId>, call: &'a Call },
    /// A volume's directory and data are removed. `flushed` holds the records that survive power
    /// loss.
    RemovesVolume { agent: usize, volume: &'a Resource, flushed: &'a Records },
    /// A task writes to a volume. `write_count` is the volume's count of writes, including this
    /// write, or `None` if the volume's directory does not exist.
    WritesVolume { agent: usize, volume: &'a Resource, write_count: Option<u64> },
    /// An operator asks to kill a task.
    OperatorKills { key: TaskKey },
}
