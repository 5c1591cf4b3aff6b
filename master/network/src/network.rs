//! [`Network`], which keeps the tables up to date and answers from them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::Ipv4Net;
use mezzo_master_core::ViewChange;
use mezzo_master_state::{Records, State, keys};
use mezzo_proto::internal::v1::{
    Instance, LookupRequest, Membership, Peer, StableAddress, WatchRequest,
};
use mezzo_proto::storage::v1::StateRecord;
use mezzo_proto::storage::v1::command::Command;
use mezzo_proto::v1::TaskState::TaskFinished;
use mezzo_proto::v1::master::{
    GetNetworkRequest, GetNetworkResponse, NetworkMachine, NetworkSettings, UpdateNetworkRequest,
};
use mezzo_types::{AgentId, REPORTED_SUBNETS};

use crate::cluster::TaskKey;
use crate::error::SubnetProblem;
use crate::host_ports::HostPorts;
use crate::members::Members;
use crate::paths::{Paths, Witness};
use crate::tables::Tables;
use crate::{Cluster, NetworkError, Settings, Watcher, backends, subnets};

/// Maximum number of names that wait for an address in one response.
const WAITING_NAMES_MAX: usize = 100;
/// Maximum number of broken paths in one response.
const BROKEN_PATHS_MAX: usize = 1000;

/// A change that agents may see once all earlier records are committed. `None` removes the entry.
#[derive(Debug, Clone, PartialEq)]
pub enum NetworkChange {
    /// `None` ends the agent's stream.
    Membership(AgentId, Option<Membership>),
    Peer(Ipv4Net, Option<Peer>),
    Address(u32, Option<StableAddress>),
    RoleAddress {
        /// A role, the [key](mezzo_types::segment_keys) of a segment, or [`REPORTED_SUBNETS`].
        /// Under the key of a role and a host, `address` is a host port.
        role: String,
        address: u32,
        exists: bool,
    },
}

/// The cluster network on a follower, and then during its term as the leader. The default is a
/// network that is off.
#[derive(Debug, Default)]
pub struct Network {
    /// `None` while the network is off.
    tables: Option<Tables>,
    members: Members,
    paths: Paths,
    /// Empty unless the masters were restored.
    host_ports: HostPorts,
    stale_agents: BTreeSet<AgentId>,
    /// The changes from stored records, until the next refresh returns them.
    changes: Vec<NetworkChange>,
}

impl Network {
    /// Indexes the records of a follower. The next refresh returns all entries.
    pub fn new(state: &mut State) -> Self {
        let mut network = Self::default();
        network.load_stored(state.records_mut());
        network
    }

    /// Applies a committed record to a follower's `state` and to the indexes.
    pub fn apply(&mut self, state: &mut State, record: &StateRecord) {
        let old = state.apply(record).and_then(|old| old.value);
        if record.key == keys::NETWORK {
            self.load_stored(state.records_mut());
        } else if let Some(tables) = &mut self.tables {
            self.stale_agents.extend(tables.follow(old, record, &mut self.changes));
        }
    }

    /// Follows the tasks in a committed command. A follower's core reports no changes of tasks.
    pub fn observe_command(&mut self, command: &Command) {
        let Some(tables) = &mut self.tables else { return };
        let mut observe = |framework: &str, task: &str| {
            tables.observe_task((framework.into(), task.into()), None);
        };

        match command {
            Command::PlaceTasks(place) => {
                for placement in &place.placements {
                    observe(&placement.framework_id, &placement.task_id);
                }
            }
            Command::ForgetTasks(forget) => {
                for task in &forget.tasks {
                    observe(&task.framework_id, &task.task_id);
                }
            }
            _ => {}
        }
    }

    /// Takes over the work that the previous leader has left. If the cluster has no network yet,
    /// stores the `initial` settings. Call [`State::lead`] first.
    pub fn lead(&mut self, state: &mut State, initial: Option<Settings>) {
        let records = state.records_mut();
        if let Some(tables) = &mut self.tables {
            self.stale_agents.extend(tables.lead(records));
        } else if let Some(initial) = initial {
            records.maintain(initial.to_record());
            self.load(records, initial);
        }
    }

    /// Follows the core's agents, frameworks and tasks.
    pub fn observe(&mut self, change: &ViewChange) {
        self.host_ports.observe(change);
        if let Some(agent) = change.agent_id() {
            if self.tables.is_some() || self.members.get(&agent).is_some() {
                self.stale_agents.insert(agent);
            }
        } else if let Some(tables) = &mut self.tables {
            tables.observe(change);
        }
    }

