//! The hooks that translate stable addresses, and keep tasks away from the tunnel's port.
//!
//! `connect` replaces a stable address by a backend before the first packet is sent. The connection
//! is then an ordinary connection to that backend, and needs neither NAT nor the maps. For UDP,
//! `sendmsg` does the same for each datagram, and `recvmsg` restores the address in replies.

use aya_ebpf::macros::cgroup_sock_addr;
use aya_ebpf::programs::SockAddrContext;

use crate::backends::{CLOSED_PORT, Endpoint, List};
use crate::maps::{CLUSTER_NETWORK, TRANSLATIONS, USED_ADDRESSES};
use crate::{datagrams, keepalive, resolver, scope};

const DENY: i32 = 0;
const ALLOW: i32 = 1;
const TCP: u32 = 6;
const UDP: u32 = 17;
/// The third word of an IPv4-mapped IPv6 address, `::ffff:a.b.c.d`.
const MAPPED: u32 = 0xffff_u32.to_be();

/// Reads a field of the context. The verifier rejects the wider or indirect accesses that the
/// optimizer could choose.
macro_rules! read {
    ($ctx:ident.$($field:tt)+) => {
        // SAFETY: the pointer refers to the program's context, which the verifier checks.
        unsafe { (&raw const (*$ctx.sock_addr).$($field)+).read_volatile() }
    };
}

/// The destination that a socket asked for, and the destination that it got.
#[repr(C)]
pub struct Translation {
    requested: Endpoint,
    backend: Endpoint,
}

#[derive(Clone, Copy)]
enum Family {
    V4,
    V6,
}

#[cgroup_sock_addr(connect4)]
pub fn connect4(ctx: SockAddrContext) -> i32 {
    connect(&ctx, Family::V4)
}

#[cgroup_sock_addr(connect6)]
pub fn connect6(ctx: SockAddrContext) -> i32 {
    connect(&ctx, Family::V6)
}

#[cgroup_sock_addr(getpeername4)]
pub fn getpeername4(ctx: SockAddrContext) -> i32 {
    getpeername(&ctx, Family::V4)
}

#[cgroup_sock_addr(getpeername6)]
pub fn getpeername6(ctx: SockAddrContext) -> i32 {
    getpeername(&ctx, Family::V6)
}

/// Also runs for the IPv4-mapped destinations of IPv6 sockets.
#[cgroup_sock_addr(sendmsg4)]
pub fn sendmsg4(ctx: SockAddrContext) -> i32 {
    if let Some(requested) = peer(&ctx, Family::V4)
        && !is_connected_backend(&ctx, requested)
    {
        let backend = datagrams::destination(&ctx, requested, false);
        if backend != requested {
            set_peer(&ctx, Family::V4, backend);
            note_use(requested.address);
        }
    }
    guard_tunnel(&ctx)
}

#[cgroup_sock_addr(sendmsg6)]
pub fn sendmsg6(ctx: SockAddrContext) -> i32 {
    guard_tunnel(&ctx)
}

#[cgroup_sock_addr(recvmsg4)]
pub fn recvmsg4(ctx: SockAddrContext) -> i32 {
    recvmsg(&ctx, Family::V4)
}

#[cgroup_sock_addr(recvmsg6)]
pub fn recvmsg6(ctx: SockAddrContext) -> i32 {
    recvmsg(&ctx, Family::V6)
}

#[inline(always)]
fn connect(ctx: &SockAddrContext, family: Family) -> i32 {
    let protocol = read!(ctx.protocol);
    if let Some(requested) = peer(ctx, family) {
        let backend = match protocol {
            TCP => stream_destination(ctx, requested),
            UDP => datagrams::destination(ctx, requested, true),
            _ => requested,
        };
        if backend != requested {
            set_peer(ctx, family, backend);
            note_use(requested.address);
        }
        store_translation(ctx, Translation { requested, backend });
    }

    if protocol == TCP { ALLOW } else { guard_tunnel(ctx) }
}

/// Returns the actual destination of a TCP connection.
#[inline(always)]
fn stream_destination(ctx: &SockAddrContext, requested: Endpoint) -> Endpoint {
    if let Some(server) = resolver::translate(ctx, requested) {
        return server;
    }
    let Some(list) = List::of(requested) else { return requested };

    keepalive::enable(ctx);
    let choice = list.choose(scope::of_current());
    if choice.is_missing() { CLOSED_PORT } else { choice.backend }
}

