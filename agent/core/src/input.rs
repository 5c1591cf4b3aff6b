//! Inputs that the I/O shell passes to the core.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_agent_container::ContainerEvent;
use mezzo_proto::internal::v1::MasterToAgent;
use mezzo_proto::v1;
use mezzo_types::{AgentProblems, ContainerId, Uuid16};

use crate::revocable::CpuSample;

/// Id of a stream to a master; unique within the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkId(pub u64);

/// Id of an event stream to an executor; unique within the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ExecutorStreamId(pub u64);

/// Id of an executor's call; unique within the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

#[derive(Clone, Debug)]
pub enum Input {
    /// A stream to the master opened.
    LinkUp {
        link: LinkId,
    },
    /// The agent or the master closed the stream.
    LinkDown {
        link: LinkId,
    },
    Master {
        link: LinkId,
        message: Box<MasterToAgent>,
    },
    /// An event of a container.
    Container(ContainerEvent),
    /// An executor API call that has passed [`validate_call`](crate::validate_call). For SUBSCRIBE,
    /// `stream` identifies the event stream that the call opens. If executors must authenticate,
    /// `container` is the container named in the caller's token. `upid` is the name and address of
    /// a caller that uses the v0 protocol.
    ExecutorCall {
        request: RequestId,
        stream: Option<ExecutorStreamId>,
        container: Option<ContainerId>,
        upid: Option<String>,
        call: Box<v1::executor::Call>,
    },
    /// An event stream ended, because the executor closed it or read too slowly.
    ExecutorGone {
        stream: ExecutorStreamId,
    },
    /// `MakeVolumes` has succeeded.
    VolumesMade {
        operation: Uuid16,
    },
    /// `MakeVolumes` has failed. `message` explains the failure to the framework.
    VolumesFailed {
        operation: Uuid16,
        message: String,
    },
    /// The result of `SampleCpu`. Containers that cannot be measured are missing.
    CpuSampled(BTreeMap<ContainerId, CpuSample>),
    /// The agent has turned away or delayed connections or calls, or ephemeral ports are scarce, so
    /// executors may have been unable to subscribe. The shell reports an overload before it calls
    /// [`Core::handle_timeout`](crate::Core::handle_timeout).
    PortOverloaded,
    /// Leaves the cluster permanently: the agent unregisters and ends every task.
    Leave,
    /// Leaves the cluster like `Leave`, but ends all tasks first and unregisters afterwards. If the
    /// agent is killed in between, it recovers the remaining tasks at its next start.
    EndTasksAndLeave,
    /// Like `EndTasksAndLeave`, but each task gets its own grace period, up to this maximum.
    DrainAndLeave(Duration),
    /// The machine is about to power off or reboot.
    /// [`Core::shutdown_progress`](crate::Core::shutdown_progress) tells when it may.
    MachineShutdown,
    /// The machine stays up after all. Kills that have begun continue.
    MachineShutdownCancelled,
    /// All current problems of the machine, which the core reports to the master.
    Problems(AgentProblems),
}