    /// Takes an agent's description of its machine. The next refresh returns the agent's
    /// membership.
    ///
    /// # Errors
    /// The caller is not that agent, or the request exceeds a limit.
    pub fn report(
        &mut self,
        cluster: &dyn Cluster,
        watcher: &Watcher,
        request: &WatchRequest,
    ) -> Result<(), NetworkError> {
        self.members.report(cluster, watcher, request)?;
        self.stale_agents.insert(watcher.agent.clone());
        Ok(())
    }

    /// Enables the network or changes its settings.
    ///
    /// # Errors
    /// A setting is invalid, overlaps an agent's routes, or cannot change now.
    pub fn update(
        &mut self,
        state: &mut State,
        cluster: &dyn Cluster,
        request: &UpdateNetworkRequest,
    ) -> Result<NetworkSettings, NetworkError> {
        let old = self.tables.as_ref().map(|tables| &tables.settings);
        let new = Settings::updated(old, request)?;
        let response = new.to_proto();
        if old == Some(&new) {
            return Ok(response);
        }

        if new.range() != old.and_then(Settings::range) {
            let tasks = self.tables.as_ref().map_or(0, |tables| tables.endpoints.address_count());
            if tasks > 0 {
                return Err(NetworkError::InUse { tasks });
            }
        }
        if !request.force {
            self.members.check_routes(cluster, old, &new)?;
        }

        let records = state.records_mut();
        records.commit_setting(new.to_record())?;
        self.load(records, new);
        Ok(response)
    }

    fn load_stored(&mut self, records: &mut Records) {
        if let Some(settings) = Settings::stored(records) {
            self.load(records, settings);
        }
    }

    fn load(&mut self, records: &mut Records, settings: Settings) {
        let mut tables = Tables::load(records, settings, &mut self.changes);
        if records.is_leader() {
            tables.lead(records);
        }

        self.stale_agents.extend(self.members.agents().cloned());
        self.stale_agents.extend(tables.subnets.agents().cloned());
        self.tables = Some(tables);
    }

    /// Updates everything that is stale, and returns the changes. Agents may see them once the
    /// resulting effects of `state` are committed.
    pub fn refresh(&mut self, state: &mut State, cluster: &dyn Cluster) -> Vec<NetworkChange> {
        let (records, zones) = state.records_and_zones();
        let changed_names = records.take_changed_names();
        let mut changes = std::mem::take(&mut self.changes);
        let restored_revision = records.restored_revision();
        let mut reported = Vec::new();

        while let Some(agent) = self.stale_agents.pop_first() {
            if self.members.remove_disconnected(cluster, &agent) {
                changes.push(NetworkChange::Membership(agent.clone(), None));
            }

            let member = self.members.get(&agent);
            if let Some(tables) = &mut self.tables {
                let affected =
                    tables.subnets.refresh(records, cluster, &agent, member, &mut changes);
                self.stale_agents.extend(affected);
                tables.endpoints.mark_agent(&agent);
                if restored_revision > 0 && member.is_some() {
                    reported.extend(tables.subnets.of(&agent).map(|subnet| subnet.network()));
                }
            }

            match cluster.agent(&agent) {
                Some(identity) if restored_revision > 0 && member.is_some() => {
                    self.host_ports.add_agent(cluster, &agent, &mut changes);
                    if let Some(IpAddr::V4(host)) = identity.address {
                        reported.push(host);
                    }
                }
                Some(_) => {}
                None => self.host_ports.remove_agent(&agent),
            }

            let witness = self.witness(cluster, &agent);
            self.paths.set(&agent, witness);

            if member.is_some() {
                let membership = Membership { restored_revision, ..self.membership(&agent) };
                changes.push(NetworkChange::Membership(agent, Some(membership)));
            }
        }

        if let Some(tables) = &mut self.tables {
            tables.refresh(records, zones, cluster, changed_names, &mut changes);
        }

        self.host_ports.refresh(cluster, &mut changes);

        // Agents believe the entries of a reported subnet or host, so the entries must come first.
        changes.extend(reported.into_iter().map(|address| NetworkChange::RoleAddress {
            role: REPORTED_SUBNETS.to_owned(),
            address: address.to_bits(),
            exists: true,
        }));
        changes
    }

    fn witness(&self, cluster: &dyn Cluster, id: &AgentId) -> Option<Witness> {
        let agent = cluster.agent(id).filter(|agent| !agent.is_suspect)?;
        let member = self.members.get(id).filter(|member| member.problem.is_empty())?;
        Some(Witness {
            agent: id.clone(),
            hostname: agent.hostname.to_owned(),
            subnet: self.tables.as_ref()?.subnets.of(id)?,
            failing_peers: member.failing_peers.clone()?,
        })
    }

