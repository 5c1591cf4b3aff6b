//! [`Accounting`]: attaches the programs, and adds, reads and removes tasks.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use mezzo_agent_ebpf_common::{
    Counters, Delays, DeviceKey, EVERY_TASK, PortSet, Settings, UNKNOWN_PROCESS,
};
use mezzo_agent_sys::bpf_link_info;
use parking_lot::Mutex;
use zerocopy::{FromBytes, IntoBytes};

use crate::error::{AdmitError, OpenError, ProgramFailure, ReadError};
use crate::events::{Events, LostEvents};
use crate::exclusive_ports::ExclusivePorts;
use crate::feature::{AttachPoint, Feature, PROGRAMS, ReuseOutcome, State, Status};
use crate::grant::{Devices, Grant, PortPolicy, SAFE_DEVICES};
use crate::host::{self, Root, TaskId};
use crate::load::{LoadedObject, links};
use crate::maps::{Maps, NamedMap};
use crate::object::Object;
use crate::pins::Pins;
use crate::provenance;
use crate::stable_addresses::{self, StableAddresses};
use crate::usage::{self, Usage};

/// Default maximum number of tasks. Each task takes about 9 KiB plus 0.5 KiB per CPU; each unused
/// slot takes 16 bytes in each of a few tables.
pub const CAPACITY: u32 = 16384;

/// Options for [`Accounting::open`].
#[derive(Clone, Debug)]
pub struct Options {
    /// The agent's cgroup in the v2 tree; tasks are its children.
    pub root: PathBuf,
    /// A sibling of `root` whose children are tasks too.
    pub second_root: Option<PathBuf>,
    /// The bpffs directory in which this agent pins its eBPF maps and links, such as
    /// `/sys/fs/bpf/mezzo/<name>`. It is created if it is missing.
    pub pins: PathBuf,
    /// Maximum number of tasks that the eBPF maps can hold. Maps that a previous run of the agent
    /// created keep their old capacity.
    pub capacity: u32,
    /// Also record a histogram of each task's run-queue delays (the time that a runnable process
    /// waits for a CPU).
    pub delays: bool,
    /// Ports of daemons on this machine; see [`Accounting::reserve_daemon_ports`].
    pub daemon_ports: Vec<u16>,
    /// Ports that the agent offers, if it protects them. Only the task that holds such a port may
    /// bind it. Meanwhile, the sockets of other tasks receive no datagrams or new connections
    /// there.
    pub offered_ports: Vec<u16>,
    /// The agent's policy. With [`PortPolicy::Enforce`], sockets also receive nothing at the
    /// offered ports that no task holds.
    pub port_policy: PortPolicy,
    /// The compiled eBPF programs to load.
    pub object: Object,
    /// Path of the kernel's type information (BTF).
    pub kernel_types: PathBuf,
}

impl Options {
    pub fn new(root: impl Into<PathBuf>, pins: impl Into<PathBuf>) -> Self {
        Options {
            root: root.into(),
            second_root: None,
            pins: pins.into(),
            capacity: CAPACITY,
            delays: true,
            daemon_ports: Vec::new(),
            offered_ports: Vec::new(),
            port_policy: PortPolicy::Protect,
            object: Object::embedded(),
            kernel_types: "/sys/kernel/btf/vmlinux".into(),
        }
    }
}

/// A task, with the ports and devices that it may use.
pub type Admission = (TaskId, Grant);

/// Handle to this agent's eBPF maps. Accounting and enforcement continue after it is dropped.
#[derive(Debug)]
pub struct Accounting {
    pins: Pins,
    /// The cgroups whose children are the tasks.
    roots: Vec<PathBuf>,
    maps: Maps,
    state: State,
    /// The keys of each task's entries in the eBPF device map. They are kept here because that map
    /// cannot be queried by task.
    devices: Mutex<HashMap<u64, Vec<DeviceKey>>>,
    /// Lock that serializes read-modify-write updates of the map of daemon ports.
    daemon_ports: Mutex<()>,
    exclusive_ports: Mutex<ExclusivePorts>,
}

