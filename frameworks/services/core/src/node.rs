//! One member of a service, which outlives its tasks and even its volume.

use mezzo_toolkit::{AgentProfile, Backoff, Condition, Rejections};
use mezzo_types::{AgentId, Ranges};
use serde::{Deserialize, Serialize};

use crate::api::NodeState;
use crate::ids::VolumeId;
use crate::pod::{Pod, Readiness, Task};
use crate::ports::Ports;
use crate::release::{AppliedRelease, Layout};
use crate::{Operation, Values};

/// Number of failed starts after which a server is unlikely to start without help.
const CRASH_LOOP_FAILURES: u32 = 3;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Node {
    pub name: String,
    pub kind: String,
    pub index: u32,
    /// Parameters that differ from those of the service.
    pub settings: Values,
    /// Hash of those settings of the newest release whose change needs a restart.
    pub fingerprint: u64,
    #[serde(default)]
    pub applied: AppliedRelease,
    /// The layout in the newest release.
    #[serde(default)]
    pub layout: Layout,
    /// The size of the volume when it was last offered.
    #[serde(default)]
    pub volume_mb: Option<f64>,
    /// True if the reservation may be larger than the node needs.
    #[serde(default)]
    pub may_have_surplus: bool,
    /// The release whose additional resources are reserved.
    #[serde(skip)]
    pub room: Option<u64>,
    pub ports: Ports,
    /// The unreserved ports in the latest offer of the node's agent, while the node is blank.
    #[serde(skip)]
    pub free_ports: Ranges,
    pub mode: Mode,
    pub goal: Goal,
    pub volume: Option<Volume>,
    /// The empty volume that a replacement has reserved. The node keeps `volume` until it has
    /// stopped.
    #[serde(default)]
    pub replacement: Option<Volume>,
    /// The volume before the latest replacement.
    pub previous: Option<Volume>,
    /// Replaced volumes, which are kept until the node has caught up.
    pub retired: Vec<Volume>,
    pub pod: Option<Pod>,
    /// The plan whose step has passed its gate and acts on the node.
    pub claim: Option<Claim>,
    /// True if the node's removal was requested.
    pub is_leaving: bool,
    pub outputs: Values,
    /// The progress of a download.
    #[serde(skip)]
    pub download: String,
    /// The cause of the latest failure.
    #[serde(skip)]
    pub message: String,
    #[serde(skip)]
    pub backoff: Backoff,
    #[serde(skip)]
    pub rejections: Rejections,
    #[serde(skip)]
    pub starts: Starts,
    /// The plan that has last launched a task on the node.
    #[serde(skip)]
    pub latest_plan: Option<u64>,
    /// The condition of the volume's agent.
    #[serde(skip)]
    pub condition: Condition,
    /// The time at which the node's tasks are killed, while its machine shuts down.
    #[serde(skip)]
    pub shutdown_at_ns: Option<u64>,
}

/// The attempts to start a server since it was last ready.
#[derive(Clone, Debug, Default)]
pub(crate) struct Starts {
    pub failures: u32,
    /// Number of attempts to enlarge the volume.
    pub growths: u32,
    /// The id of the task that failed last.
    pub failed_task: Option<String>,
    /// The time at which a step stops waiting for the running server.
    pub deadline_ns: Option<u64>,
}

/// The way in which a server must find its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Mode {
    Bootstrap,
    #[default]
    Join,
    Replace,
    Restart,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Goal {
    /// The server stays down until a plan starts it.
    #[default]
    Held,
    Running,
    /// The server stays down until the user starts it.
    Stopped,
    /// The server stays down until its volume is offered again.
    Maintenance,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub plan: u64,
    pub operation: Operation,
    /// True while hooks prepare a stop, which may make the server exit by itself.
    pub expects_exit: bool,
    /// True if no node was unreachable when the gate passed, so that an unreachable node voids its
    /// result.
    #[serde(default)]
    pub needs_all_reachable: bool,
}

/// A reservation with its persistent volume.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Volume {
    pub id: VolumeId,
    pub agent: AgentProfile,
    pub stage: Stage,
    /// True if the agent is gone, or has not created the volume.
    pub is_lost: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    Requested,
    Created,
    /// The hook `init` has succeeded, so the volume may hold data.
    Initialized,
}

