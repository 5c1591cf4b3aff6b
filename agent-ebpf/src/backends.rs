//! Chooses a backend of a stable address, while the agent may be changing the list.
//!
//! The address 0 stands for a missing backend. The compiler may copy the undefined content of a
//! `None`, which the verifier rejects.

use aya_ebpf::helpers::generated::bpf_get_prandom_u32;
use mezzo_agent_ebpf_common::{ANY_PORT, Backend, Slot, policy};

use crate::maps::{BACKENDS, CLUSTER_NETWORK, PORTS};

/// Maximum number of times that a slot is read again. One update of the slot spoils at most two
/// comparisons.
const REREADS_MAX: usize = 4;
/// Number of entries among which a backend that has changed its position is searched. In a longer
/// list, its sockets may get another backend.
const SEARCHED_MAX: u16 = 32;
/// The first byte of a loopback address.
const LOOPBACK: u8 = 127;
/// No socket can listen on port 0, so the client gets ECONNREFUSED at once. A denial by the hook
/// would give EPERM.
pub const CLOSED_PORT: Endpoint =
    Endpoint { address: u32::from_ne_bytes([LOOPBACK, 0, 0, 1]), port: 0 };

/// An IPv4 address and a port, in network byte order.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(C)]
pub struct Endpoint {
    pub address: u32,
    pub port: u16,
}

/// A backend, and its position in its list.
#[derive(Clone, Copy)]
pub struct Choice {
    pub backend: Endpoint,
    pub index: u16,
}

impl Choice {
    pub const MISSING: Choice = Choice { backend: Endpoint { address: 0, port: 0 }, index: 0 };

    #[inline(always)]
    pub fn is_missing(&self) -> bool {
        self.backend.address == 0
    }
}

/// The backends of a stable address and port.
pub struct List {
    /// The key of the first entry.
    slot: Slot,
    first: Backend,
    requested_port: u16,
}

impl List {
    /// Returns `None` if `requested` is not a stable address.
    #[inline(always)]
    pub fn of(requested: Endpoint) -> Option<List> {
        let mut slot = Slot { address: requested.address, port: requested.port, index: 0 };
        let mut first = read(&slot);
        if first.count == 0 {
            slot.port = ANY_PORT;
            first = read(&slot);
        }
        (first.count != 0).then_some(List { slot, first, requested_port: requested.port })
    }

    /// Returns a random backend for `task`.
    #[inline(always)]
    pub fn choose(&self, task: u64) -> Choice {
        // SAFETY: the helper takes no arguments.
        let random = unsafe { bpf_get_prandom_u32() };
        let index = random.checked_rem(u32::from(self.first.count)).unwrap_or(0) as u16;

        let mut entry = self.get(index);
        // The slot is missing if the list has just become shorter.
        if entry.address == 0 {
            entry = self.first;
        }
        Choice { backend: self.endpoint(entry, task), index }
    }

    /// Returns the `former` backend if it is still in the list, and otherwise a random backend.
    #[inline(always)]
    pub fn keep_or_choose(&self, former: Choice, task: u64) -> Choice {
        if former.is_missing() {
            return self.choose(task);
        }
        if self.endpoint(self.get(former.index), task) == former.backend {
            return former;
        }

        // The agent fills the place of a removed backend with the last backend.
        for index in 0..SEARCHED_MAX {
            let entry = decode(read_word(&Slot { index, ..self.slot }));
            if entry.address == former.backend.address && self.port(entry) == former.backend.port {
                return Choice { index, ..former };
            }
        }
        self.choose(task)
    }

    #[inline(always)]
    fn get(&self, index: u16) -> Backend {
        if index == 0 { self.first } else { read(&Slot { index, ..self.slot }) }
    }

    #[inline(always)]
    fn endpoint(&self, entry: Backend, task: u64) -> Endpoint {
        Endpoint { address: seen_from_task(entry.address, task), port: self.port(entry) }
    }

    #[inline(always)]
    fn port(&self, entry: Backend) -> u16 {
        if entry.port == ANY_PORT { self.requested_port } else { entry.port }
    }
}

/// Reads a slot until two results agree. A lookup can miss an entry that is being replaced, and the
/// kernel can reuse the memory of the old entry for another address at once.
#[inline(always)]
fn read(slot: &Slot) -> Backend {
    let mut word = read_word(slot);
    for _ in 0..REREADS_MAX {
        let again = read_word(slot);
        if again == word {
            break;
        }
        word = again;
    }
    decode(word)
}

#[inline(always)]
fn decode(word: u64) -> Backend {
    // SAFETY: a backend consists of integers, without padding.
    unsafe { core::mem::transmute::<u64, Backend>(word) }
}

/// Returns 0 if the slot is missing.
#[inline(always)]
fn read_word(slot: &Slot) -> u64 {
    let Some(backend) = BACKENDS.get_ptr(slot) else { return 0 };
    // SAFETY: the pointer refers to a map value, which is aligned to 8 bytes.
    unsafe { backend.cast::<u64>().read_volatile() }
}

/// Replaces the address of an agent on loopback by the gateway, if `task` has its own loopback
/// interface.
#[inline(always)]
fn seen_from_task(address: u32, task: u64) -> u32 {
    if address.to_ne_bytes()[0] != LOOPBACK {
        return address;
    }
    let Some(ports) = PORTS.get_ptr(task) else { return address };
    // SAFETY: the pointer refers to a map value.
    if unsafe { (*ports).policy } != policy::OWN_NETWORK {
        return address;
    }

    match CLUSTER_NETWORK.get(0) {
        Some(network) if network.gateway != 0 => network.gateway,
        _ => address,
    }
}
