//! Keeps the eBPF maps and the DNS table equal to the master's stable addresses.
//!
//! An address enters the map before its names enter the table, and leaves it after them. So it
//! works whenever it resolves.
//!
//! Each port uses the first of these groups that is not empty: the confirmed backends whose
//! machines pass the agent's probes, the unconfirmed backends whose machines pass, and all
//! backends. A backend on a host port needs no tunnel, so it fails only if its machine is wholly
//! silent.
//!
//! While the agent or all masters are down, the pinned maps keep the last backends, so a backend
//! that ends meanwhile still gets its share of new connections. An agent that restarts without a
//! master reads the names from `stable-names`, and the backends that it was avoiding return only
//! with the master.
//!
//! If the map is full, lists stop growing, and new names resolve to their instances. Without the
//! eBPF feature `addresses`, all names do, and literal VIPs and 127.0.0.11 do not work. The hooks
//! of an earlier run then keep outdated backends, so restart the tasks after `--ebpf=off`.
//!
//! A new TCP connection goes to a random ready instance, and to a silent machine only as the last
//! resort. The connections of an ended instance get a reset at their next packet. A UDP socket
//! stays with one instance for each port of the server, and only replies from that port come from
//! the stable address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::time::Instant;

use mezzo_agent_accounting::{AddressError, StableAddresses};
use mezzo_agent_dns::{AddressNames, StableNames};
use mezzo_agent_network::{Ipv4Net, PeerVerdicts};
use mezzo_proto::internal::v1::{Backend, PortBackends, StableAddress, WatchResponse};
use mezzo_telemetry::chain;

use super::state_files;
use super::usage::Usage;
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
    has_unsaved_roles: bool,
    conditions: Option<Conditions>,
    verdicts: PeerVerdicts,
    usage: Usage,
    /// The latest news of each address.
    announced: BTreeMap<Ipv4Addr, StableAddress>,
    /// The addresses that only earlier streams have announced.
    leftovers: BTreeSet<Ipv4Addr>,
    /// True if a snapshot has ended, and the addresses that it lacks are not removed yet.
    needs_sweep: bool,
    /// The addresses that the map lacks in whole or in part, usually because it is full.
    incomplete: BTreeSet<Ipv4Addr>,
}