impl Volume {
    pub fn address(&self) -> String {
        self.agent.ip.map_or_else(|| self.agent.hostname.clone(), |ip| ip.to_string())
    }
}

impl Node {
    pub fn new(kind: &str, index: u32, mode: Mode, settings: Values) -> Node {
        Node {
            name: format!("{kind}-{index}"),
            kind: kind.to_owned(),
            index,
            mode,
            settings,
            ..Node::default()
        }
    }

    pub fn has_volume(&self, id: VolumeId) -> bool {
        self.volume.iter().chain(&self.replacement).any(|volume| volume.id == id)
    }

    /// Returns whether the node has the port `number`, or gets it with the newest release.
    pub fn has_or_awaits_port(&self, number: u16) -> bool {
        self.ports.values().chain(self.layout.fixed_ports.values()).any(|port| *port == number)
    }

    /// Returns whether the node has data that it must not give up yet.
    pub fn lacks_replacement(&self) -> bool {
        let is_reserved =
            self.replacement.as_ref().is_some_and(|volume| volume.stage != Stage::Requested);
        self.is_initialized() && !self.is_lost() && !is_reserved
    }

    pub fn created_volume(&self) -> Option<&Volume> {
        self.volume.as_ref().filter(|volume| volume.stage != Stage::Requested)
    }

    /// Returns the volume that gives the node its address. A node stays visible to its peers during
    /// a replacement.
    pub fn location(&self) -> Option<&Volume> {
        self.created_volume().or(self.previous.as_ref())
    }

    /// Returns the size of the volume in the node's pod.
    pub fn mounted_volume_mb(&self) -> Option<f64> {
        self.volume.as_ref()?.id.size_mb(&self.pod.as_ref()?.executor.resources)
    }

    pub fn agent(&self) -> Option<&AgentId> {
        Some(&self.volume.as_ref()?.agent.id)
    }

    pub fn is_initialized(&self) -> bool {
        self.volume.as_ref().is_some_and(|volume| volume.stage == Stage::Initialized)
    }

    /// Returns whether the node has never run a server, so that it has no data and its peers have
    /// never seen it.
    pub fn is_blank(&self) -> bool {
        !self.is_initialized() && self.mode != Mode::Replace
    }

    pub fn is_lost(&self) -> bool {
        self.volume.as_ref().is_some_and(|volume| volume.is_lost)
    }

    pub fn tasks(&self) -> impl Iterator<Item = (&String, &Task)> {
        self.pod.iter().flat_map(|pod| &pod.tasks)
    }

    pub fn server(&self) -> Option<(&String, &Task)> {
        self.pod.as_ref()?.server()
    }

    pub fn is_unreachable(&self) -> bool {
        self.tasks().any(|(_, task)| task.is_unreachable)
    }

    /// Returns whether the node's agent has stopped answering, but is not unreachable yet.
    pub fn is_suspect(&self) -> bool {
        self.condition.suspicion.is_some()
    }

    /// Returns whether the server's state is current, and not just remembered from before a
    /// failover.
    pub fn is_confirmed(&self) -> bool {
        self.server().is_none_or(|(_, task)| task.is_confirmed)
    }

    /// Returns `None` unless the server runs.
    pub fn readiness(&self) -> Option<Readiness> {
        let is_running = self.goal == Goal::Running && self.server()?.1.is_running();
        is_running.then_some(self.pod.as_ref()?.readiness)
    }

    pub fn is_running(&self) -> bool {
        self.readiness().is_some()
    }

    /// Returns whether the cluster may depend on the server, so that a stop needs a gate.
    pub fn is_serving(&self) -> bool {
        self.readiness() > Some(Readiness::Starting)
    }

    pub fn is_ready(&self) -> bool {
        self.readiness() >= Some(Readiness::Ready)
    }

    pub fn claims_to_lead(&self) -> bool {
        self.readiness() > Some(Readiness::Ready)
    }

    /// Returns whether the node claims to lead, and no peer has superseded that claim.
    pub fn is_leader(&self) -> bool {
        self.claims_to_lead() && self.pod.as_ref().is_some_and(|pod| pod.has_leader_name)
    }