impl Accounting {
    /// Adopts the eBPF programs and maps of the agent's previous run, or loads and attaches new
    /// programs. The `running` tasks are added to the maps before any program is attached. Tasks
    /// that are already in the maps but not in `running` are not removed; see
    /// [`tasks`](Self::tasks).
    ///
    /// # Errors
    /// Fails if eBPF cannot be used at all. If only some features do not work, the call succeeds
    /// and [`state`](Self::state) lists them.
    pub fn open(options: &Options, running: &[Admission]) -> Result<Self, OpenError> {
        host::require_capabilities()?;
        let root = Root::open(&options.root)?;
        let second_root = options.second_root.as_deref().map(Root::open).transpose()?;
        let roots = Vec::from_iter([&root].into_iter().chain(&second_root));
        let pins = Pins::open(&options.pins)?;

        let previous = provenance::read(&pins);
        let complete = previous == Some(provenance::record(&root, Some(&options.object)))
            && PROGRAMS.iter().all(|program| {
                links(program, &roots)
                    .all(|(link, root)| is_attached(program.attach_point, &link, &pins, root))
            });
        if complete {
            return Self::reuse(options, pins, running);
        }

        let root_changed = previous
            .is_some_and(|previous| (previous.root, previous.level) != (root.id, root.level));
        if root_changed {
            // The programs of the agent's previous run were attached to a root cgroup that no
            // longer exists. So the tasks of that run are gone too, and its pinned maps and links
            // can be deleted.
            pins.clear()?;
        }

        pins.inherit_maps(&stable_addresses::MAPS)?;
        let load = || {
            let types = &options.kernel_types;
            let capacity = options.capacity;
            LoadedObject::load(&options.object, &root, &pins, types, capacity)
        };
        let mut loaded = load()?;

        provenance::write(&pins, &root, None)?;
        let mut accounting = Self::with_maps(options, pins, running)?;
        let failures = loaded.attach(&roots, &accounting.pins);
        accounting.protect_ports(&options.offered_ports, running).map_err(OpenError::Admit)?;
        provenance::write(&accounting.pins, &root, Some(&options.object))?;

        let other_layout = accounting.pins.clear_other_layouts()?;
        accounting.state = State {
            reuse: match (previous, root_changed || other_layout) {
                (_, true) => ReuseOutcome::Renewed,
                (Some(_), false) => ReuseOutcome::Replaced,
                (None, false) => ReuseOutcome::Fresh,
            },
            features: statuses(&failures),
        };
        Ok(accounting)
    }

    fn reuse(options: &Options, pins: Pins, running: &[Admission]) -> Result<Self, OpenError> {
        let mut accounting = Self::with_maps(options, pins, running)?;
        accounting.protect_ports(&options.offered_ports, running).map_err(OpenError::Admit)?;
        accounting.pins.clear_other_layouts()?;
        accounting.state.reuse = ReuseOutcome::Reused;
        Ok(accounting)
    }

    /// Opens the pinned maps and adds the entries that must exist before the programs are attached.
    fn with_maps(options: &Options, pins: Pins, running: &[Admission]) -> Result<Self, OpenError> {
        let maps = Maps::open(&pins)?;
        let features = statuses(&BTreeMap::new());
        let state = State { reuse: ReuseOutcome::Fresh, features };

        let mut devices = HashMap::<u64, Vec<DeviceKey>>::new();
        let entries = maps.devices.map.visit_entries(|key, _| {
            if let Ok(key) = DeviceKey::read_from_bytes(key)
                && key.task != EVERY_TASK
            {
                devices.entry(key.task).or_default().push(key);
            }
        });
        entries.map_err(|source| OpenError::Pin {
            action: "read",
            path: pins.map("DEVICES"),
            source,
        })?;

        let accounting = Accounting {
            pins,
            roots: [&options.root].into_iter().chain(&options.second_root).cloned().collect(),
            maps,
            state,
            devices: Mutex::new(devices),
            daemon_ports: Mutex::default(),
            exclusive_ports: Mutex::new(ExclusivePorts::new(options.port_policy)),
        };

        if running.is_empty() {
            // No task is running, so reset the set of denied daemon ports; it may contain ports
            // that no daemon uses any more. While tasks run, the set is kept, because a master that
            // is currently down may still need its port.
            accounting.maps.set_daemon_ports(&PortSet::EMPTY).map_err(OpenError::Admit)?;
        }
        accounting.reserve_daemon_ports(&options.daemon_ports).map_err(OpenError::Admit)?;

        for device in &SAFE_DEVICES {
            let key = device.key(EVERY_TASK);
            accounting.maps.allow_device(&key, device.access.bits()).map_err(OpenError::Admit)?;
        }
        accounting.set_delay_histograms(options.delays).map_err(OpenError::Admit)?;

        for (task, grant) in running {
            accounting.write_entries(*task, grant, UNKNOWN_PROCESS).map_err(OpenError::Admit)?;
        }
        Ok(accounting)
    }