impl Addresses {
    /// Takes over the maps, the names and the verdicts of the agent's previous run.
    pub(super) fn new(
        maps: Option<StableAddresses>,
        names: StableNames,
        runtime_dir: &Path,
        verdicts: PeerVerdicts,
    ) -> Self {
        let mut has_unsaved_names = false;
        for address in names.entries().into_keys() {
            if maps.as_ref().is_none_or(|maps| maps.frontends_of(address).next().is_none()) {
                has_unsaved_names |= names.remove(address);
            }
        }

        let mut announced = maps.as_ref().map(|maps| inherited(maps, &names)).unwrap_or_default();
        let mut roles: BTreeMap<Ipv4Addr, _> = state_files::load(runtime_dir, state_files::ROLES);
        for (address, entry) in &mut announced {
            entry.roles = roles.remove(address).unwrap_or_default();
        }

        Self {
            maps,
            names,
            runtime_dir: runtime_dir.to_owned(),
            has_unsaved_names,
            has_unsaved_roles: false,
            conditions: None,
            verdicts,
            usage: Usage::default(),
            announced,
            leftovers: BTreeSet::new(),
            needs_sweep: false,
            incomplete: BTreeSet::new(),
        }
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &StableAddress> {
        self.announced.values()
    }

    /// Starts a new stream. The present addresses keep working until its snapshot is complete.
    pub(super) fn begin_snapshot(&mut self) {
        self.leftovers = self.announced.keys().copied().collect();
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
        for mut entry in response.addresses {
            entry.names.append(&mut entry.udp_names);
            let address = Ipv4Addr::from_bits(entry.address);
            self.has_unsaved_roles |=
                self.announced.get(&address).is_none_or(|old| old.roles != entry.roles);
            self.announced.insert(address, entry);
            self.leftovers.remove(&address);
            changed.insert(address);
        }

        if self.conditions != Some(conditions) {
            self.configure(conditions);
            changed.extend(self.announced.keys());
        }
        if std::mem::take(&mut self.needs_sweep) {
            self.announced.retain(|address, _| !self.leftovers.contains(address));
            changed.append(&mut self.leftovers);
        }

        self.update_all(changed);
        self.save_roles();
    }

    /// Chooses all backends again, if the results of the probes have changed. Blocks.
    pub(super) fn set_verdicts(&mut self, verdicts: PeerVerdicts) {
        if self.verdicts != verdicts {
            self.verdicts = verdicts;
            self.update_all(self.announced.keys().copied().collect());
        }
    }

    /// Returns the backends of the addresses that this agent's tasks use, the most important first.
    /// Blocks.
    pub(super) fn used_backends(&mut self, now: Instant) -> Result<Vec<Ipv4Addr>, AddressError> {
        if let Some(maps) = &self.maps {
            self.usage.record(now, maps.take_used()?);
        }
        Ok(self.usage.backends(&self.announced))
    }

    fn update_all(&mut self, mut changed: BTreeSet<Ipv4Addr>) {
        for &address in &changed {
            self.update(address);
        }
        // The changes may have made room in a full map.
        while let Some(&address) = self.incomplete.first()
            && self.update(address)
        {
            changed.insert(address);
        }

        if let Some(maps) = &self.maps
            && !changed.is_empty()
            && let Err(error) = maps.reconnect(&changed)
        {
            let error = chain(&error).to_string();
            tracing::warn!(error, "connected UDP sockets may keep backends that have ended");
        }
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
            let unreachable = self.conditions.unwrap_or_default().unreachable;
            let ports = ports_of(entry, unreachable, &self.verdicts);
            outcome = write_ports(maps, address, &ports);
            names.is_translated = maps.frontends_of(address).count() == ports.len();
        }
        self.has_unsaved_names |= self.names.insert(address, names);

        let has_backends = entry.ports.iter().any(|list| !list.backends.is_empty());
        self.names.set_has_backends(address, has_backends);
        outcome
    }

    fn save_roles(&mut self) {
        if std::mem::take(&mut self.has_unsaved_roles) {
            let roles = self.announced.iter().map(|(address, entry)| (address, &entry.roles));
            state_files::save(&self.runtime_dir, state_files::ROLES, &BTreeMap::from_iter(roles));
        }
    }

    fn save_names(&mut self) {
        if std::mem::take(&mut self.has_unsaved_names)
            && let Err(error) = names_file::save(&self.runtime_dir, &self.names)
        {
            tracing::warn!(%error, "could not save the names of stable addresses");
        }
    }
}

