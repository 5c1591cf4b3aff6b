//! Access to the pinned eBPF maps.

use std::path::Path;
use std::time::Duration;

use mezzo_agent_ebpf_common::{Counters, Delays, DeviceKey, PortSet, Ports, Settings, Task};
use mezzo_agent_sys::BpfMap;
use nix::libc;
use zerocopy::{FromBytes, IntoBytes};

use crate::error::{AdmitError, OpenError, ReadError};
use crate::pins::Pins;

/// Delays between retries of an eBPF map update that failed with ENOMEM; half a second in total.
/// The kernel allocates map entries from a small pool that it refills asynchronously, so a burst of
/// updates can empty the pool even if the machine has plenty of memory.
const ENOMEM_RETRY_DELAYS: [Duration; 9] = [
    Duration::from_millis(1),
    Duration::from_millis(2),
    Duration::from_millis(4),
    Duration::from_millis(8),
    Duration::from_millis(16),
    Duration::from_millis(32),
    Duration::from_millis(64),
    Duration::from_millis(128),
    Duration::from_millis(256),
];

/// A map and its name.
#[derive(Debug)]
pub(crate) struct NamedMap {
    pub name: &'static str,
    pub map: BpfMap,
}

#[derive(Debug)]
pub(crate) struct Maps {
    pub tasks: NamedMap,
    pub counters: NamedMap,
    pub delays: NamedMap,
    pub ports: NamedMap,
    pub daemon_ports: NamedMap,
    pub offered_ports: NamedMap,
    pub exclusive_ports: NamedMap,
    pub devices: NamedMap,
    pub resolvers: NamedMap,
    pub datagram_clients: NamedMap,
    pub settings: NamedMap,
    pub lost: NamedMap,
}

impl Maps {
    pub fn open(pins: &Pins) -> Result<Self, OpenError> {
        let open = |name| NamedMap::open(pins, name);
        Ok(Maps {
            tasks: open("TASKS")?,
            counters: open("COUNTERS")?,
            delays: open("DELAYS")?,
            ports: open("PORTS")?,
            daemon_ports: open("DAEMON_PORTS")?,
            offered_ports: open("OFFERED_PORTS")?,
            exclusive_ports: open("EXCLUSIVE_PORTS")?,
            devices: open("DEVICES")?,
            resolvers: open("RESOLVERS")?,
            datagram_clients: open("DATAGRAM_CLIENTS")?,
            settings: open("SETTINGS")?,
            lost: open("LOST")?,
        })
    }

    /// Adds zeroed counters for a task, unless it has counters already.
    pub fn add_counters(&self, task: u64) -> Result<(), AdmitError> {
        let key = task.as_bytes();
        self.counters.insert_if_absent(key, Counters::default().as_bytes())?;
        self.delays.insert_if_absent(key, Delays::default().as_bytes())
    }

    pub fn guard_ports(&self, task: u64, ports: &Ports) -> Result<(), AdmitError> {
        self.ports.set(task.as_bytes(), ports.as_bytes())
    }

    /// Returns the ports of local daemons, which no task may bind.
    pub fn daemon_ports(&self) -> Result<PortSet, AdmitError> {
        let map = &self.daemon_ports;
        let bytes = map.map.get(0u32.as_bytes()).map_err(|source| map.admit_error(source))?;
        let ports = bytes.and_then(|bytes| PortSet::read_from_bytes(&bytes[..]).ok());
        Ok(ports.unwrap_or(PortSet::EMPTY))
    }

    pub fn set_daemon_ports(&self, ports: &PortSet) -> Result<(), AdmitError> {
        self.daemon_ports.set(0u32.as_bytes(), ports.as_bytes())
    }

    pub fn set_offered_ports(&self, ports: &[u16]) -> Result<(), AdmitError> {
        let mut set = PortSet::EMPTY;
        for port in ports {
            set.insert(*port);
        }
        self.offered_ports.set(0u32.as_bytes(), set.as_bytes())
    }

    pub fn set_exclusive_ports(&self, ports: &PortSet) -> std::io::Result<()> {
        self.exclusive_ports.map.set(0u32.as_bytes(), ports.as_bytes())
    }