    /// Starts to protect the offered ports. Call it once the `running` tasks are in the maps and
    /// the current programs are attached: earlier programs may read the maps differently.
    fn protect_ports(&self, offered: &[u16], running: &[Admission]) -> Result<(), AdmitError> {
        let holders = running.iter().map(|(task, grant)| (*task, &grant.ports.ranges[..]));
        self.assign_ports(holders)
            .map_err(|source| self.maps.exclusive_ports.admit_error(source))?;
        self.maps.set_offered_ports(offered)
    }

    /// Replaces the port ranges that these tasks hold, with one update of the eBPF map.
    fn assign_ports<'a>(
        &self,
        holders: impl IntoIterator<Item = (TaskId, &'a [(u16, u16)])>,
    ) -> io::Result<()> {
        let mut exclusive = self.exclusive_ports.lock();
        for (task, ranges) in holders {
            exclusive.assign(task, ranges);
        }
        self.maps.set_exclusive_ports(exclusive.ports())
    }

    /// Returns the status of each eBPF feature, and whether the programs of the agent's previous
    /// run were reused or replaced.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns the maximum number of tasks. Maps taken over from an earlier agent keep their size,
    /// so the result may differ from [`Options::capacity`].
    pub fn capacity(&self) -> u32 {
        self.maps.counters.map.max_entries()
    }

    /// Adds a task before any process enters its cgroup. For a known task, updates the allowed
    /// ports and devices and keeps the counters.
    ///
    /// # Errors
    /// Fails if a map is full or cannot be updated. A new task is then removed from all maps.
    pub fn admit(&self, task: TaskId, grant: &Grant) -> Result<(), AdmitError> {
        let known = self.maps.counters.map.get(task.0.as_bytes()).ok().flatten().is_some();
        let outcome = self.write_entries(task, grant, 0).and_then(|()| {
            self.assign_ports([(task, &grant.ports.ranges[..])])
                .map_err(|source| self.maps.exclusive_ports.admit_error(source))
        });
        if outcome.is_err() && !known {
            // Roll back the partial entry, and report the original error.
            let _ = self.remove(task);
        }
        outcome
    }

    /// Writes a task's entries to the eBPF maps. For a new task, `first_pid` is the pid of its
    /// first process, or 0 if that process has not started yet.
    fn write_entries(&self, task: TaskId, grant: &Grant, first_pid: u32) -> Result<(), AdmitError> {
        self.maps.add_counters(task.0)?;

        let granted: &[_] = match &grant.devices {
            Devices::Unguarded => &[],
            Devices::Only(devices) => devices,
        };
        let mut keys_by_task = self.devices.lock();
        let keys = Vec::from_iter(granted.iter().map(|device| device.key(task.0)));
        let stale = Vec::from_iter(
            keys_by_task
                .get(&task.0)
                .into_iter()
                .flatten()
                .filter(|key| !keys.contains(key))
                .copied(),
        );

        // Remember the keys before inserting them into the eBPF device map, so that the entries can
        // still be found and removed if an insertion fails halfway.
        keys_by_task.entry(task.0).or_default().extend(&keys);
        for (device, key) in granted.iter().zip(&keys) {
            self.maps.allow_device(key, device.access.bits())?;
        }
        for key in stale {
            let removed = self.maps.devices.remove(key.as_bytes());
            removed.map_err(|error| AdmitError::Map { map: error.map, source: error.source })?;
        }

        if keys.is_empty() {
            keys_by_task.remove(&task.0);
        } else {
            keys_by_task.insert(task.0, keys);
        }
        drop(keys_by_task);

        if let Some(resolver) = grant.resolver {
            self.maps.resolvers.set(task.0.as_bytes(), resolver.record().as_bytes())?;
        }
        self.maps.guard_ports(task.0, &grant.ports.record())?;
        self.maps.guard_devices(task.0, matches!(grant.devices, Devices::Only(_)), first_pid)
    }

