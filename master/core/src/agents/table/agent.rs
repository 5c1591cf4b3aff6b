//! The master's record of an agent.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use mezzo_limits::TokenBucket;
use mezzo_master_allocator::AgentOptions;
use mezzo_proto::v1;
use mezzo_types::{
    AgentId, Attributes, Conversion, FrameworkId, Position, Principal, Resources, TaskId,
};

use super::Ticket;
use crate::agents::clones::Clones;
use crate::agents::volume_drivers::VolumeDrivers;
use crate::input::LinkId;
use crate::offers::OfferIds;
use crate::operations::OperationsOfAgent;
use crate::refusal::Refusal;
use crate::size;
use crate::tasks::{Executor, ExecutorKey, LaunchPosition};

/// An admitted agent. Only [`Agents`](super::Agents) sets the state fields, because it indexes
/// them. Other parts of the master use the methods in `accessors` and `transitions`.
#[derive(Debug)]
pub(crate) struct Agent {
    pub(in crate::agents) id: AgentId,
    /// The `AgentInfo` that the agent reported. For an unreachable agent it has only the names,
    /// port and id.
    pub(in crate::agents) info: v1::AgentInfo,
    /// Number of bytes that this record counts against the memory budget of the agent's principal.
    pub(super) bytes: usize,
    pub(in crate::agents) version: String,
    pub(in crate::agents) release: String,
    pub(in crate::agents) boot_id: String,
    /// Total resources, assuming that all pending operations succeed.
    pub(in crate::agents) total: Resources,
    /// Total resources, counting only the operations that the agent has confirmed.
    pub(in crate::agents) confirmed_total: Resources,
    /// Resources that tasks and executors held beyond the total when the agent registered, because
    /// its machine shrank.
    pub(in crate::agents) excess: Resources,
    /// Revocable resources that the agent lends, including the borrowed part.
    pub(in crate::agents) pool: Resources,
    pub(in crate::agents) supports_preemption: bool,
    /// True if an operation, such as RESERVE, failed on the agent. The master may already have
    /// launched tasks that use the operation's result. Such tasks hold resources that do not exist,
    /// and the agent rejects them.
    pub(in crate::agents) has_failed_operation: bool,
    pub(in crate::agents) operations: OperationsOfAgent,
    /// Connection of the agent, if there is one.
    pub(super) link: Option<LinkId>,
    /// Log position that must be committed before the master sends messages to the agent or offers
    /// its resources.
    pub(in crate::agents) admitted_position: Position,
    pub(in crate::agents) registered_unix_ns: i64,
    /// Sequence number of the last launch or operation that was sent to the agent.
    pub(in crate::agents) last_launch: LaunchPosition,
    pub(in crate::agents) ping_due_ns: u64,
    /// True if any message arrived since the last ping was sent.
    pub(in crate::agents) received_since_ping: bool,
    /// Number of consecutive ping intervals without any message from the agent.
    pub(in crate::agents) silent_intervals: u32,
    /// The agent's position in the queue of agents to be marked unreachable, if it is queued.
    pub(super) removal: Option<Ticket>,
    /// Monotonic time at which a disconnected agent is marked unreachable.
    pub(in crate::agents) reregister_due_ns: Option<u64>,
    /// Time at which the agent last connected or disconnected.
    pub(super) since_unix_ns: i64,
    /// Time since which the agent is unreachable.
    pub(super) unreachable_since_unix_ns: Option<i64>,
    /// Time at which the agent disconnected. When a principal's memory budget is used up, the
    /// master drops the records of its longest-disconnected agents. `None` means that this agent's
    /// record is not a candidate for dropping.
    pub(super) droppable_since_unix_ns: Option<i64>,
    pub(super) tasks: BTreeSet<(FrameworkId, TaskId)>,
    /// Executors that have not ended. They hold their own resources, in addition to the resources
    /// of their tasks.
    pub(in crate::agents) executors: BTreeMap<ExecutorKey, Executor>,
    /// Resources that the tasks and executors of removed frameworks hold until the agent reports
    /// that they have ended.
    pub(in crate::agents) ending_resources: BTreeMap<FrameworkId, Resources>,
    /// True if the agent reports when the tasks of a removed framework have ended.
    pub(in crate::agents) reports_ended_frameworks: bool,
    pub(in crate::agents) volume_drivers: VolumeDrivers,
    /// Limits how often the agent reports its problems.
    pub(in crate::agents) problem_reports: TokenBucket,
    /// True if the agent joined under an earlier leader and has not listed its completed tasks yet.
    pub(in crate::agents) owes_completed_tasks: bool,
    pub(in crate::agents) offers: OfferIds,
    /// Address that the agent reports. Together with the hostname it identifies the machine in the
    /// maintenance schedule. Empty until the agent has registered.
    pub(in crate::agents) ip: String,
    /// Source address of the agent's last connection.
    pub(in crate::agents) peer: Option<IpAddr>,
    /// True if the master's probes do not reach the agent's port.
    pub(in crate::agents) port_blocked: bool,
    /// The new agent that seems to run on this agent's host after a reboot. Any later message from
    /// this agent disproves the reboot.
    pub(in crate::agents) successor: Option<AgentId>,
    pub(in crate::agents) clones: Clones,
    /// True if an operator deactivated the agent, so that its resources are not offered.
    pub(in crate::agents) deactivated: bool,
    /// Principal that registered the agent, if it is known. No other principal can register under
    /// this id.
    pub(super) principal: Option<Principal>,
    /// Drain state and start time of the drain, in nanoseconds since the epoch.
    pub(in crate::agents) drain: Option<(v1::DrainInfo, i64)>,
}

