//! All maps. They outlive the agent: each is pinned under its name.
//!
//! A map has entries only for the tasks that the agent has added, so that no task can fill it.

use aya_ebpf::bindings::BPF_F_NO_PREALLOC;
use aya_ebpf::btf_maps::SkStorage;
use aya_ebpf::macros::{btf_map, map};
use aya_ebpf::maps::{Array, HashMap, PerCpuArray, PerCpuHashMap, RingBuf};
use mezzo_agent_ebpf_common::{
    AddressFilter, Backend, ClusterNetwork, Counters, Delays, DeviceKey, PortSet, Ports,
    Provenance, Resolver, Running, Settings, Slot, Task,
};

use crate::addresses::Translation;
use crate::datagrams::Peers;

/// Default capacity; the loader can override it.
const TASKS_MAX: u32 = 4096;
const DEVICES_MAX: u32 = 65_536;
const BACKENDS_MAX: u32 = 65_536;
const USED_ADDRESSES_MAX: u32 = 1024;
/// Size of the ring buffer for denials; a power of two. Events that do not fit are dropped and
/// counted.
const DENIALS_BYTES: u32 = 256 * 1024;
/// Size of the ring buffer for exits and OOM kills; a power of two. It is separate so that denials
/// cannot fill it.
const ENDINGS_BYTES: u32 = 256 * 1024;

#[map]
pub static TASKS: HashMap<u64, Task> = HashMap::pinned(TASKS_MAX, BPF_F_NO_PREALLOC);

#[map]
pub static COUNTERS: PerCpuHashMap<u64, Counters> =
    PerCpuHashMap::pinned(TASKS_MAX, BPF_F_NO_PREALLOC);

#[map]
pub static DELAYS: PerCpuHashMap<u64, Delays> = PerCpuHashMap::pinned(TASKS_MAX, BPF_F_NO_PREALLOC);

#[map]
pub static PORTS: HashMap<u64, Ports> = HashMap::pinned(TASKS_MAX, BPF_F_NO_PREALLOC);

/// Ports of the agent and of masters on this machine. No task may bind them, whatever its policy
/// is.
#[map]
pub static DAEMON_PORTS: Array<PortSet> = Array::pinned(1, 0);

/// Ports that the agent offers. Only the task that holds such a port may bind it. The set is empty
/// if the agent does not protect its ports.
#[map]
pub static OFFERED_PORTS: Array<PortSet> = Array::pinned(1, 0);

/// Ports at which only the task that holds the port receives traffic, if they are also in
/// `OFFERED_PORTS`.
#[map]
pub static EXCLUSIVE_PORTS: Array<PortSet> = Array::pinned(1, 0);

#[map]
pub static DEVICES: HashMap<DeviceKey, u32> = HashMap::pinned(DEVICES_MAX, BPF_F_NO_PREALLOC);

#[map]
pub static BACKENDS: HashMap<Slot, Backend> = HashMap::pinned(BACKENDS_MAX, BPF_F_NO_PREALLOC);

/// The stable addresses to which tasks have connected since the agent last emptied this map. If it
/// is full, the agent only learns of an address later.
#[map]
pub static USED_ADDRESSES: HashMap<u32, u8> = HashMap::pinned(USED_ADDRESSES_MAX, 0);

#[map]
pub static CLUSTER_NETWORK: Array<ClusterNetwork> = Array::pinned(1, 0);

/// The kernel stores each entry in its socket, and frees it with the socket.
#[btf_map]
pub static TRANSLATIONS: SkStorage<Translation> = SkStorage::new();

#[btf_map]
pub static DATAGRAM_PEERS: SkStorage<Peers> = SkStorage::new();

/// The stable addresses to which each task has ever connected a UDP socket.
#[map]
pub static DATAGRAM_CLIENTS: HashMap<u64, AddressFilter> =
    HashMap::pinned(TASKS_MAX, BPF_F_NO_PREALLOC);

#[map]
pub static RESOLVERS: HashMap<u64, Resolver> = HashMap::pinned(TASKS_MAX, BPF_F_NO_PREALLOC);

/// The name of this map is fixed, because an agent reads the record that an earlier release has
/// pinned.
#[map]
pub static ABOUT: Array<Provenance> = Array::pinned(1, 0);

#[map]
pub static SETTINGS: Array<Settings> = Array::pinned(1, 0);

#[map]
pub static RUNNING: PerCpuArray<Running> = PerCpuArray::pinned(1, 0);

/// Per-CPU counts of events dropped from a full `DENIALS` (index 0) or `ENDINGS` (index 1).
#[map]
pub static LOST: PerCpuArray<u64> = PerCpuArray::pinned(2, 0);

#[map]
pub static DENIALS: RingBuf = RingBuf::pinned(DENIALS_BYTES, 0);

#[map]
pub static ENDINGS: RingBuf = RingBuf::pinned(ENDINGS_BYTES, 0);
