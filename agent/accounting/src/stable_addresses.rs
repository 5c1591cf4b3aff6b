//! [`StableAddresses`]: the lists of backends from which the `connect` programs choose.
//!
//! A list has one map entry for each backend, and its first entry also holds the length. Entries
//! are written before the length covers them, and deleted after it has ceased to. So a `connect`
//! finds a backend of the old or the new list at every step, also if the agent is killed between
//! two steps.
//!
//! The hooks are attached to the agent's cgroup. They serve tasks on every network, but not the
//! host's own programs. `getpeername` reports the stable address, whereas `ss` and `tcpdump` show
//! the backend. `bpftool map dump pinned` shows the map `BACKENDS`, which holds 16 times
//! `--ebpf-capacity` entries.
//!
//! `connect` also turns on TCP keepalive after 15 idle seconds (Linux 6.1), unless the socket has
//! its own `TCP_KEEPIDLE`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;

use mezzo_agent_ebpf_common::{Backend, ClusterNetwork, Slot};
use zerocopy::{FromBytes, IntoBytes};

use crate::datagram_sockets::DatagramSockets;
use crate::error::{AddressError, OpenError};
use crate::maps::NamedMap;
use crate::pins::Pins;

/// The maps whose content comes from the master, from launches or from open sockets, so that a
/// starting agent cannot restore it.
pub(crate) const MAPS: [&str; 6] = [
    "BACKENDS",
    "CLUSTER_NETWORK",
    "DATAGRAM_CLIENTS",
    "DATAGRAM_PEERS",
    "RESOLVERS",
    "TRANSLATIONS",
];

/// The only entry of a list without backends.
const REFUSAL: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0);

/// The writer of the maps of stable addresses. The addresses keep working after it is dropped.
///
/// A *frontend* is a stable address with a port, or with port 0 for all ports that have no frontend
/// of their own.
#[derive(Debug)]
pub struct StableAddresses {
    backends: NamedMap,
    network: NamedMap,
    used: NamedMap,
    datagram_sockets: DatagramSockets,
    /// A copy of the map, by frontend and index.
    lists: BTreeMap<SocketAddrV4, BTreeMap<u16, Backend>>,
}

impl StableAddresses {
    pub(crate) fn open(pins: &Pins, roots: Vec<PathBuf>) -> Result<Self, OpenError> {
        let backends = NamedMap::open(pins, "BACKENDS")?;
        let mut lists = BTreeMap::<_, BTreeMap<_, _>>::new();
        let read = backends.map.visit_entries(|key, value| {
            if let Ok(slot) = Slot::read_from_bytes(key)
                && let Ok(backend) = Backend::read_from_bytes(value)
            {
                let list = lists.entry(decode(slot.address, slot.port)).or_default();
                list.insert(slot.index, backend);
            }
        });
        let path = pins.map(backends.name);
        read.map_err(|source| OpenError::Pin { action: "read", path, source })?;

        let network = NamedMap::open(pins, "CLUSTER_NETWORK")?;
        let used = NamedMap::open(pins, "USED_ADDRESSES")?;
        let datagram_sockets =
            DatagramSockets::new(NamedMap::open(pins, "DATAGRAM_CLIENTS")?, roots);
        Ok(Self { backends, network, used, datagram_sockets, lists })
    }

    /// Returns all frontends, including those of the agent's previous run.
    pub fn frontends(&self) -> impl Iterator<Item = SocketAddrV4> {
        self.lists.keys().copied()
    }

    /// Returns the frontends of one address.
    pub fn frontends_of(&self, address: Ipv4Addr) -> impl Iterator<Item = SocketAddrV4> {
        let ports = SocketAddrV4::new(address, 0)..=SocketAddrV4::new(address, u16::MAX);
        self.lists.range(ports).map(|(frontend, _)| *frontend)
    }

    /// Returns the present backends of a frontend.
    pub fn backends_of(&self, frontend: SocketAddrV4) -> impl Iterator<Item = SocketAddrV4> {
        let entries = self.lists.get(&frontend).into_iter().flat_map(BTreeMap::values);
        entries.map(|entry| decode(entry.address, entry.port)).filter(|backend| *backend != REFUSAL)
    }

    /// Returns the stable addresses to which tasks have connected since the previous call.
    ///
    /// # Errors
    /// Fails if the map cannot be read or updated.
    pub fn take_used(&self) -> Result<Vec<Ipv4Addr>, AddressError> {
        let mut used = Vec::new();
        let read = self.used.map.visit_entries(|key, _| {
            used.extend(<[u8; 4]>::try_from(key).map(Ipv4Addr::from));
        });
        read.map_err(AddressError::Update)?;

        for address in &used {
            self.used.map.remove(&address.octets()).map_err(AddressError::Update)?;
        }
        Ok(used)
    }

    /// Replaces the backends of a frontend; an empty set refuses connections. A backend with port 0
    /// keeps the client's port. Takes at most three system calls for each added or removed backend,
    /// and uses at most 65,535 backends.
    ///
    /// # Errors
    /// Fails if the map cannot be updated. If it is full, the frontend gets the backends that fit.
    pub fn set(
        &mut self,
        frontend: SocketAddrV4,
        backends: &BTreeSet<SocketAddrV4>,
    ) -> Result<(), AddressError> {
        self.change(frontend, |list| list.replace(backends))
    }

