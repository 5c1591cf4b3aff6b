//! Restricts the ports that a task may bind.
//!
//! An explicit port is checked before the bind, an ephemeral port afterwards. There is no hook to
//! reject `listen` on an unbound socket: it is reported here, and `network` drops its packets.
//!
//! On the host's network, the ports of the agent and of local masters are always denied. Otherwise
//! a task could take such a port during a restart and impersonate the daemon. For the same reason,
//! a task cannot bind an offered port that it does not hold: routers and health checks take a port
//! for the identity of a task.

use aya_ebpf::macros::{cgroup_sock, cgroup_sock_addr, raw_tracepoint};
use aya_ebpf::programs::{RawTracePointContext, SockAddrContext, SockContext};
use mezzo_agent_ebpf_common::{denial, kind, policy};

use crate::kernel::{Pointer, SOCK_NUMBER};
use crate::maps::{DAEMON_PORTS, EXCLUSIVE_PORTS, OFFERED_PORTS, PORTS};
use crate::{report, scope};

const DENY: i32 = 0;
const ALLOW: i32 = 1;
/// State of a TCP socket.
const LISTEN: u32 = 10;
const TCP: u32 = 6;

#[cgroup_sock_addr(bind4)]
pub fn bind4(ctx: SockAddrContext) -> i32 {
    bind(&ctx)
}

#[cgroup_sock_addr(bind6)]
pub fn bind6(ctx: SockAddrContext) -> i32 {
    bind(&ctx)
}

#[cgroup_sock(post_bind4)]
pub fn post_bind4(ctx: SockContext) -> i32 {
    post_bind(&ctx)
}

#[cgroup_sock(post_bind6)]
pub fn post_bind6(ctx: SockContext) -> i32 {
    post_bind(&ctx)
}

#[inline(always)]
fn bind(ctx: &SockAddrContext) -> i32 {
    // SAFETY: the pointer refers to the program's context, which the verifier checks.
    let (port, protocol, family) = unsafe {
        let address = &*ctx.sock_addr;
        (address.user_port as u16, address.protocol, address.family)
    };
    let port = u16::from_be(port);
    if port == 0 {
        // `post_bind` checks the port that the kernel chooses.
        return ALLOW;
    }

    let task = scope::of_current();
    let values = [denial::BIND, u64::from(protocol), u64::from(port), u64::from(family)];
    if is_reserved_for_daemon(task, port) {
        return deny(task, policy::ENFORCE, values);
    }

    let Some(ports) = PORTS.get_ptr(task) else { return ALLOW };
    // SAFETY: the pointer refers to a map value.
    let (policy, ephemeral, allowed) =
        unsafe { ((*ports).policy, (*ports).ephemeral, (*ports).allows(port)) };
    if allowed {
        return ALLOW;
    }
    if is_offered(port) {
        return deny(task, policy::ENFORCE, values);
    }
    if policy == policy::OFF || (policy == policy::OBSERVE && ephemeral == 0) {
        // An observed violation is counted only once, in `post_bind`.
        return ALLOW;
    }

    deny(task, policy, values)
}

#[inline(always)]
fn post_bind(ctx: &SockContext) -> i32 {
    // SAFETY: the pointer refers to the program's context, which the verifier checks.
    let (port, protocol, family) = unsafe {
        let socket = &*ctx.sock;
        (socket.src_port as u16, socket.protocol, socket.family)
    };

    let task = scope::of_current();
    if is_reserved_for_daemon(task, port) {
        // `bind` has already rejected explicit ports.
        let operation = denial::BIND_EPHEMERAL;
        let values = [operation, u64::from(protocol), u64::from(port), u64::from(family)];
        return deny(task, policy::ENFORCE, values);
    }

    let Some(ports) = PORTS.get_ptr(task) else { return ALLOW };
    // SAFETY: the pointer refers to a map value.
    let (policy, allowed) =
        unsafe { ((*ports).policy, (*ports).ephemeral == 1 || (*ports).allows(port)) };
    if allowed || policy == policy::OFF {
        return ALLOW;
    }

    // Under `enforce`, `bind` has already rejected explicit ports.
    let operation = if policy == policy::ENFORCE { denial::BIND_EPHEMERAL } else { denial::BIND };
    deny(task, policy, [operation, u64::from(protocol), u64::from(port), u64::from(family)])
}

/// Counts and reports a `listen` on an unbound socket, unless the task may use ephemeral ports.
///
/// Tracepoint arguments: `(const struct sock *, int old_state, int new_state)`.
#[raw_tracepoint(tracepoint = "inet_sock_set_state")]
pub fn set_state(ctx: RawTracePointContext) -> i32 {
    if ctx.arg::<u32>(2) != LISTEN {
        return 0;
    }
    let Some(socket) = Pointer::new(ctx.arg(0)) else { return 0 };
    let Some(port) = socket.read::<u16>(SOCK_NUMBER.load()) else { return 0 };
    // As for packets, the socket belongs to the task that created it.
    let task = scope::of_socket(socket).unwrap_or(0);

    let Some(ports) = PORTS.get_ptr(task) else { return 0 };
    // SAFETY: the pointer refers to a map value.
    let (policy, ephemeral) = unsafe { ((*ports).policy, (*ports).ephemeral) };
    if port == 0 && policy != policy::OFF && ephemeral == 0 {
        deny(task, policy, [denial::LISTEN, u64::from(TCP), 0, 0]);
    }
    0
}

/// Returns whether the port belongs to a daemon and the caller is a task on the host's network.
#[inline(always)]
pub fn is_reserved_for_daemon(task: u64, port: u16) -> bool {
    if task == 0 {
        return false;
    }
    // SAFETY: both pointers refer to map values.
    unsafe {
        DAEMON_PORTS.get_ptr(0).is_some_and(|ports| (*ports).contains(port))
            && PORTS.get_ptr(task).is_none_or(|ports| (*ports).policy != policy::OWN_NETWORK)
    }
}

#[inline(always)]
fn is_offered(port: u16) -> bool {
    // SAFETY: the pointer refers to a map value.
    OFFERED_PORTS.get_ptr(0).is_some_and(|ports| unsafe { (*ports).contains(port) })
}

/// Returns whether the port is exclusive and the task does not hold it. An ended task holds no
/// ports.
#[inline(always)]
pub fn is_for_other_tasks(task: u64, port: u16) -> bool {
    // SAFETY: both pointers refer to map values.
    unsafe {
        task != 0
            && is_offered(port)
            && EXCLUSIVE_PORTS.get_ptr(0).is_some_and(|ports| (*ports).contains(port))
            && !PORTS.get_ptr(task).is_some_and(|ports| (*ports).allows(port))
    }
}

/// Counts and reports a violation, and returns the verdict.
#[inline(always)]
fn deny(task: u64, policy: u32, values: [u64; 4]) -> i32 {
    let enforced = policy == policy::ENFORCE;
    if let Some(counters) = scope::counters(task) {
        // SAFETY: the pointer refers to a map value.
        unsafe {
            scope::add(&raw mut (*counters).port_denials, 1);
            report::denial(task, counters, kind::PORT_DENIED, enforced, values);
        }
    }
    if enforced { DENY } else { ALLOW }
}