/// Stores the result of a `connect`. A socket that was never translated needs no entry.
#[inline(always)]
fn store_translation(ctx: &SockAddrContext, translation: Translation) {
    // SAFETY: the context is the program's own, and the result is null or refers to a map value.
    let stored = unsafe {
        if translation.backend == translation.requested {
            TRANSLATIONS.get_ptr_mut(ctx).as_mut()
        } else {
            TRANSLATIONS.get_or_insert_ptr_mut(ctx, None).as_mut()
        }
    };
    if let Some(stored) = stored {
        *stored = translation;
    }
}

/// Returns whether `connect` has chosen `destination`. For a connected IPv6 socket, the kernel
/// passes that backend to `sendmsg4` as if the program had addressed it.
#[inline(always)]
fn is_connected_backend(ctx: &SockAddrContext, destination: Endpoint) -> bool {
    // SAFETY: the context is the program's own, and the result is null or refers to a map value.
    let translation = unsafe { TRANSLATIONS.get_ptr_mut(ctx).as_ref() };
    translation.is_some_and(|it| it.backend == destination && it.requested != destination)
}

/// Reports the address that the socket has sent to, because clients ignore replies from any other
/// address.
#[inline(always)]
fn recvmsg(ctx: &SockAddrContext, family: Family) -> i32 {
    if let Some(source) = peer(ctx, family) {
        set_peer(ctx, family, datagrams::sender(ctx, source));
    }
    ALLOW
}

#[inline(always)]
fn note_use(address: u32) {
    // Unlike an update, a lookup takes no lock.
    if USED_ADDRESSES.get_ptr(address).is_none() {
        let _ = USED_ADDRESSES.insert(address, 0, 0);
    }
}

/// Reports the address that the socket asked for, because some clients compare it or use it for
/// their next connection.
#[inline(always)]
fn getpeername(ctx: &SockAddrContext, family: Family) -> i32 {
    // SAFETY: the context is the program's own, and the result is null or refers to a map value.
    let Some(translation) = (unsafe { TRANSLATIONS.get_ptr_mut(ctx).as_ref() }) else {
        return ALLOW;
    };
    // After a failed attempt, the socket may have connected to another address.
    if peer(ctx, family) == Some(translation.backend) {
        set_peer(ctx, family, translation.requested);
    }
    ALLOW
}

/// Denies datagrams to the tunnel's port, which other machines would accept as packets of any task.
///
/// The rule also covers tasks with their own network, because a task on the host's network can pass
/// a socket to them.
#[inline(always)]
fn guard_tunnel(ctx: &SockAddrContext) -> i32 {
    let Some(network) = CLUSTER_NETWORK.get(0) else { return ALLOW };
    let port = read!(ctx.user_port) as u16;
    if port != 0 && port == network.tunnel_port { DENY } else { ALLOW }
}

/// Returns the address of the system call if it is an IPv4 address. Java passes such addresses to
/// IPv6 sockets.
#[inline(always)]
fn peer(ctx: &SockAddrContext, family: Family) -> Option<Endpoint> {
    let address = match family {
        Family::V4 => read!(ctx.user_ip4),
        Family::V6 => {
            let prefix = read!(ctx.user_ip6[0]) | read!(ctx.user_ip6[1]);
            if prefix != 0 || read!(ctx.user_ip6[2]) != MAPPED {
                return None;
            }
            read!(ctx.user_ip6[3])
        }
    };
    Some(Endpoint { address, port: read!(ctx.user_port) as u16 })
}

#[inline(always)]
fn set_peer(ctx: &SockAddrContext, family: Family, peer: Endpoint) {
    // SAFETY: the pointer refers to the program's context, which the verifier checks.
    unsafe {
        let address = match family {
            Family::V4 => &raw mut (*ctx.sock_addr).user_ip4,
            Family::V6 => &raw mut (*ctx.sock_addr).user_ip6[3],
        };
        address.write_volatile(peer.address);
        (&raw mut (*ctx.sock_addr).user_port).write_volatile(u32::from(peer.port));
    }
}
