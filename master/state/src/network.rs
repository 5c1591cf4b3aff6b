//! The cluster network on the leader: subnets, stable addresses, and the addresses of each role.
//!
//! Calls and changes of the core only mark agents and tasks as stale. [`Network::refresh`] then
//! brings their records up to date, and emits the [`NetworkChange`]s for the agents. A new leader
//! derives all indexes from the records.
//!
//! | module | contents |
//! |---|---|
//! | `settings` | validation and changes of the settings |
//! | `cluster` | the facts that come from the core |
//! | `members` | the reports of the watching agents |
//! | `subnets`, `stable` | the assignment of subnets and stable addresses, each from a `pool` |
//! | `shares` | the limits of each principal's addresses and backends |
//! | `claims` | the index of published cluster names |
//! | `endpoints` | the addresses and the liveness of tasks |
//! | `backends` | the tasks behind a name |
//! | `tables` | all of these for one version of the settings |
//! | `feed` | the committed changes, which each agent's stream reads at its own pace |

mod backends;
mod claims;
mod cluster;
mod endpoints;
mod error;
mod feed;
mod members;
mod pool;
mod settings;
mod shares;
mod stable;
mod subnets;
mod tables;

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::Ipv4Net;
use mezzo_master_core::ViewChange;
use mezzo_proto::internal::v1::{Instance, Membership, Peer, StableAddress, WatchRequest};
use mezzo_proto::v1::master::{
    GetNetworkRequest, GetNetworkResponse, NetworkMachine, NetworkSettings, UpdateNetworkRequest,
};
use mezzo_types::{AgentId, FrameworkId, TaskId};

pub(crate) use self::claims::{claim_bytes, validate_claims};
pub use self::cluster::Cluster;
pub use self::error::NetworkError;
use self::error::SubnetProblem;
pub use self::feed::{Cursor, Feed};
use self::members::Members;
pub use self::members::Watcher;
pub use self::settings::Settings;
use self::tables::Tables;
use crate::names::Zones;
use crate::records::Records;

/// Maximum number of names that wait for an address in one response.
const WAITING_NAMES_MAX: usize = 100;

type TaskKey = (FrameworkId, TaskId);

/// A change that agents may see once all earlier records are committed. `None` removes the entry.
#[derive(Debug, Clone, PartialEq)]
pub enum NetworkChange {
    /// `None` ends the agent's stream.
    Membership(AgentId, Option<Membership>),
    Peer(Ipv4Net, Option<Peer>),
    Address(u32, Option<StableAddress>),
    RoleAddress {
        role: String,
        address: u32,
        exists: bool,
    },
}

#[derive(Debug, Default)]
pub(crate) struct Network {
    /// The settings to store if the registry has none.
    pub(crate) initial: Option<Settings>,
    /// `None` while the network is off, and on a follower.
    tables: Option<Tables>,
    members: Members,
    stale_agents: BTreeSet<AgentId>,
    /// The changes from loading the tables, until the next refresh returns them.
    changes: Vec<NetworkChange>,
}

impl Network {
    pub(crate) fn lead(&mut self, records: &mut Records) {
        if let Some(stored) = Settings::stored(records) {
            self.load(records, stored);
        } else if let Some(initial) = self.initial.take() {
            records.maintain(initial.to_record());
            self.load(records, initial);
        }
    }

    pub(crate) fn settings(&self) -> Option<NetworkSettings> {
        Some(self.tables.as_ref()?.settings.to_proto())
    }

    pub(crate) fn observe(&mut self, change: &ViewChange) {
        let agent = match change {
            ViewChange::Agent { info, .. } => info.id.as_ref().map(AgentId::from),
            ViewChange::AgentRemoved(id) => Some(id.clone()),
            _ => None,
        };
        if let Some(agent) = agent {
            if self.tables.is_some() || self.members.get(&agent).is_some() {
                self.stale_agents.insert(agent);
            }
        } else if let Some(tables) = &mut self.tables {
            tables.observe(change);
        }
    }

    pub(crate) fn report(
        &mut self,
        cluster: &dyn Cluster,
        watcher: &Watcher,
        request: &WatchRequest,
    ) -> Result<(), NetworkError> {
        self.members.report(cluster, watcher, request)?;
        self.stale_agents.insert(watcher.agent.clone());
        Ok(())
    }

    pub(crate) fn update(
        &mut self,
        records: &mut Records,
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
        records.commit_with(None, "", vec![new.to_record()])?;
        self.load(records, new);
        Ok(response)
    }

    fn load(&mut self, records: &mut Records, settings: Settings) {
        let tables = Tables::load(records, settings, &mut self.changes);
        self.stale_agents.extend(self.members.agents().cloned());
        self.stale_agents.extend(tables.subnets.agents().cloned());
        self.tables = Some(tables);
    }

    /// Updates everything that is stale, and returns the changes.
    pub(crate) fn refresh(
        &mut self,
        records: &mut Records,
        zones: &Zones,
        cluster: &dyn Cluster,
    ) -> Vec<NetworkChange> {
        let changed_names = records.take_changed_names();
        let mut changes = std::mem::take(&mut self.changes);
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
            }
            if member.is_some() {
                let membership = self.membership(&agent);
                changes.push(NetworkChange::Membership(agent, Some(membership)));
            }
        }
        if let Some(tables) = &mut self.tables {
            tables.refresh(records, zones, cluster, changed_names, &mut changes);
        }
        changes
    }

    fn membership(&self, agent: &AgentId) -> Membership {
        let Some(Tables { settings, subnets, .. }) = &self.tables else {
            return Membership::default();
        };
        Membership {
            settings: Some(settings.to_proto()),
            subnet: subnets.of(agent).map(|subnet| subnet.to_string()).unwrap_or_default(),
            problem: subnets.problem(agent).map(ToString::to_string).unwrap_or_default(),
        }
    }

    /// Returns the instances behind a cluster name.
    pub(crate) fn lookup(&self, name: &str) -> Vec<Instance> {
        let Some(Tables { claims, endpoints, .. }) = &self.tables else { return Vec::new() };
        backends::instances(claims.named(name), endpoints)
    }

    /// Returns whether `address` belongs to a task on the cluster network, and `agent` has no
    /// tunnel that leads there.
    pub(crate) fn is_out_of_reach(&self, agent: &AgentId, task: &TaskKey, address: IpAddr) -> bool {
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

    pub(crate) fn describe(
        &self,
        cluster: &dyn Cluster,
        request: &GetNetworkRequest,
    ) -> GetNetworkResponse {
        let Some(tables) = &self.tables else { return GetNetworkResponse::default() };
        let mut names = BTreeSet::from_iter(&request.names);
        let mut machines = Vec::new();
        if request.details {
            names.extend(tables.stable.waiting().take(WAITING_NAMES_MAX));
            machines = self.machines(cluster);
        }
        let names = names.into_iter().filter_map(|name| tables.name_status(name)).collect();
        GetNetworkResponse { settings: self.settings(), names, machines }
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