/// Reads the addresses of the agent's previous run, so that probes take effect without a master.
fn inherited(maps: &StableAddresses, names: &StableNames) -> BTreeMap<Ipv4Addr, StableAddress> {
    let mut names = names.entries();
    let mut addresses = BTreeMap::new();
    for frontend in maps.frontends() {
        let address = *frontend.ip();
        let entry = addresses.entry(address).or_insert_with(|| StableAddress {
            address: address.to_bits(),
            names: names.remove(&address).map(|entry| entry.names).unwrap_or_default(),
            ..StableAddress::default()
        });

        let backends = maps
            .backends_of(frontend)
            .map(|backend| Backend { address: backend.ip().to_bits(), port: backend.port().into() })
            .collect();
        let port = frontend.port().into();
        entry.ports.push(PortBackends { port, backends, unconfirmed: Vec::new() });
    }
    addresses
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

fn ports_of(entry: &StableAddress, unreachable: Option<Ipv4Net>, verdicts: &PeerVerdicts) -> Ports {
    let mut ports = Ports::new();
    // Refuse all other ports, except at a literal address, which may also belong to a real machine.
    if !entry.names.is_empty() {
        ports.insert(0, BTreeSet::new());
    }

    for list in &entry.ports {
        let Ok(port) = u16::try_from(list.port) else { continue };
        ports.insert(port, choose_backends(list, unreachable, verdicts));
    }
    ports
}

/// Returns the backends that get the new connections to one port.
fn choose_backends(
    list: &PortBackends,
    unreachable: Option<Ipv4Net>,
    verdicts: &PeerVerdicts,
) -> BTreeSet<SocketAddrV4> {
    let routable = |backend: &Backend| {
        let address = Ipv4Addr::from_bits(backend.address);
        let port = u16::try_from(backend.port).ok()?;
        let has_route = unreachable.is_none_or(|range| !range.contains(&address));
        has_route.then_some(SocketAddrV4::new(address, port))
    };

    for backends in [&list.backends, &list.unconfirmed] {
        let mut passing = BTreeSet::from_iter(backends.iter().filter_map(routable));
        passing.retain(|backend| verdicts.passes(*backend.ip()));
        if !passing.is_empty() {
            return passing;
        }
    }

    // The probes can be wrong, for example if only the peer's agent hangs.
    list.backends.iter().chain(&list.unconfirmed).filter_map(routable).collect()
}

#[cfg(test)]
mod tests {
    use mezzo_agent_network::{PathFault, Peer};

    use super::*;

    fn named(address: u32) -> StableAddress {
        StableAddress { address, names: vec![format!("n{address}")], ..StableAddress::default() }
    }

    #[test]
    fn keeps_addresses_until_snapshot_of_enabled_network_is_complete() {
        let directory = tempfile::tempdir().unwrap();
        let names = StableNames::default();
        let known = || Vec::from_iter(names.entries().into_keys().map(Ipv4Addr::to_bits));
        let part = |addresses, synced| WatchResponse { addresses, synced, ..Default::default() };
        let on = Some(Conditions::default());
        let mut addresses =
            Addresses::new(None, names.clone(), directory.path(), PeerVerdicts::default());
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
        Addresses::new(None, restored.clone(), directory.path(), PeerVerdicts::default());
        assert!(restored.entries().is_empty());
    }

    #[test]
    fn prefers_passing_backends_and_then_confirmed_backends() {
        // The port of a backend is the number of its machine. Machine 2 has a host port.
        let backend = |address, port| Backend { address: u32::from_be_bytes(address), port };
        let list = PortBackends {
            port: 80,
            backends: vec![backend([10, 1, 0, 9], 1), backend([192, 0, 2, 2], 2)],
            unconfirmed: vec![backend([10, 3, 0, 9], 3)],
        };
        let mut verdicts = PeerVerdicts::default();
        let mut fail = |machine: u8, fault| {
            let subnet = Ipv4Net::new_assert([10, machine, 0, 0].into(), 22);
            let address = [192, 0, 2, machine].into();
            verdicts.insert(&Peer { subnet, address, mtu: 1500, hostname: String::new() }, fault);
            Vec::from_iter(choose_backends(&list, None, &verdicts).iter().map(SocketAddrV4::port))
        };

        assert_eq!(fail(2, PathFault::OneWay), [1, 2]);
        assert_eq!(fail(1, PathFault::Mtu), [2]);
        assert_eq!(fail(2, PathFault::Silent), [3]);
        assert_eq!(fail(3, PathFault::Silent), [1, 3, 2]);
    }

    #[test]
    fn agent_without_tunnel_uses_only_backends_on_host_ports() {
        let [task, host] = [[10, 192, 0, 2], [192, 0, 2, 1]].map(Ipv4Addr::from);
        let backends = [task, host].map(|address| Backend { address: address.into(), port: 81 });
        let ports =
            vec![PortBackends { port: 80, backends: backends.into(), unconfirmed: Vec::new() }];
        let actual = ports_of(
            &StableAddress { ports, ..named(1) },
            "10.192.0.0/12".parse().ok(),
            &PeerVerdicts::default(),
        );
        let reachable = BTreeSet::from([SocketAddrV4::new(host, 81)]);
        assert_eq!(actual, Ports::from([(0, BTreeSet::new()), (80, reachable)]));
    }
}