    /// Forbids all tasks to bind these ports, regardless of their
    /// [`PortPolicy`]. This keeps a task from impersonating a daemon while the
    /// daemon restarts. The ports stay forbidden until [`Accounting::open`] is called while no task
    /// is running.
    ///
    /// # Errors
    /// Fails if the map cannot be read or updated.
    pub fn reserve_daemon_ports(&self, ports: &[u16]) -> Result<(), AdmitError> {
        let _guard = self.daemon_ports.lock();
        let mut reserved = self.maps.daemon_ports()?;
        if ports.iter().all(|port| reserved.contains(*port)) {
            return Ok(());
        }

        for port in ports {
            reserved.insert(*port);
        }
        self.maps.set_daemon_ports(&reserved)
    }

    /// Removes a task after its last process has exited. Returns its final usage, or `None` if the
    /// task is unknown.
    ///
    /// # Errors
    /// Fails if a map cannot be read or updated. The call can be retried.
    pub fn remove(&self, task: TaskId) -> Result<Option<Usage>, ReadError> {
        let usage = self.usage(task)?;
        let key = task.0.as_bytes();
        let keys = self.devices.lock().remove(&task.0).unwrap_or_default();
        for key in keys {
            self.maps.devices.remove(key.as_bytes())?;
        }
        let maps = &self.maps;
        for map in [
            &maps.resolvers,
            &maps.datagram_clients,
            &maps.tasks,
            &maps.ports,
            &maps.delays,
            &maps.counters,
        ] {
            map.remove(key)?;
        }

        self.assign_ports([(task, &[][..])])
            .map_err(|source| maps.exclusive_ports.read_error(source))?;
        Ok(usage)
    }

    /// Returns a task's usage so far, or `None` if the task is unknown.
    ///
    /// # Errors
    /// Fails if a map cannot be read.
    pub fn usage(&self, task: TaskId) -> Result<Option<Usage>, ReadError> {
        let counters = &self.maps.counters;
        let delays = &self.maps.delays;
        let lookup = counters.map.get(task.0.as_bytes());
        let Some(bytes) = lookup.map_err(|source| counters.read_error(source))? else {
            return Ok(None);
        };

        let delay_bytes =
            delays.map.get(task.0.as_bytes()).map_err(|source| delays.read_error(source))?;
        Ok(Some(Usage {
            counters: usage::sum(&bytes, counters.map.copies()).unwrap_or_default(),
            delays: delay_bytes
                .and_then(|bytes| usage::sum(&bytes, delays.map.copies()))
                .unwrap_or_default(),
        }))
    }

    /// Returns the counters of all tasks, unordered. Takes only a few system calls.
    ///
    /// # Errors
    /// Fails if the map cannot be read.
    pub fn snapshot(&self) -> Result<Vec<(TaskId, Counters)>, ReadError> {
        entries(&self.maps.counters)
    }

    /// Returns the run-queue delay histograms of all tasks, unordered.
    ///
    /// # Errors
    /// Fails if the map cannot be read.
    pub fn delays(&self) -> Result<Vec<(TaskId, Delays)>, ReadError> {
        entries(&self.maps.delays)
    }

    /// Lists all tasks in the maps. A restarted agent should [`remove`](Self::remove) the tasks
    /// that it does not know: they ended while it was down, or never launched.
    ///
    /// # Errors
    /// Fails if a map cannot be read.
    pub fn tasks(&self) -> Result<Vec<TaskId>, ReadError> {
        let mut tasks = BTreeSet::new();
        // A partly added or removed task is in only some of the maps.
        for map in [&self.maps.counters, &self.maps.delays, &self.maps.ports, &self.maps.tasks] {
            let result = map.map.visit_entries(|key, _| {
                tasks.extend(u64::read_from_bytes(key).ok().map(TaskId));
            });
            result.map_err(|source| map.read_error(source))?;
        }
        tasks.extend(self.devices.lock().keys().copied().map(TaskId));
        Ok(tasks.into_iter().collect())
    }