impl Agent {
    /// Creates the record of an agent without tasks. `total` is the agent's resources, including
    /// dynamic reservations and volumes. `total_resources` is the same in protobuf form, or empty
    /// if it equals the resources in `info`; it is used only to compute the record's size.
    pub(crate) fn new(
        id: AgentId,
        info: v1::AgentInfo,
        total: Resources,
        total_resources: &[v1::Resource],
        principal: Option<Principal>,
    ) -> Self {
        Self {
            id,
            bytes: size::of_agent(&info, total_resources),
            info,
            version: String::new(),
            release: String::new(),
            boot_id: String::new(),
            confirmed_total: total.clone(),
            total,
            excess: Resources::default(),
            pool: Resources::default(),
            supports_preemption: false,
            has_failed_operation: false,
            operations: OperationsOfAgent::default(),
            link: None,
            admitted_position: Position(0),
            registered_unix_ns: 0,
            last_launch: LaunchPosition::default(),
            ping_due_ns: 0,
            received_since_ping: false,
            silent_intervals: 0,
            removal: None,
            reregister_due_ns: None,
            since_unix_ns: 0,
            unreachable_since_unix_ns: None,
            droppable_since_unix_ns: None,
            tasks: BTreeSet::new(),
            executors: BTreeMap::new(),
            ending_resources: BTreeMap::new(),
            reports_ended_frameworks: false,
            volume_drivers: VolumeDrivers::default(),
            problem_reports: TokenBucket::default(),
            owes_completed_tasks: false,
            offers: OfferIds::default(),
            ip: String::new(),
            peer: None,
            port_blocked: false,
            successor: None,
            clones: Clones::default(),
            deactivated: false,
            principal,
            drain: None,
        }
    }

    /// Takes over the tasks, executors, operations and drain state from the agent's record before
    /// it reregistered.
    pub(crate) fn inherit_from(&mut self, previous: Self) {
        self.tasks = previous.tasks;
        self.operations = previous.operations;
        self.executors = previous.executors;
        self.last_launch = previous.last_launch;
        self.deactivated = previous.deactivated;
        self.drain = previous.drain;
        self.port_blocked = previous.port_blocked;
        self.clones = previous.clones.inherited();
        self.owes_completed_tasks = previous.owes_completed_tasks;
    }

    /// Moves the tasks from `before`, the agent's previous record, into this record. A follower
    /// master needs this when a log entry replaces the agent's record.
    pub(crate) fn keep_tasks(&mut self, before: Self) {
        self.tasks = before.tasks;
    }

    /// Returns the connection, if the agent is connected.
    pub(crate) fn link(&self) -> Option<LinkId> {
        self.link
    }

