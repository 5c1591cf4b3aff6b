//! Counts the packets of a task's sockets, and drops traffic to ports that the task does not hold.

use aya_ebpf::bindings::{__sk_buff, bpf_sock};
use aya_ebpf::helpers::generated::{bpf_sk_fullsock, bpf_tcp_sock};
use aya_ebpf::macros::{cgroup_skb, raw_tracepoint};
use aya_ebpf::programs::{RawTracePointContext, SkBuffContext};
use mezzo_agent_ebpf_common::{Counters, Flow, Flows, policy};

use crate::kernel::Pointer;
use crate::maps::PORTS;
use crate::{ports, scope};

const IPV4: u32 = 0x0800_u16.to_be() as u32;
const IPV6: u32 = 0x86dd_u16.to_be() as u32;
const TCP: u32 = 6;
const UDP: u32 = 17;
const SYN_SENT: u32 = 2;
const LISTENING: u32 = 10;
const DROP: i32 = 0;
const PASS: i32 = 1;

/// Counts an incoming packet, or drops it if the task may not receive traffic at the socket's port.
#[cgroup_skb(ingress)]
pub fn ingress(ctx: SkBuffContext) -> i32 {
    let packet = ctx.skb.skb;
    let task = scope::of_packet(packet);
    let socket = socket_of(packet);
    // This check precedes the lookup of the counters, because a socket can outlive its task.
    if is_traffic_of_other_task(task, socket) {
        return DROP;
    }

    let Some(counters) = scope::counters(task) else { return PASS };
    let protocol = protocol_of(socket);
    // SAFETY: `counters` points to a map value, `packet` is the program's context, and `socket` is
    // not null.
    unsafe {
        if let Some(socket) = socket {
            if protocol == UDP || (*socket).state == LISTENING {
                let local = (*socket).src_port;
                if !may_receive(task, counters, protocol, local as u16) {
                    return DROP;
                }
            }
            if protocol == TCP {
                sample_round_trip(packet, counters);
            }
        }

        if let Some(flows) = family_of(packet, counters) {
            let flow = match protocol {
                TCP => &raw mut (*flows).tcp_in,
                UDP => &raw mut (*flows).udp_in,
                _ => &raw mut (*flows).other_in,
            };
            count(flow, packet);
        }
    }
    PASS
}

/// Counts an outgoing packet.
#[cgroup_skb(egress)]
pub fn egress(ctx: SkBuffContext) -> i32 {
    let packet = ctx.skb.skb;
    let Some(counters) = scope::counters(scope::of_packet(packet)) else { return PASS };
    let protocol = protocol_of(socket_of(packet));

    // SAFETY: `counters` points to a map value, and `packet` is the program's context.
    unsafe {
        if let Some(flows) = family_of(packet, counters) {
            let flow = match protocol {
                TCP => &raw mut (*flows).tcp_out,
                UDP => &raw mut (*flows).udp_out,
                _ => &raw mut (*flows).other_out,
            };
            count(flow, packet);
        }
    }
    PASS
}

/// Counts a TCP retransmission for the task that created the socket.
///
/// Tracepoint arguments: `(const struct sock *, const struct sk_buff *, …)`.
#[raw_tracepoint(tracepoint = "tcp_retransmit_skb")]
pub fn tcp_retransmit(ctx: RawTracePointContext) -> i32 {
    let task = Pointer::new(ctx.arg(0)).and_then(scope::of_socket).unwrap_or(0);
    if let Some(counters) = scope::counters(task) {
        // SAFETY: the pointer refers to a map value.
        unsafe { scope::add(&raw mut (*counters).tcp_retransmits, 1) };
    }
    0
}

/// Returns whether the socket would receive a datagram or a new connection that is meant for
/// another task, and counts the packet if so. Established connections pass, so that an ended task's
/// last data is still delivered.
#[inline(always)]
fn is_traffic_of_other_task(task: u64, socket: Option<*mut bpf_sock>) -> bool {
    let Some(socket) = socket else { return false };
    // SAFETY: `socket_of` has checked that the pointer is not null.
    let (protocol, state, port) =
        unsafe { ((*socket).protocol, (*socket).state, (*socket).src_port as u16) };

    // A connecting socket accepts its peer's SYN too (simultaneous open).
    let accepts_syn = protocol == TCP && (state == LISTENING || state == SYN_SENT);
    let is_new = accepts_syn || protocol == UDP;
    if !is_new || !ports::is_for_other_tasks(task, port) {
        return false;
    }

    if let Some(counters) = scope::counters(task) {
        // SAFETY: the pointer refers to a map value.
        unsafe {
            if accepts_syn {
                scope::add(&raw mut (*counters).listen_drops, 1);
            } else {
                scope::add(&raw mut (*counters).udp_unassigned, 1);
            }
        }
    }
    true
}

