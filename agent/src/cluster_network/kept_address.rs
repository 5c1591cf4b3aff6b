//! A stable address as the agent knew it before a restore of the masters.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::net::Ipv4Addr;

use mezzo_proto::internal::v1::{Backend, PortBackends, StableAddress};
use mezzo_types::STABLE_BACKENDS_MAX;
use serde::{Deserialize, Serialize};

/// The names and the backends of one address that the masters have not listed since the restore.
/// Each stays until they list it, and at most as long as the tasks behind it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct KeptAddress {
    /// `None` for a literal address.
    cluster_name: Option<String>,
    /// The keys under which the masters list the tasks: `ROLE`, or `ROLE HOST` for host ports.
    roles: Vec<String>,
    /// All backends from before the restore that may still run.
    tasks: BTreeSet<Place>,
    names: Vec<String>,
    backends: BTreeSet<KeptBackend>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct KeptBackend {
    frontend_port: u32,
    address: u32,
    port: u32,
}

/// The resource by which the masters list a running task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Place {
    /// An address on the cluster network.
    Own(u32),
    HostPort {
        host: u32,
        port: u32,
    },
}

impl Place {
    /// `hosts` are the [`hosts`] of the backend's entry.
    pub(super) fn of(hosts: &BTreeSet<u32>, address: u32, port: u32) -> Self {
        if hosts.contains(&address) {
            Self::HostPort { host: address, port }
        } else {
            Self::Own(address)
        }
    }

    fn host(self) -> Option<u32> {
        match self {
            Self::Own(_) => None,
            Self::HostPort { host, .. } => Some(host),
        }
    }
}

/// Returns the hosts in the `roles` of an entry.
pub(super) fn hosts(roles: &[String]) -> BTreeSet<u32> {
    roles.iter().filter_map(|key| split_key(key).1).collect()
}

/// Returns the role in a key, and its host.
fn split_key(key: &str) -> (&str, Option<u32>) {
    let (role, host) = key.split_once(' ').unwrap_or((key, ""));
    (role, host.parse().ok().map(Ipv4Addr::to_bits))
}

impl KeptAddress {
    /// Returns `None` if the entry names no role, so that the end of a backend would go unnoticed.
    pub(super) fn new(entry: &StableAddress) -> Option<Self> {
        let backends = BTreeSet::from_iter(entry.ports.iter().flat_map(backends_of));
        let hosts = hosts(&entry.roles);
        (!entry.roles.is_empty()).then(|| Self {
            cluster_name: entry.names.first().cloned(),
            roles: entry.roles.clone(),
            tasks: backends.iter().map(|it| Place::of(&hosts, it.address, it.port)).collect(),
            names: entry.names.clone(),
            backends,
        })
    }

    pub(super) fn roles(&self) -> &[String] {
        &self.roles
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tasks.is_empty() || (self.names.is_empty() && self.backends.is_empty())
    }

    /// Drops the tasks for which `may_run` rules out each key that could list them.
    pub(super) fn drop_ended(&mut self, may_run: impl Fn(&str, Place) -> bool) {
        let mut keys = BTreeMap::<Option<u32>, Vec<&str>>::new();
        for key in &self.roles {
            keys.entry(split_key(key).1).or_default().push(key);
        }
        self.tasks.retain(|task| {
            keys.get(&task.host()).is_some_and(|keys| keys.iter().any(|key| may_run(key, *task)))
        });

        let hosts = hosts(&self.roles);
        self.backends.retain(|it| self.tasks.contains(&Place::of(&hosts, it.address, it.port)));
    }

    /// Drops the parts that the master's entry for this address has. If that entry `is_complete`,
    /// the backends that it omits from a served port are unhealthy.
    pub(super) fn drop_listed(&mut self, listed: &StableAddress, is_complete: bool) {
        if !self.has_name_of(listed) {
            return;
        }

        self.names.retain(|name| !listed.names.contains(name));
        for backend in listed.ports.iter().flat_map(backends_of) {
            self.backends.remove(&backend);
        }

        let served = listed.ports.iter().filter(|list| backends_of(list).next().is_some());
        let served = BTreeSet::from_iter(served.map(|list| list.port));
        if is_complete {
            self.backends.retain(|backend| !served.contains(&backend.frontend_port));
        }
        // A VIP that another role serves now must not be shared with the former role.
        let own = BTreeSet::from_iter(self.roles.iter().map(|key| split_key(key).0));
        if !served.is_empty() && !listed.roles.iter().any(|key| own.contains(split_key(key).0)) {
            self.backends.clear();
        }
    }

    /// Drops the names that the master has given to other addresses.
    pub(super) fn drop_moved(&mut self, is_moved: impl Fn(&str) -> bool) {
        if self.cluster_name.as_deref().is_some_and(&is_moved) {
            self.names.clear();
        }
        // Several addresses can share a name within a segment.
        self.names.retain(|name| name.contains('@') || !is_moved(name));
    }

    /// Adds the kept parts to the master's `entry`. Replaces an entry with another name, because
    /// running clients know the address under the kept name.
    pub(super) fn add_to(&self, entry: &mut StableAddress, is_confirmed: impl Fn(Place) -> bool) {
        if !self.has_name_of(entry) {
            *entry = StableAddress { address: entry.address, ..StableAddress::default() };
        }

        if !self.names.is_empty() {
            for name in self.cluster_name.iter().chain(&self.names) {
                if !entry.names.contains(name) {
                    entry.names.push(name.clone());
                }
            }
        }
        let roles = take(&mut entry.roles).into_iter().chain(self.roles.iter().cloned());
        entry.roles = BTreeSet::from_iter(roles).into_iter().collect();

        let hosts = hosts(&self.roles);
        for &KeptBackend { frontend_port, address, port } in &self.backends {
            let position = entry.ports.partition_point(|list| list.port < frontend_port);
            if entry.ports.get(position).is_none_or(|list| list.port != frontend_port) {
                let list = PortBackends { port: frontend_port, ..PortBackends::default() };
                entry.ports.insert(position, list);
            }

            let PortBackends { backends, unconfirmed, .. } = &mut entry.ports[position];
            if backends.len() + unconfirmed.len() < STABLE_BACKENDS_MAX {
                let place = Place::of(&hosts, address, port);
                let list = if is_confirmed(place) { backends } else { unconfirmed };
                list.push(Backend { address, port });
            }
        }
    }

    fn has_name_of(&self, entry: &StableAddress) -> bool {
        entry.names.first() == self.cluster_name.as_ref()
    }
}

fn backends_of(list: &PortBackends) -> impl Iterator<Item = KeptBackend> {
    list.backends.iter().chain(&list.unconfirmed).map(|backend| KeptBackend {
        frontend_port: list.port,
        address: backend.address,
        port: backend.port,
    })
}