    /// Returns the agent's address, if the address identifies a host. A loopback address does not:
    /// every host has it.
    pub(super) fn address(&self) -> Option<SocketAddr> {
        let ip = self.ip.parse().ok().filter(|ip: &IpAddr| !ip.is_loopback())?;
        Some(SocketAddr::new(ip, self.info.port?.try_into().ok()?))
    }

    pub(crate) fn is_unreachable(&self) -> bool {
        self.unreachable_since_unix_ns.is_some()
    }

    pub(crate) fn unreachable_since_unix_ns(&self) -> Option<i64> {
        self.unreachable_since_unix_ns
    }

    /// Returns whether the agent is in the rate-limited queue of agents to be marked unreachable.
    pub(crate) fn awaits_removal(&self) -> bool {
        self.removal.is_some()
    }

    /// Returns the tasks that are placed on the agent.
    pub(crate) fn tasks(&self) -> &BTreeSet<(FrameworkId, TaskId)> {
        &self.tasks
    }

    /// Returns the principal that registered the agent, if it is known.
    pub(crate) fn principal(&self) -> Option<&Principal> {
        self.principal.as_ref()
    }

    /// Returns whether the agent's record can be dropped safely: the agent has no tasks, executors
    /// or operations and is not deactivated.
    pub(crate) fn may_be_forgotten(&self) -> bool {
        self.tasks.is_empty()
            && self.executors.is_empty()
            && self.operations.is_empty()
            && !self.deactivated
    }

    /// Returns the agent's properties for the allocator. If the agent or the master has no fault
    /// domain, both count as being in the same region.
    pub(crate) fn allocator_options(&self, master_domain: Option<&v1::DomainInfo>) -> AgentOptions {
        let fault_domain = |domain: &v1::DomainInfo| domain.fault_domain.clone();
        let agent_domain = self.info.domain.as_ref().and_then(fault_domain);
        let master_fault_domain = master_domain.and_then(fault_domain);
        AgentOptions {
            hostname: self.info.hostname.as_str().into(),
            remote_region: agent_domain.as_ref().zip(master_fault_domain).is_some_and(
                |(agent_domain, master_domain)| agent_domain.region != master_domain.region,
            ),
            region: agent_domain.as_ref().map(|domain| domain.region.name.as_str().into()),
            zone: agent_domain.as_ref().map(|domain| domain.zone.name.as_str().into()),
            attributes: Attributes::from_proto(&self.info.attributes).unwrap_or_default(),
        }
    }

    /// Returns the total resources that the agent would have after `steps`, the steps of an
    /// operation such as RESERVE. Fails if the agent lacks the resources that the steps consume, or
    /// if its record would become too large.
    pub(crate) fn total_after(&self, steps: &[Conversion]) -> Result<Resources, Refusal> {
        let total = self.total.convert(steps).map_err(Refusal::conflict)?;
        // These limits depend on the agent's other reservations, not only on the size of the
        // request.
        size::check_converted_resources(&self.total, &total).map_err(Refusal::conflict)?;
        Ok(total)
    }

    /// Drops the details of an unreachable agent, which sends them again when it returns.
    pub(super) fn drop_details(&mut self) {
        self.info = identifying_info(&self.info);
        self.version = String::new();
        self.release = String::new();
        self.total = Resources::default();
        self.confirmed_total = Resources::default();
        self.excess = Resources::default();
        self.pool = Resources::default();
        self.bytes = size::of_agent(&self.info, &[]);
    }

    /// Returns the agent's total resources after the operations that it has confirmed, such as
    /// reservations. Returns an empty list if that total equals the resources in its `AgentInfo`.
    pub(crate) fn changed_total(&self) -> Vec<v1::Resource> {
        let configured = Resources::from_proto(&self.info.resources).unwrap_or_default();
        if self.confirmed_total == configured {
            Vec::new()
        } else {
            self.confirmed_total.to_proto()
        }
    }
}

/// Returns the part of `AgentInfo` that is kept for an unreachable or gone agent.
pub(crate) fn identifying_info(info: &v1::AgentInfo) -> v1::AgentInfo {
    v1::AgentInfo {
        hostname: info.hostname.clone(),
        machine_name: info.machine_name.clone(),
        port: info.port,
        id: info.id.clone(),
        ..v1::AgentInfo::default()
    }
}