/// Returns whether a packet may be delivered to this local port. Catches sockets that the kernel
/// bound implicitly; explicit binds were checked already.
///
/// # Safety
/// `counters` must point to a map value.
#[inline(always)]
unsafe fn may_receive(task: u64, counters: *mut Counters, protocol: u32, port: u16) -> bool {
    if protocol == TCP && ports::is_reserved_for_daemon(task, port) {
        // SAFETY: the pointer refers to a map value.
        unsafe { scope::add(&raw mut (*counters).listen_drops, 1) };
        return false;
    }

    let Some(ports) = PORTS.get_ptr(task) else { return true };
    // SAFETY: this pointer and `counters` refer to map values.
    unsafe {
        if (*ports).policy == policy::OFF || (*ports).ephemeral == 1 || (*ports).allows(port) {
            return true;
        }
        if protocol == UDP {
            // UDP clients such as DNS resolvers need implicit binds, so only count the packet.
            scope::add(&raw mut (*counters).udp_unassigned, 1);
            return true;
        }
        if protocol != TCP {
            return true;
        }

        scope::add(&raw mut (*counters).listen_drops, 1);
        (*ports).policy != policy::ENFORCE
    }
}

/// Adds the smoothed round-trip time of the packet's TCP connection to the task's counters.
///
/// # Safety
/// `packet` must be the program's context, and `counters` must point to a map value.
#[inline(always)]
unsafe fn sample_round_trip(packet: *mut __sk_buff, counters: *mut Counters) {
    // SAFETY: the verifier checks the helpers' arguments, and their results are checked for null.
    unsafe {
        let socket = (*packet).__bindgen_anon_2.sk;
        if socket.is_null() {
            return;
        }
        let connection = bpf_tcp_sock(socket);
        if connection.is_null() {
            return;
        }

        // The kernel stores the smoothed round-trip time multiplied by 8; it is 0 before the first
        // measurement.
        let scaled_rtt_us = (*connection).srtt_us;
        if scaled_rtt_us != 0 {
            scope::add(&raw mut (*counters).tcp_rtt_sum_us, u64::from(scaled_rtt_us >> 3));
            scope::add(&raw mut (*counters).tcp_rtt_samples, 1);
        }
    }
}

#[inline(always)]
fn socket_of(packet: *mut __sk_buff) -> Option<*mut bpf_sock> {
    // SAFETY: the packet is the program's context; the verifier checks the helper's argument.
    unsafe {
        let socket = (*packet).__bindgen_anon_2.sk;
        if socket.is_null() {
            return None;
        }
        let socket = bpf_sk_fullsock(socket);
        (!socket.is_null()).then_some(socket)
    }
}

#[inline(always)]
fn protocol_of(socket: Option<*mut bpf_sock>) -> u32 {
    // SAFETY: `socket_of` has checked that the pointer is not null.
    socket.map_or(0, |socket| unsafe { (*socket).protocol })
}

/// Returns the counters for the packet's address family, or `None` if the packet is neither IPv4
/// nor IPv6.
///
/// # Safety
/// `packet` must be the program's context, and `counters` must point to a map value.
#[inline(always)]
unsafe fn family_of(packet: *mut __sk_buff, counters: *mut Counters) -> Option<*mut Flows> {
    // SAFETY: guaranteed by the caller.
    unsafe {
        match (*packet).protocol {
            IPV4 => Some(&raw mut (*counters).ipv4),
            IPV6 => Some(&raw mut (*counters).ipv6),
            _ => None,
        }
    }
}

/// Adds the packet and its bytes to `flow`.
///
/// # Safety
/// `flow` must point into a map value, and `packet` must be the program's context.
#[inline(always)]
unsafe fn count(flow: *mut Flow, packet: *mut __sk_buff) {
    // SAFETY: guaranteed by the caller.
    unsafe {
        scope::add(&raw mut (*flow).bytes, u64::from((*packet).len));
        scope::add(&raw mut (*flow).packets, 1);
    }
}