    /// Returns the number of faults in the tunnel between agents that are in touch with the master.
    pub fn broken_path_count(&self) -> usize {
        self.paths.broken_count()
    }

    fn membership(&self, agent: &AgentId) -> Membership {
        let Some(Tables { settings, subnets, .. }) = &self.tables else {
            return Membership::default();
        };
        Membership {
            settings: Some(settings.to_proto()),
            subnet: subnets.of(agent).map(|subnet| subnet.to_string()).unwrap_or_default(),
            problem: subnets.problem(agent).map(ToString::to_string).unwrap_or_default(),
            ..Membership::default()
        }
    }

    /// Returns the instances behind a cluster name, or behind a name in a framework's zone.
    pub fn lookup(
        &self,
        state: &State,
        cluster: &dyn Cluster,
        request: LookupRequest,
    ) -> Vec<Instance> {
        if request.cluster_name.is_empty() {
            let asker = AgentId::from(request.agent_id.as_str());
            return state.lookup(
                request,
                |framework, task| cluster.task(framework, task),
                |task, address| self.is_out_of_reach(&asker, task, address),
            );
        }

        let Some(Tables { claims, endpoints, .. }) = &self.tables else { return Vec::new() };
        backends::instances(claims.named(&request.cluster_name), endpoints)
    }

    /// Returns whether a cluster name lists a task that has neither an endpoint nor succeeded.
    pub fn awaits_tasks(&self, cluster: &dyn Cluster, name: &str) -> bool {
        let Some(Tables { claims, endpoints, .. }) = &self.tables else { return false };
        backends::listed_tasks(claims.named(name)).any(|key| {
            endpoints.get(&key).is_none()
                && cluster.task(&key.0, &key.1).is_some_and(|task| task.state != TaskFinished)
        })
    }

    /// Returns whether `address` belongs to a task on the cluster network, and `agent` has no
    /// tunnel that leads there.
    fn is_out_of_reach(&self, agent: &AgentId, task: &TaskKey, address: IpAddr) -> bool {
        let Some(Tables { settings, subnets, endpoints, .. }) = &self.tables else { return false };
        // An agent keeps its routes during a failover, so the lack of a report is no sign of
        // trouble.
        let has_tunnel = subnets.of(agent).is_some_and(|subnet| {
            let member = self.members.get(agent);
            member.is_none_or(|member| member.problem.is_empty() || member.subnet == Some(subnet))
        });
        settings.range().is_some()
            && endpoints.has_address(task)
            && (address.is_ipv6() || !has_tunnel)
    }

    /// Describes the network as of the last [`refresh`](Self::refresh).
    pub fn describe(
        &self,
        cluster: &dyn Cluster,
        request: &GetNetworkRequest,
    ) -> GetNetworkResponse {
        let Some(tables) = &self.tables else { return GetNetworkResponse::default() };
        let mut names = BTreeSet::from_iter(&request.names);
        let mut machines = Vec::new();
        let mut broken_paths = Vec::new();
        if request.details {
            names.extend(tables.stable.waiting().take(WAITING_NAMES_MAX));
            machines = self.machines(cluster);
            broken_paths.extend(self.paths.broken().take(BROKEN_PATHS_MAX));
        }

        let names = names.into_iter().filter_map(|name| tables.name_status(name)).collect();
        GetNetworkResponse {
            settings: Some(tables.settings.to_proto()),
            names,
            machines,
            broken_paths,
            broken_path_count: self.broken_path_count() as u32,
        }
    }

    fn machines(&self, cluster: &dyn Cluster) -> Vec<NetworkMachine> {
        let mut machines = Vec::new();
        let agents = cluster.agents();
        let has_remote_agents = agents.iter().any(subnets::is_remote);

        for agent in agents {
            let Membership { subnet, problem, .. } = self.membership(agent.id);
            let mut machine = NetworkMachine {
                agent_id: agent.id.to_string(),
                hostname: agent.hostname.to_owned(),
                subnet,
                problem,
                ..NetworkMachine::default()
            };

            match self.members.get(agent.id) {
                Some(member) if member.address.is_loopback() && has_remote_agents => {
                    machine.problem = SubnetProblem::Address(member.address).to_string();
                }
                Some(member) => member.describe(&mut machine),
                None if agent.is_connected => machine.problem = SubnetProblem::Silent.to_string(),
                None => machine.problem = SubnetProblem::Disconnected.to_string(),
            }
            machines.push(machine);
        }
        machines
    }
}