    /// Stops translating a frontend.
    ///
    /// # Errors
    /// Fails if the map cannot be updated.
    pub fn remove(&mut self, frontend: SocketAddrV4) -> Result<(), AddressError> {
        self.change(frontend, |list| list.truncate(0))
    }

    /// Moves the UDP sockets that are connected to these addresses to a present backend, in the
    /// background. Call it after the backends have changed.
    ///
    /// # Errors
    /// Fails if the tasks with such sockets cannot be found.
    pub fn reconnect(&self, addresses: &BTreeSet<Ipv4Addr>) -> Result<(), AddressError> {
        self.datagram_sockets.reconnect(addresses).map_err(AddressError::Reconnect)
    }

    fn change(
        &mut self,
        frontend: SocketAddrV4,
        change: impl FnOnce(&mut List<'_>) -> Result<(), AddressError>,
    ) -> Result<(), AddressError> {
        let entries = self.lists.remove(&frontend).unwrap_or_default();
        let mut list = List { map: &self.backends, frontend, entries };
        let outcome = change(&mut list);
        if !list.entries.is_empty() {
            self.lists.insert(frontend, list.entries);
        }
        outcome
    }

    /// Sets the UDP port to which no task may send, and the address at which tasks with their own
    /// network reach backends on the host's loopback interface.
    ///
    /// # Errors
    /// Fails if the map cannot be updated.
    pub fn configure(
        &self,
        tunnel_port: Option<u16>,
        gateway: Option<Ipv4Addr>,
    ) -> Result<(), AddressError> {
        let network = ClusterNetwork {
            gateway: gateway.map_or(0, encode),
            tunnel_port: tunnel_port.unwrap_or(0).to_be(),
            reserved: 0,
        };
        Ok(self.network.set(0u32.as_bytes(), network.as_bytes())?)
    }
}

/// The map entries of one frontend.
struct List<'a> {
    map: &'a NamedMap,
    frontend: SocketAddrV4,
    entries: BTreeMap<u16, Backend>,
}

impl List<'_> {
    fn replace(&mut self, backends: &BTreeSet<SocketAddrV4>) -> Result<(), AddressError> {
        let old = self.entries.values().map(|backend| decode(backend.address, backend.port));
        let arranged = arrange(old, backends);
        let (&first, rest) = arranged.split_first().unwrap_or((&REFUSAL, &[]));
        if self.entries.is_empty() {
            // The other entries must not take the last free entry of the map.
            self.write(0, first, 1)?;
        }

        let mut count = 1;
        let mut outcome = Ok(());
        for &backend in rest {
            outcome = self.write(count, backend, 0);
            if outcome.is_err() {
                break;
            }
            count += 1;
        }

        self.write(0, first, count)?;
        self.truncate(count)?;
        outcome
    }

    fn write(&mut self, index: u16, backend: SocketAddrV4, count: u16) -> Result<(), AddressError> {
        let entry = Backend { address: encode(*backend.ip()), port: backend.port().to_be(), count };
        if self.entries.get(&index) != Some(&entry) {
            self.map.set(self.slot(index).as_bytes(), entry.as_bytes())?;
            self.entries.insert(index, entry);
        }
        Ok(())
    }

    fn truncate(&mut self, count: u16) -> Result<(), AddressError> {
        while let Some((&index, _)) = self.entries.last_key_value()
            && index >= count
        {
            self.map.map.remove(self.slot(index).as_bytes()).map_err(AddressError::Update)?;
            self.entries.remove(&index);
        }
        Ok(())
    }

    fn slot(&self, index: u16) -> Slot {
        Slot { address: encode(*self.frontend.ip()), port: self.frontend.port().to_be(), index }
    }
}

/// Orders `backends` so that as many as possible keep their index in the `old` list.
fn arrange(
    mut old: impl Iterator<Item = SocketAddrV4>,
    backends: &BTreeSet<SocketAddrV4>,
) -> Vec<SocketAddrV4> {
    let mut unplaced = backends.clone();
    let mut kept = Vec::new();
    for _ in 0..backends.len().min(u16::MAX.into()) {
        kept.push(old.next().and_then(|backend| unplaced.take(&backend)));
    }
    kept.into_iter().filter_map(|backend| backend.or_else(|| unplaced.pop_first())).collect()
}

fn encode(address: Ipv4Addr) -> u32 {
    address.to_bits().to_be()
}

fn decode(address: u32, port: u16) -> SocketAddrV4 {
    SocketAddrV4::new(u32::from_be(address).into(), u16::from_be(port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remaining_backends_keep_their_indexes() {
        let backend = |port: &u16| SocketAddrV4::new(Ipv4Addr::LOCALHOST, *port);
        let cases: [(&[u16], &[u16]); 5] = [
            (&[], &[1, 2]),
            (&[3, 2], &[3, 2, 1]),
            (&[1, 2, 3, 4], &[4, 2, 3]),
            (&[1, 2, 3], &[1, 9, 3]),
            // An agent that is killed during a change can leave a backend in two entries.
            (&[1, 3, 3], &[1, 3, 2]),
        ];

        for (old, new) in cases {
            let arranged = arrange(old.iter().map(backend), &new.iter().map(backend).collect());
            assert_eq!(Vec::from_iter(arranged.iter().map(SocketAddrV4::port)), new);
        }
    }
}