    /// Opens the stream of events, which supports one reader at a time.
    ///
    /// # Errors
    /// Fails if the ring buffers cannot be mapped.
    pub fn events(&self) -> Result<Events, OpenError> {
        Events::open(&self.pins)
    }

    /// Opens the maps of stable addresses, which support one writer at a time.
    ///
    /// # Errors
    /// Fails if the maps cannot be read.
    pub fn stable_addresses(&self) -> Result<StableAddresses, OpenError> {
        StableAddresses::open(&self.pins, self.roots.clone())
    }

    /// Returns the number of events dropped because a ring buffer was full.
    ///
    /// # Errors
    /// Fails if the map cannot be read.
    pub fn lost_events(&self) -> Result<LostEvents, ReadError> {
        let map = &self.maps.lost;
        let read = |index: u32| {
            let values = map.map.get(index.as_bytes()).map_err(|source| map.read_error(source))?;
            let sum = values.and_then(|values| usage::sum::<u64>(&values, map.map.copies()));
            Ok(sum.unwrap_or_default())
        };
        Ok(LostEvents { denials: read(0)?, endings: read(1)? })
    }

    /// Enables or disables the run-queue delay histograms for all tasks.
    ///
    /// # Errors
    /// Fails if the map cannot be updated.
    pub fn set_delay_histograms(&self, enabled: bool) -> Result<(), AdmitError> {
        self.maps.configure(Settings { delays: u32::from(enabled), reserved: 0 })
    }

    /// Detaches all programs and deletes the maps, for an agent that leaves the host permanently.
    ///
    /// # Errors
    /// Fails if a pin cannot be removed.
    pub fn discard(&self) -> Result<(), OpenError> {
        self.pins.remove()
    }
}

/// Reads all entries of a per-CPU counter map, summed over the CPUs.
fn entries<T: FromBytes + IntoBytes + Default>(
    map: &NamedMap,
) -> Result<Vec<(TaskId, T)>, ReadError> {
    let copies = map.map.copies();
    let mut sums = Vec::new();
    let result = map.map.visit_entries(|key, values| {
        if let (Ok(task), Some(sum)) = (u64::read_from_bytes(key), usage::sum(values, copies)) {
            sums.push((TaskId(task), sum));
        }
    });
    result.map_err(|source| map.read_error(source))?;
    Ok(sums)
}

/// Detaches and deletes everything pinned in one agent's directory. Does nothing if the directory
/// is missing.
///
/// # Errors
/// Fails if a pin cannot be removed.
pub fn discard(pins: &Path) -> Result<(), OpenError> {
    if pins.is_dir() && host::is_bpffs(pins) { Pins::open(pins)?.remove() } else { Ok(()) }
}

/// Removes the pinned eBPF programs and maps of other agents whose root cgroup no longer exists.
/// The directory `agents` has one subdirectory per agent. `own_pins` is this agent's, which is
/// skipped.
///
/// # Errors
/// Fails if a pin cannot be removed.
pub fn discard_orphans(agents: &Path, own_pins: &Path) -> Result<(), OpenError> {
    let Ok(entries) = std::fs::read_dir(agents) else { return Ok(()) };
    for path in entries.filter_map(|entry| Some(entry.ok()?.path())) {
        if path != own_pins && path.is_dir() {
            Pins::remove_orphan(&path)?;
        }
    }
    Ok(())
}

/// Returns whether a program's link is pinned and still attached.
fn is_attached(attach_point: AttachPoint, program: &str, pins: &Pins, root: &Root) -> bool {
    let Some((link, _)) = pins.link(program) else { return false };
    match (attach_point, bpf_link_info(link.as_fd())) {
        (AttachPoint::Cgroup(_), Ok(info)) => info.cgroup == root.id,
        (_, info) => info.is_ok(),
    }
}

/// Derives the status of each feature from the programs that failed.
pub(crate) fn statuses(failures: &BTreeMap<&str, ProgramFailure>) -> BTreeMap<Feature, Status> {
    let status = |feature: Feature| {
        let reason = feature.programs().iter().find_map(|program| failures.get(program));
        reason.map_or(Status::On, |reason| Status::Off(reason.to_string()))
    };
    Feature::ALL.into_iter().map(|feature| (feature, status(feature))).collect()
}
