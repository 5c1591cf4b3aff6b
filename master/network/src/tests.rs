//! The cluster network, as its agents see it.

mod addresses;
mod machines;
mod paths;
mod properties;
mod subnets;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use mezzo_master_core::{FrameworkOwner, ViewChange};
use mezzo_master_state::{Effect, State, StateError};
use mezzo_proto::internal::v1::{Membership, Peer, StableAddress, WatchRequest};
use mezzo_proto::storage::v1::{Counters, StateRecord};
use mezzo_proto::v1::master::{GetNetworkRequest, GetNetworkResponse, UpdateNetworkRequest};
use mezzo_proto::v1::state::call::Call as Kind;
use mezzo_proto::v1::state::{Call, ClusterName, Name, Publish};
use mezzo_proto::v1::{FrameworkId, FrameworkInfo};
use mezzo_types::{AgentId, Now, Principal};

use self::machines::{Agent, Machines, Task};
use crate::{Network, NetworkChange, NetworkError, Settings, Watcher};

/// Three subnets, and 254 stable addresses in 10.0.15.0/24.
const RANGE: &str = "10.0.0.0/20";
/// Each is the id, the name and the principal of a framework. All frameworks have the same tasks.
const FRAMEWORKS: [&str; 4] = [APPS, "eve", "mallory", "trudy"];
const APPS: &str = "marathon";

/// The sum of all changes of one leader.
#[derive(Debug, Clone, Default, PartialEq)]
struct Heard {
    peers: BTreeMap<Ipv4Net, Peer>,
    addresses: BTreeMap<u32, StableAddress>,
    roles: BTreeMap<(String, u32), ()>,
}

#[derive(Default)]
struct World {
    state: State,
    network: Network,
    machines: Machines,
    log: Vec<StateRecord>,
    counters: Counters,
    heard: Heard,
    memberships: BTreeMap<AgentId, Membership>,
}

impl World {
    fn new() -> Self {
        Self::with(Some(Settings::tunneled(RANGE.parse().unwrap(), 5000)))
    }

    fn with(settings: Option<Settings>) -> Self {
        let mut world = Self::default();
        world.elect(settings);
        world
    }

    /// Starts a leader that has only the log. Its flag must not replace the stored settings.
    fn fail_over(&mut self) {
        self.machines.forget_reports();
        self.elect(Some(Settings::local()));
    }

    fn elect(&mut self, settings: Option<Settings>) {
        self.restart();
        self.lead(settings);
        self.end_round();
    }

    fn lead(&mut self, settings: Option<Settings>) {
        self.state.lead(Now::default(), &self.counters);
        self.network.lead(&mut self.state, settings);
    }

    /// Becomes a follower that has only the log.
    fn restart(&mut self) {
        self.state = State::default();
        for record in &self.log {
            self.state.apply(record);
        }
        for name in FRAMEWORKS {
            self.state.observe(&framework(name, name));
        }

        self.network = Network::new(&mut self.state);
        self.heard = Heard::default();
        self.memberships.clear();
    }

    fn end_round(&mut self) {
        for change in self.network.refresh(&mut self.state, &self.machines) {
            match change {
                NetworkChange::Membership(agent, value) => set(&mut self.memberships, agent, value),
                NetworkChange::Peer(subnet, peer) => set(&mut self.heard.peers, subnet, peer),
                NetworkChange::Address(key, entry) => set(&mut self.heard.addresses, key, entry),
                NetworkChange::RoleAddress { role, address, exists } => {
                    set(&mut self.heard.roles, (role, address), exists.then_some(()));
                }
            }
        }

        while let Some(Effect::Persist(put)) = self.state.poll_effect() {
            self.log.extend(put.records);
        }
    }

    fn observe(&mut self, change: &ViewChange) {
        self.state.observe(change);
        self.network.observe(change);
        self.end_round();
    }

    /// Registers an agent on the machine 192.0.2.`host`, and returns its subnet.
    fn join(&mut self, id: &str, host: u8) -> String {
        self.join_with(id, Agent::on(host), WatchRequest::default())
    }

