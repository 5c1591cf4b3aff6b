//! Derives the backends and the instances of a name from its claims.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use mezzo_master_core::Standing;
use mezzo_master_state::cluster_names::{ALIASES_MAX, literal_address};
use mezzo_master_state::{CANDIDATES_MAX, Candidates, INSTANCES_MAX};
use mezzo_proto::internal::v1::{Backend, Instance, PortBackends, StableAddress};
use mezzo_types::{
    FOLLOWED_ROLES_MAX, SEGMENT_NAMES_MAX, STABLE_BACKENDS_MAX, STABLE_PORTS_MAX, segment_name_key,
};

use crate::claims::Claim;
use crate::cluster::TaskKey;
use crate::endpoints::{Endpoint, Endpoints};

/// The port of the entry for all other ports, and of the backends that keep the client's port.
const ANY_PORT: u32 = 0;

/// Distinct addresses and ports. The tasks of a pod share an address.
#[derive(Default)]
struct Targets(BTreeMap<(Ipv4Addr, u32), Standing>);

impl Targets {
    fn insert(&mut self, endpoint: Endpoint, port: u32) {
        let standing = self.0.entry((endpoint.address, port)).or_insert(endpoint.standing);
        *standing = endpoint.standing.min(*standing);
    }

    fn into_backends(self, port: u32) -> PortBackends {
        let all = self.0.into_iter().map(|((address, port), standing)| {
            (Backend { address: address.to_bits(), port }, standing)
        });
        let (backends, unconfirmed) = Candidates::new(all, STABLE_BACKENDS_MAX).split();
        PortBackends { port, backends, unconfirmed }
    }
}

/// Merges the claims of `name`.
pub(crate) fn stable_address(
    name: &str,
    address: u32,
    claims: &[&Claim],
    endpoints: &Endpoints,
) -> StableAddress {
    let mut by_port = BTreeMap::<u32, Targets>::new();
    let mut roles = BTreeSet::new();
    for claim in claims {
        for task in claim.published.task_ids.iter().map(|id| claim.task_key(id)) {
            // The other ports of a host belong to other tasks.
            if let Some(endpoint) = endpoints.get(&task).filter(|endpoint| endpoint.is_own) {
                by_port.entry(ANY_PORT).or_default().insert(endpoint, ANY_PORT);
                roles.extend(endpoints.role(&task));
            }
        }

        for port in &claim.published.ports {
            let targets = by_port.entry(port.number).or_default();
            for backend in &port.backends {
                let task = claim.task_key(&backend.task_id);
                if let Some(endpoint) = endpoints.get(&task) {
                    targets.insert(endpoint, backend.port);
                    roles.extend(endpoints.role(&task));
                }
            }
        }
    }

    let entries_max = STABLE_PORTS_MAX + usize::from(by_port.contains_key(&ANY_PORT));
    let ports =
        by_port.into_iter().take(entries_max).map(|(port, targets)| targets.into_backends(port));

    // No agent follows more roles.
    let roles = roles.into_iter().take(FOLLOWED_ROLES_MAX).map(str::to_owned).collect();

    let names = names(name, claims);
    StableAddress { address, names, ports: ports.collect(), roles, ..StableAddress::default() }
}

/// Returns all names of a stable address, beginning with its cluster name.
fn names(name: &str, claims: &[&Claim]) -> Vec<String> {
    let aliases = BTreeSet::from_iter(claims.iter().flat_map(|claim| &claim.published.aliases));
    let mut names = Vec::new();
    if literal_address(name).is_none() {
        names.push(name.to_owned());
    }
    names.extend(aliases.into_iter().take(ALIASES_MAX).cloned());

    // Agents identify the publishing framework by the first name.
    if !names.is_empty() {
        let scoped = claims.iter().flat_map(|claim| &claim.published.segment_names);
        let keys = scoped.map(|it| segment_name_key(&it.name, &it.segment, &it.role));
        names.extend(BTreeSet::from_iter(keys).into_iter().take(SEGMENT_NAMES_MAX));
    }
    names
}

/// Returns the tasks that a lookup examines.
pub(crate) fn listed_tasks<'a>(
    claims: impl Iterator<Item = &'a Claim>,
) -> impl Iterator<Item = TaskKey> {
    claims.take(CANDIDATES_MAX).flat_map(Claim::tasks).take(CANDIDATES_MAX)
}

/// Returns the addresses of the running tasks.
pub(crate) fn instances<'a>(
    claims: impl Iterator<Item = &'a Claim>,
    endpoints: &Endpoints,
) -> Vec<Instance> {
    let mut targets = Targets::default();
    for endpoint in listed_tasks(claims).filter_map(|task| endpoints.get(&task)) {
        targets.insert(endpoint, ANY_PORT);
    }

    let preferred = Candidates::new(targets.0, INSTANCES_MAX).preferred();
    let addresses = preferred.into_iter().map(|(address, _)| address.to_string());
    addresses.map(|address| Instance { addresses: vec![address], ..Instance::default() }).collect()
}
