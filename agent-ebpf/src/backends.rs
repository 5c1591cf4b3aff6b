//! Chooses a backend of a stable address, while the agent may be changing the list.

use aya_ebpf::helpers::generated::bpf_get_prandom_u32;
use mezzo_agent_ebpf_common::{ANY_PORT, Backend, Slot, policy};

use crate::maps::{BACKENDS, CLUSTER_NETWORK, PORTS};
use crate::scope;

/// Maximum number of times that a slot is read again. One update of the slot spoils at most two
/// comparisons.
const REREADS_MAX: usize = 4;
/// The first byte of a loopback address.
const LOOPBACK: u8 = 127;
/// No socket can listen on port 0, so the client gets ECONNREFUSED at once. A denial by the hook
/// would give EPERM.
const CLOSED_PORT: Endpoint =
    Endpoint { address: u32::from_ne_bytes([LOOPBACK, 0, 0, 1]), port: 0 };

/// An IPv4 address and a port, in network byte order.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(C)]
pub struct Endpoint {
    pub address: u32,
    pub port: u16,
}

/// Returns a random backend, or `None` if `requested` is not a stable address.
#[inline(always)]
pub fn choose(requested: Endpoint) -> Option<Endpoint> {
    let mut slot = Slot { address: requested.address, port: requested.port, index: 0 };
    let first = match read(&slot) {
        Some(first) => first,
        None => {
            slot.port = ANY_PORT;
            read(&slot)?
        }
    };

    // SAFETY: the helper takes no arguments.
    let random = unsafe { bpf_get_prandom_u32() };
    slot.index = random.checked_rem(u32::from(first.count))? as u16;
    // The slot is missing if the list has just become shorter.
    let backend = if slot.index == 0 { first } else { read(&slot).unwrap_or(first) };

    if backend.address == 0 {
        return Some(CLOSED_PORT);
    }
    let port = if backend.port == ANY_PORT { requested.port } else { backend.port };
    Some(Endpoint { address: seen_from_task(backend.address), port })
}

/// Reads a slot until two results agree. A lookup can miss an entry that is being replaced, and the
/// kernel can reuse the memory of the old entry for another address at once.
#[inline(always)]
fn read(slot: &Slot) -> Option<Backend> {
    let mut word = read_word(slot);
    for _ in 0..REREADS_MAX {
        let again = read_word(slot);
        if again == word {
            break;
        }
        word = again;
    }

    if word == 0 {
        return None;
    }
    // SAFETY: a backend consists of integers, without padding.
    Some(unsafe { core::mem::transmute::<u64, Backend>(word) })
}

/// Returns 0 if the slot is missing.
#[inline(always)]
fn read_word(slot: &Slot) -> u64 {
    let Some(backend) = BACKENDS.get_ptr(slot) else { return 0 };
    // SAFETY: the pointer refers to a map value, which is aligned to 8 bytes.
    unsafe { backend.cast::<u64>().read_volatile() }
}

/// Replaces the address of an agent on loopback by the gateway, if the current task has its own
/// loopback interface.
#[inline(always)]
fn seen_from_task(address: u32) -> u32 {
    if address.to_ne_bytes()[0] != LOOPBACK {
        return address;
    }
    let Some(ports) = PORTS.get_ptr(scope::of_current()) else { return address };
    // SAFETY: the pointer refers to a map value.
    if unsafe { (*ports).policy } != policy::OWN_NETWORK {
        return address;
    }

    match CLUSTER_NETWORK.get(0) {
        Some(network) if network.gateway != 0 => network.gateway,
        _ => address,
    }
}