    pub fn allow_device(&self, key: &DeviceKey, access: u32) -> Result<(), AdmitError> {
        self.devices.set(key.as_bytes(), access.as_bytes())
    }

    /// Enables or disables device access control for a task, and keeps the other fields of its map
    /// entry. `first_pid` is the pid of the task's first process; it is used only if the task has
    /// no entry yet.
    pub fn guard_devices(&self, task: u64, guard: bool, first_pid: u32) -> Result<(), AdmitError> {
        let key = task.as_bytes();
        let old = self.tasks.map.get(key).map_err(|source| self.tasks.admit_error(source))?;
        let old = old.and_then(|bytes| FromBytes::read_from_bytes(&bytes[..]).ok());
        let new = Task { first_process: first_pid, ..Task::default() };
        let state = Task { guard_devices: u32::from(guard), ..old.unwrap_or(new) };
        self.tasks.set(key, state.as_bytes())
    }

    pub fn configure(&self, settings: Settings) -> Result<(), AdmitError> {
        self.settings.set(0u32.as_bytes(), settings.as_bytes())
    }
}

/// Clears the map `RUNNING`, which tracks the task that runs on each CPU. The `sched_switch`
/// program maintains this map, so the entries are stale after that program was detached.
pub(crate) fn clear_running_map(pins: &Pins) -> std::io::Result<()> {
    let map = BpfMap::open(&pins.map("RUNNING"))?;
    map.set(0u32.as_bytes(), &vec![0; map.value_length() * map.copies()])
}

/// Clears the eBPF map of [`Options::offered_ports`](crate::Options::offered_ports) that an earlier
/// agent pinned in the directory `pins`. That agent's programs then stop guarding the offered
/// ports. Does nothing if the map is missing.
///
/// # Errors
/// Fails if the map cannot be opened or updated.
pub fn clear_offered_ports(pins: &Path) -> Result<(), OpenError> {
    let path = Pins::at(pins).map("OFFERED_PORTS");
    if !path.exists() {
        return Ok(());
    }
    BpfMap::open(&path)
        .and_then(|map| map.set(0u32.as_bytes(), PortSet::EMPTY.as_bytes()))
        .map_err(|source| OpenError::Pin { action: "clear", path, source })
}

impl NamedMap {
    pub fn open(pins: &Pins, name: &'static str) -> Result<Self, OpenError> {
        let path = pins.map(name);
        match BpfMap::open(&path) {
            Ok(map) => Ok(NamedMap { name, map }),
            Err(source) => Err(OpenError::Pin { action: "open", path, source }),
        }
    }

    /// Inserts or replaces an entry. In a per-CPU map, every CPU gets the same value.
    pub fn set(&self, key: &[u8], value: &[u8]) -> Result<(), AdmitError> {
        let mut values = Vec::with_capacity(self.map.value_length() * self.map.copies());
        for _ in 0..self.map.copies() {
            values.extend_from_slice(value);
        }

        let mut pauses = ENOMEM_RETRY_DELAYS.into_iter();
        loop {
            match (self.map.set(key, &values), pauses.next()) {
                (Err(error), Some(pause)) if error.raw_os_error() == Some(libc::ENOMEM) => {
                    std::thread::sleep(pause);
                }
                (outcome, _) => return outcome.map_err(|source| self.admit_error(source)),
            }
        }
    }

    fn insert_if_absent(&self, key: &[u8], value: &[u8]) -> Result<(), AdmitError> {
        let old = self.map.get(key).map_err(|source| self.admit_error(source))?;
        if old.is_some() { Ok(()) } else { self.set(key, value) }
    }

    pub fn admit_error(&self, source: std::io::Error) -> AdmitError {
        if source.raw_os_error() == Some(libc::E2BIG) {
            AdmitError::Full { map: self.name, capacity: self.map.max_entries() }
        } else {
            AdmitError::Map { map: self.name, source }
        }
    }

    pub fn read_error(&self, source: std::io::Error) -> ReadError {
        ReadError { map: self.name, source }
    }

    /// Removes an entry and returns whether it existed.
    pub fn remove(&self, key: &[u8]) -> Result<bool, ReadError> {
        self.map.remove(key).map_err(|source| self.read_error(source))
    }
}
