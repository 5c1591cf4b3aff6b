//! Balances connections to stable addresses, and keeps tasks away from the tunnel's port.
//!
//! `connect` replaces a stable address by a backend before the first packet is sent. The connection
//! is then an ordinary connection to that backend, and needs neither NAT nor the maps. UDP is not
//! translated, because a connected UDP socket would stay with a backend that has ended.

use aya_ebpf::macros::cgroup_sock_addr;
use aya_ebpf::programs::SockAddrContext;

use crate::backends::{self, Endpoint};
use crate::keepalive;
use crate::maps::{CLUSTER_NETWORK, TRANSLATIONS, USED_ADDRESSES};

const DENY: i32 = 0;
const ALLOW: i32 = 1;
const TCP: u32 = 6;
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

#[cgroup_sock_addr(sendmsg4)]
pub fn sendmsg4(ctx: SockAddrContext) -> i32 {
    guard_tunnel(&ctx)
}

#[cgroup_sock_addr(sendmsg6)]
pub fn sendmsg6(ctx: SockAddrContext) -> i32 {
    guard_tunnel(&ctx)
}

#[inline(always)]
fn connect(ctx: &SockAddrContext, family: Family) -> i32 {
    if read!(ctx.protocol) != TCP {
        return guard_tunnel(ctx);
    }
    let Some(requested) = peer(ctx, family) else { return ALLOW };
    let Some(backend) = backends::choose(requested) else { return ALLOW };
    set_peer(ctx, family, backend);
    note_use(requested.address);
    keepalive::enable(ctx);

    // SAFETY: the context is the program's own, and the result is null or refers to a map value.
    if let Some(stored) = unsafe { TRANSLATIONS.get_or_insert_ptr_mut(ctx, None).as_mut() } {
        *stored = Translation { requested, backend };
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