    fn join_with(&mut self, id: &str, agent: Agent, request: WatchRequest) -> String {
        let watcher =
            Watcher { agent: id.into(), principal: None, peer: Some(agent.address.into()) };
        let request = WatchRequest { address: agent.address.to_bits(), ..request };
        self.set_agent(id, Some(agent));
        self.network.report(&self.machines, &watcher, &request).unwrap();
        self.end_round();
        self.memberships[id].subnet.clone()
    }

    fn set_agent(&mut self, id: &str, agent: Option<Agent>) {
        set(&mut self.machines.agents, id.into(), agent);
        // The network reads only the id of an agent's change.
        self.observe(&ViewChange::AgentRemoved(id.into()));
    }

    fn set_task(&mut self, id: &str, task: Option<Task>) {
        let completed = ViewChange::TaskCompleted(APPS.into(), id.into());
        let change = task.as_ref().map_or(completed, |task| task.to_view(APPS, id));
        set(&mut self.machines.tasks, id.into(), task);
        self.observe(&change);
    }

    fn publish(&mut self, key: &str, names: impl IntoIterator<Item = ClusterName>) {
        self.publish_as(APPS, key, names).unwrap();
    }

    fn publish_as(
        &mut self,
        framework: &str,
        key: &str,
        names: impl IntoIterator<Item = ClusterName>,
    ) -> Result<(), StateError> {
        let cluster_names = Vec::from_iter(names);
        let names = vec![Name { name: key.to_owned(), cluster_names, ..Name::default() }];
        let publish = Publish { framework_id: framework.to_owned(), names, ..Publish::default() };
        let call = Call { call: Some(Kind::Publish(publish)), ..Call::default() };
        self.state.call(Now::default(), Some(framework), call)?;
        self.end_round();
        Ok(())
    }

    fn update(&mut self, json: &str) -> Result<(), NetworkError> {
        let request: UpdateNetworkRequest = mezzo_proto::json::from_slice(json.as_bytes()).unwrap();
        self.network.update(&mut self.state, &self.machines, &request)?;
        self.end_round();
        Ok(())
    }

    fn details(&self) -> GetNetworkResponse {
        let request = GetNetworkRequest { names: Vec::new(), details: true };
        self.network.describe(&self.machines, &request)
    }

    /// Finds a stable address by one of its names, or by its literal form.
    fn entry(&self, name: &str) -> Option<&StableAddress> {
        self.heard
            .addresses
            .values()
            .find(|entry| entry.names.iter().any(|own| own == name) || text(entry.address) == name)
    }

    fn address(&self, name: &str) -> String {
        self.entry(name).map(|entry| text(entry.address)).unwrap_or_default()
    }

    /// Returns each backend as `PORT>ADDRESS:PORT`.
    fn backends(&self, name: &str) -> Vec<String> {
        let mut all = Vec::new();
        for entry in &self.entry(name).expect("the name should have an address").ports {
            for backend in &entry.backends {
                all.push(format!("{}>{}:{}", entry.port, text(backend.address), backend.port));
            }
        }
        all
    }

    fn role_addresses(&self) -> Vec<String> {
        self.addresses_under("shop")
    }

    /// Returns the addresses of a role, or of the segment with this key.
    fn addresses_under(&self, key: &str) -> Vec<String> {
        let entries = self.heard.roles.keys().filter(|(own, _)| own == key);
        entries.map(|(_, address)| text(*address)).collect()
    }
}

/// Describes a connected framework whose principal is its id.
fn framework(id: &str, name: &str) -> ViewChange {
    let info = FrameworkInfo {
        id: Some(FrameworkId { value: id.to_owned() }),
        name: name.to_owned(),
        ..FrameworkInfo::default()
    };
    ViewChange::Framework {
        info,
        owner: FrameworkOwner::Authenticated(Principal::new(id)),
        offer_constraints: Default::default(),
        connected: true,
        active: true,
        recovered: false,
        registered_unix_ns: 0,
        reregistered_unix_ns: None,
    }
}

fn stable(name: &str, tasks: &[&str]) -> ClusterName {
    let task_ids = tasks.iter().map(ToString::to_string).collect();
    ClusterName { name: name.to_owned(), task_ids, stable: true, ..ClusterName::default() }
}

fn text(address: u32) -> String {
    Ipv4Addr::from_bits(address).to_string()
}

fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}
