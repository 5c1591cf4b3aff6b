//! Keeps the eBPF maps and the DNS table equal to the master's stable addresses.
//!
//! An address enters the map before its names enter the table, and leaves it after them. So it
//! works whenever it resolves.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};

use mezzo_agent_accounting::{AddressError, StableAddresses};
use mezzo_agent_dns::{AddressNames, StableNames};
use mezzo_agent_network::Ipv4Net;
use mezzo_proto::internal::v1::{StableAddress, WatchResponse};
use mezzo_telemetry::chain;

use crate::dns::names_file;

/// The backends of each port of one address. Port 0 stands for all other ports.
type Ports = BTreeMap<u16, BTreeSet<SocketAddrV4>>;

/// The facts about this machine that affect the maps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Conditions {
    pub(super) tunnel_port: Option<u16>,
    pub(super) gateway: Option<Ipv4Addr>,
    /// The range of the cluster network, if the agent has no tunnel. Connections to it would go to
    /// another network.
    pub(super) unreachable: Option<Ipv4Net>,
}

#[derive(Debug)]
pub(super) struct Addresses {
    /// `None` without eBPF.
    maps: Option<StableAddresses>,
    names: StableNames,
    runtime_dir: PathBuf,
    has_unsaved_names: bool,
    conditions: Option<Conditions>,
    /// The addresses of the current stream.
    announced: BTreeMap<Ipv4Addr, StableAddress>,
    /// True if a snapshot has ended, and the addresses that it lacks are not removed yet.
    needs_sweep: bool,
    /// The addresses that the map lacks in whole or in part, usually because it is full.
    incomplete: BTreeSet<Ipv4Addr>,
}

impl Addresses {
    /// Takes over the maps and the names of the agent's previous run.
    pub(super) fn new(
        maps: Option<StableAddresses>,
        names: StableNames,
        runtime_dir: &Path,
    ) -> Self {
        let mut has_unsaved_names = false;
        for address in names.entries().into_keys() {
            if maps.as_ref().is_none_or(|maps| maps.frontends_of(address).next().is_none()) {
                has_unsaved_names |= names.remove(address);
            }
        }

        Self {
            maps,
            names,
            runtime_dir: runtime_dir.to_owned(),
            has_unsaved_names,
            conditions: None,
            announced: BTreeMap::new(),
            needs_sweep: false,
            incomplete: BTreeSet::new(),
        }
    }

    /// Starts a new stream. The present addresses keep working until its snapshot is complete.
    pub(super) fn begin_snapshot(&mut self) {
        self.announced.clear();
        self.incomplete.clear();
        self.needs_sweep = false;
    }

    /// Applies a response. `conditions` is `None` while the network is off. Blocks.
    pub(super) fn apply(&mut self, conditions: Option<Conditions>, response: WatchResponse) {
        self.needs_sweep |= response.synced;
        // Restoring an old backup can turn the network off. Running tasks then keep their
        // addresses.
        let Some(conditions) = conditions else { return };

        let mut changed = BTreeSet::new();
        for address in response.removed_addresses.into_iter().map(Ipv4Addr::from_bits) {
            self.announced.remove(&address);
            changed.insert(address);
        }
        for entry in response.addresses {
            let address = Ipv4Addr::from_bits(entry.address);
            self.announced.insert(address, entry);
            changed.insert(address);
        }

        if self.conditions != Some(conditions) {
            self.configure(conditions);
            changed.extend(self.announced.keys());
        }
        if std::mem::take(&mut self.needs_sweep) {
            changed.extend(self.leftovers());
        }

        for address in changed {
            self.update(address);
        }
        // The changes may have made room in a full map.
        while let Some(&address) = self.incomplete.first()
            && self.update(address)
        {}

        self.save_names();
    }

    fn configure(&mut self, conditions: Conditions) {
        self.conditions = Some(conditions);
        if let Some(maps) = &self.maps
            && let Err(error) = maps.configure(conditions.tunnel_port, conditions.gateway)
        {
            let error = chain(&error).to_string();
            tracing::warn!(error, "could not pass the cluster network's settings to eBPF");
        }
    }

    /// Returns the addresses that only earlier streams have announced.
    fn leftovers(&self) -> impl Iterator<Item = Ipv4Addr> {
        let frontends = self.maps.iter().flat_map(|maps| maps.frontends());
        let present =
            frontends.map(|frontend| *frontend.ip()).chain(self.names.entries().into_keys());
        present.filter(|address| !self.announced.contains_key(address))
    }

    /// Writes or removes one address, and returns whether that succeeded.
    fn update(&mut self, address: Ipv4Addr) -> bool {
        let outcome = self.write(address);
        if let Err(error) = &outcome {
            if self.incomplete.is_empty() {
                let error = chain(error).to_string();
                tracing::warn!(%address, error, "some stable addresses lack backends on this agent, or resolve to instances");
            }
            self.incomplete.insert(address);
        } else {
            self.incomplete.remove(&address);
        }
        outcome.is_ok()
    }