    pub fn needs_recovery(&self) -> bool {
        self.is_running() && self.pod.as_ref().is_some_and(|pod| pod.needs_recovery)
    }

    pub fn is_outdated(&self) -> bool {
        let is_moved = |(name, port)| self.ports.get(name).is_some_and(|old| old != port);
        let grows = self
            .volume_mb
            .is_some_and(|size_mb| self.layout.volume_mb > size_mb.max(self.applied.volume_mb));
        self.applied.fingerprint != self.fingerprint
            || grows
            || self.layout.fixed_ports.iter().any(is_moved)
    }

    /// Returns whether the server runs on a volume that is smaller than its release asks for.
    pub fn has_failed_to_grow(&self) -> bool {
        self.is_running() && self.volume_mb.is_some_and(|size_mb| size_mb < self.applied.volume_mb)
    }

    /// Returns whether the node should run, but has never been ready with its release.
    pub fn is_on_trial(&self) -> bool {
        self.goal == Goal::Running && !self.applied.has_worked
    }

    pub fn is_crash_looping(&self) -> bool {
        self.starts.failures >= CRASH_LOOP_FAILURES
    }

    /// Returns whether the node is to be removed, and has never been ready.
    pub fn is_abandoned(&self) -> bool {
        self.is_leaving && matches!(self.mode, Mode::Bootstrap | Mode::Join)
    }

    /// Makes the node start with the newest release, which has the given number. Ends a server that
    /// it affects.
    pub fn apply(&mut self, number: u64) {
        if self.is_outdated() {
            self.applied.has_worked = false;
            self.forget_failures();
            if let Some(pod) = self.pod.as_mut().filter(|pod| pod.server().is_some()) {
                pod.is_broken = true;
            }
        }

        self.applied.number = number;
        self.applied.fingerprint = self.fingerprint;
        self.applied.volume_mb = self.layout.volume_mb;
        for (name, port) in &mut self.ports {
            *port = self.layout.fixed_ports.get(name).copied().unwrap_or(*port);
        }
    }

    pub fn forget_failures(&mut self) {
        self.backoff.reset();
        self.starts = Starts::default();
    }

    /// Returns the operation that acts on the node or keeps it stopped.
    pub fn operation(&self) -> Option<Operation> {
        self.claim.map(|claim| claim.operation).or(match self.goal {
            Goal::Stopped => Some(Operation::Stop),
            Goal::Maintenance => Some(Operation::Drain),
            Goal::Held | Goal::Running => None,
        })
    }

    /// Gives up the volume for a replacement, but keeps its data.
    pub fn retire_volume(&mut self) {
        if !self.is_blank() && self.mode != Mode::Replace {
            self.mode = Mode::Replace;
            self.previous = self.volume.clone();
        }
        self.retired.extend(self.volume.take());
        self.volume = self.replacement.take();
        self.room = None;
    }

    /// Describes the slow cleanup of a task that has stopped.
    pub fn cleanup_warning(&self) -> Option<String> {
        self.tasks().find_map(|(_, task)| Some(task.cleanup.as_ref()?.message.clone()))
    }

    pub fn state(&self) -> NodeState {
        match self.goal {
            _ if self.is_lost() => NodeState::Lost,
            _ if self.is_unreachable() => NodeState::Unreachable,
            _ if self.is_suspect() && self.pod.is_some() => NodeState::Unknown,
            Goal::Running if self.condition.shutting_down && self.pod.is_some() => {
                NodeState::Stopping
            }
            Goal::Running if self.condition.shutting_down => NodeState::Maintenance,
            Goal::Running if self.is_ready() => NodeState::Ready,
            Goal::Running if self.is_serving() => NodeState::Unready,
            Goal::Running if self.server().is_some_and(|(_, task)| task.cleanup.is_some()) => {
                NodeState::Stopping
            }
            Goal::Running => NodeState::Starting,
            _ if self.server().is_some() => NodeState::Stopping,
            Goal::Held => NodeState::Pending,
            Goal::Stopped => NodeState::Stopped,
            Goal::Maintenance => NodeState::Maintenance,
        }
    }
}
