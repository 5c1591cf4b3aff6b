//! Derives the backends and the instances of a name from its claims.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use mezzo_master_state::cluster_names::{ALIASES_MAX, literal_address};
use mezzo_master_state::{CANDIDATES_MAX, INSTANCES_MAX};
use mezzo_proto::internal::v1::{Backend, Instance, PortBackends, StableAddress};
use mezzo_types::{STABLE_BACKENDS_MAX, STABLE_PORTS_MAX};

use crate::claims::Claim;
use crate::endpoints::{Endpoint, Endpoints};

/// The port of the entry for all other ports, and of the backends that keep the client's port.
const ANY_PORT: u32 = 0;

/// Addresses and ports. A silent agent counts only if all candidates are silent, because the fault
/// may be the master's.
#[derive(Default)]
struct Candidates {
    trusted: BTreeSet<(Ipv4Addr, u32)>,
    doubted: BTreeSet<(Ipv4Addr, u32)>,
}

impl Candidates {
    fn insert(&mut self, endpoint: Endpoint, port: u32) {
        let set = if endpoint.is_doubted { &mut self.doubted } else { &mut self.trusted };
        set.insert((endpoint.address, port));
    }

    fn select(self, max: usize) -> impl Iterator<Item = (Ipv4Addr, u32)> {
        let selected = if self.trusted.is_empty() { self.doubted } else { self.trusted };
        selected.into_iter().take(max)
    }
}

/// Merges the claims of `name`.
pub(crate) fn stable_address(
    name: &str,
    address: u32,
    claims: &[&Claim],
    endpoints: &Endpoints,
) -> StableAddress {
    let mut by_port = BTreeMap::<u32, Candidates>::new();
    for claim in claims {
        let tasks = claim.published.task_ids.iter();
        let running = tasks.filter_map(|id| endpoints.get(&claim.task_key(id)));
        // The other ports of a host belong to other tasks.
        for endpoint in running.filter(|endpoint| endpoint.is_own) {
            by_port.entry(ANY_PORT).or_default().insert(endpoint, ANY_PORT);
        }

        for port in &claim.published.ports {
            let candidates = by_port.entry(port.number).or_default();
            for backend in &port.backends {
                if let Some(endpoint) = endpoints.get(&claim.task_key(&backend.task_id)) {
                    candidates.insert(endpoint, backend.port);
                }
            }
        }
    }

    let entries_max = STABLE_PORTS_MAX + usize::from(by_port.contains_key(&ANY_PORT));
    let ports = by_port.into_iter().take(entries_max).map(|(port, candidates)| {
        let selected = candidates.select(STABLE_BACKENDS_MAX);
        let backends = selected.map(|(address, port)| Backend { address: address.to_bits(), port });
        PortBackends { port, backends: backends.collect(), unconfirmed: Vec::new() }
    });

    let aliases = BTreeSet::from_iter(claims.iter().flat_map(|claim| &claim.published.aliases));
    let mut names = Vec::new();
    if literal_address(name).is_none() {
        names.push(name.to_owned());
    }
    names.extend(aliases.into_iter().take(ALIASES_MAX).cloned());

    StableAddress { address, names, ports: ports.collect() }
}

/// Returns the addresses of the running tasks.
pub(crate) fn instances<'a>(
    claims: impl Iterator<Item = &'a Claim>,
    endpoints: &Endpoints,
) -> Vec<Instance> {
    let tasks = claims.take(CANDIDATES_MAX).flat_map(Claim::tasks).take(CANDIDATES_MAX);
    let mut candidates = Candidates::default();
    for endpoint in tasks.filter_map(|task| endpoints.get(&task)) {
        candidates.insert(endpoint, ANY_PORT);
    }
    let addresses = candidates.select(INSTANCES_MAX).map(|(address, _)| address.to_string());
    addresses.map(|address| Instance { addresses: vec![address], ..Instance::default() }).collect()
}