    fn write(&mut self, address: Ipv4Addr) -> Result<(), AddressError> {
        let Some(entry) = self.announced.get(&address) else {
            self.has_unsaved_names |= self.names.remove(address);
            let Some(maps) = &mut self.maps else { return Ok(()) };
            return write_ports(maps, address, &Ports::new());
        };

        let mut names = AddressNames { names: entry.names.clone(), is_translated: false };
        let mut outcome = Ok(());
        if let Some(maps) = &mut self.maps {
            let ports = ports_of(entry, self.conditions.unwrap_or_default().unreachable);
            outcome = write_ports(maps, address, &ports);
            names.is_translated = maps.frontends_of(address).count() == ports.len();
        }
        self.has_unsaved_names |= self.names.insert(address, names);
        outcome
    }

    fn save_names(&mut self) {
        if std::mem::take(&mut self.has_unsaved_names)
            && let Err(error) = names_file::save(&self.runtime_dir, &self.names)
        {
            tracing::warn!(%error, "could not save the names of stable addresses");
        }
    }
}

/// Continues after an error, so that no port keeps a backend that has ended.
fn write_ports(
    maps: &mut StableAddresses,
    address: Ipv4Addr,
    ports: &Ports,
) -> Result<(), AddressError> {
    let mut outcome = Ok(());
    // Port 0 comes last, because it serves each new port until that port has its own list.
    for (&port, backends) in ports.iter().rev() {
        outcome = outcome.and(maps.set(SocketAddrV4::new(address, port), backends));
    }
    for frontend in Vec::from_iter(maps.frontends_of(address)) {
        if !ports.contains_key(&frontend.port()) {
            outcome = outcome.and(maps.remove(frontend));
        }
    }
    outcome
}

fn ports_of(entry: &StableAddress, unreachable: Option<Ipv4Net>) -> Ports {
    let mut ports = Ports::new();
    // Refuse all other ports, except at a literal address, which may also belong to a real machine.
    if !entry.names.is_empty() {
        ports.insert(0, BTreeSet::new());
    }

    for list in &entry.ports {
        let Ok(port) = u16::try_from(list.port) else { continue };
        let backends = ports.entry(port).or_default();
        for backend in &list.backends {
            let address = Ipv4Addr::from_bits(backend.address);
            if let Ok(port) = u16::try_from(backend.port)
                && unreachable.is_none_or(|range| !range.contains(&address))
            {
                backends.insert(SocketAddrV4::new(address, port));
            }
        }
    }
    ports
}

#[cfg(test)]
mod tests {
    use mezzo_proto::internal::v1::{Backend, PortBackends};

    use super::*;

    fn named(address: u32) -> StableAddress {
        StableAddress { address, names: vec![format!("n{address}")], ports: Vec::new() }
    }

    #[test]
    fn keeps_addresses_until_snapshot_of_enabled_network_is_complete() {
        let directory = tempfile::tempdir().unwrap();
        let names = StableNames::default();
        let known = || Vec::from_iter(names.entries().into_keys().map(Ipv4Addr::to_bits));
        let part = |addresses, synced| WatchResponse { addresses, synced, ..Default::default() };
        let on = Some(Conditions::default());
        let mut addresses = Addresses::new(None, names.clone(), directory.path());
        addresses.apply(on, part(vec![named(1), named(2)], true));
        assert!(names.entries().values().all(|entry| !entry.is_translated));

        addresses.begin_snapshot();
        addresses.apply(None, part(Vec::new(), true));
        addresses.begin_snapshot();
        addresses.apply(on, part(vec![named(3)], false));
        assert_eq!(known(), [1, 2, 3]);
        addresses.apply(on, part(vec![named(2)], true));
        assert_eq!(known(), [2, 3]);
        addresses.apply(on, WatchResponse { removed_addresses: vec![3, 9], ..Default::default() });
        assert_eq!(known(), [2]);
    }

    #[test]
    fn restores_saved_names_and_drops_them_without_map() {
        let directory = tempfile::tempdir().unwrap();
        let saved = StableNames::default();
        let names = vec!["db".to_owned(), "alias".to_owned()];
        saved.insert(Ipv4Addr::new(10, 207, 0, 1), AddressNames { names, is_translated: true });
        names_file::save(directory.path(), &saved).unwrap();
        let restored = StableNames::default();
        names_file::load(directory.path(), &restored);
        assert_eq!(restored.entries(), saved.entries());
        Addresses::new(None, restored.clone(), directory.path());
        assert!(restored.entries().is_empty());
    }

    #[test]
    fn agent_without_tunnel_uses_only_backends_on_host_ports() {
        let [task, host] = [[10, 192, 0, 2], [192, 0, 2, 1]].map(Ipv4Addr::from);
        let backends = [task, host].map(|address| Backend { address: address.into(), port: 81 });
        let ports =
            vec![PortBackends { port: 80, backends: backends.into(), unconfirmed: Vec::new() }];
        let actual = ports_of(&StableAddress { ports, ..named(1) }, "10.192.0.0/12".parse().ok());
        let reachable = BTreeSet::from([SocketAddrV4::new(host, 81)]);
        assert_eq!(actual, Ports::from([(0, BTreeSet::new()), (80, reachable)]));
    }
}
