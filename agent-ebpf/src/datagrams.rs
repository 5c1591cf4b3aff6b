//! Gives each UDP socket one backend for each stable address, and remembers the choice for the
//! replies.
//!
//! No hook runs when a connected socket sends. If its backend ends, the agent therefore calls
//! `connect` on that socket again.

use aya_ebpf::bindings::BPF_NOEXIST;
use aya_ebpf::programs::SockAddrContext;
use mezzo_agent_ebpf_common::AddressFilter;

use crate::backends::{Choice, Endpoint, List};
use crate::maps::{DATAGRAM_CLIENTS, DATAGRAM_PEERS};
use crate::{resolver, scope};

/// Number of translated destinations that a socket remembers.
const PEERS_MAX: usize = 8;

/// The translated destinations of one socket.
#[repr(C)]
pub struct Peers {
    /// The task that owns the socket. The current process can also be the agent.
    task: u64,
    /// The most recently used destination comes first.
    recent: [Peer; PEERS_MAX],
}

#[derive(Clone, Copy)]
#[repr(C)]
struct Peer {
    requested: Endpoint,
    actual: Endpoint,
    /// Position of the backend in its list, at the last use.
    index: u32,
}

impl Peers {
    #[inline(always)]
    fn of(ctx: &SockAddrContext) -> Option<&mut Peers> {
        // SAFETY: the context is the program's own, and the result is null or refers to a map
        // value. The kernel locks the socket while a hook runs.
        unsafe { DATAGRAM_PEERS.get_ptr_mut(ctx).as_mut() }
    }

    #[inline(always)]
    fn create(ctx: &SockAddrContext) -> Option<&mut Peers> {
        // SAFETY: as in `of`.
        let peers = unsafe { DATAGRAM_PEERS.get_or_insert_ptr_mut(ctx, None).as_mut() }?;
        if peers.task == 0 {
            peers.task = scope::of_current();
        }
        Some(peers)
    }

    #[inline(always)]
    fn choice_for(&self, requested: Endpoint) -> Choice {
        for peer in &self.recent {
            if peer.requested == requested {
                return Choice { backend: peer.actual, index: peer.index as u16 };
            }
        }
        Choice::MISSING
    }

    /// Puts `peer` first, and forgets its former entry or else the oldest entry.
    #[inline(always)]
    fn record(&mut self, peer: Peer) {
        let mut displaced = peer;
        for entry in &mut self.recent {
            displaced = core::mem::replace(entry, displaced);
            if displaced.requested == peer.requested {
                break;
            }
        }
    }
}

/// Returns the actual destination of a datagram.
///
/// A stable address without backends stays as it is, and the host rejects the datagrams. A closed
/// port on loopback would tie a connected socket to a loopback source address.
#[inline(always)]
pub fn destination(ctx: &SockAddrContext, requested: Endpoint, connects: bool) -> Endpoint {
    if let Some(actual) = resolver::translate(ctx, requested) {
        let Some(peers) = Peers::create(ctx) else { return requested };
        peers.record(Peer { requested, actual, index: 0 });
        return actual;
    }

    let Some(list) = List::of(requested) else {
        // A backend that is addressed directly must reply under its own address.
        if let Some(peers) = Peers::of(ctx)
            && peers.recent.iter().any(|peer| peer.actual == requested)
        {
            peers.record(Peer { requested, actual: requested, index: 0 });
        }
        return requested;
    };

    let Some(peers) = Peers::create(ctx) else { return requested };
    if connects {
        note_client(peers.task, requested.address);
    }

    let choice = list.keep_or_choose(peers.choice_for(requested), peers.task);
    if choice.is_missing() {
        return requested;
    }
    peers.record(Peer { requested, actual: choice.backend, index: choice.index.into() });
    choice.backend
}

/// Returns the address under which the socket has last sent to `source`.
#[inline(always)]
pub fn sender(ctx: &SockAddrContext, source: Endpoint) -> Endpoint {
    let Some(peers) = Peers::of(ctx) else { return source };
    peers.recent.iter().find(|peer| peer.actual == source).map_or(source, |peer| peer.requested)
}

/// Tells the agent that a task has connected a socket to a stable address.
#[inline(always)]
fn note_client(task: u64, address: u32) {
    // The agent removes only the entries of its tasks.
    if scope::counters(task).is_none() {
        return;
    }

    if DATAGRAM_CLIENTS.get_ptr(task).is_none() {
        let _ = DATAGRAM_CLIENTS.insert(task, &AddressFilter::EMPTY, BPF_NOEXIST.into());
    }
    if let Some(filter) = DATAGRAM_CLIENTS.get_ptr_mut(task) {
        // SAFETY: the pointer refers to a map value.
        unsafe { (*filter).insert(address) };
    }
}
