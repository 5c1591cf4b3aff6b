//! Lets an idle client learn that its backend has ended.
//!
//! A client that waits for an answer sends nothing, so no machine can answer with a reset. A
//! keepalive probe provokes that reset, and does no harm if the backend lives.

use aya_ebpf::EbpfContext;
use aya_ebpf::helpers::generated::{bpf_getsockopt, bpf_setsockopt};
use aya_ebpf::programs::SockAddrContext;

/// Idle time before a probe; Go's default. The kernel's patience with unanswered probes stays at 11
/// minutes, which is longer than the masters wait for a silent machine.
const IDLE_S: i32 = 15;
/// Linux's default. Any other value is a choice of the program or of the operator.
const DEFAULT_IDLE_S: i32 = 7200;

const SOL_SOCKET: i32 = 1;
const SO_KEEPALIVE: i32 = 9;
const SOL_TCP: i32 = 6;
const TCP_KEEPIDLE: i32 = 4;
const OPTION_BYTES: i32 = size_of::<i32>() as i32;

/// Turns keepalive on for a TCP socket, unless the socket has an idle time of its own. Does nothing
/// before Linux 6.1, where a program cannot read that time.
#[inline(always)]
pub fn enable(ctx: &SockAddrContext) {
    if option(ctx, SOL_TCP, TCP_KEEPIDLE) == DEFAULT_IDLE_S {
        set_option(ctx, SOL_TCP, TCP_KEEPIDLE, IDLE_S);
        set_option(ctx, SOL_SOCKET, SO_KEEPALIVE, 1);
    }
}

/// Returns 0 after a failure.
#[inline(always)]
fn option(ctx: &SockAddrContext, level: i32, name: i32) -> i32 {
    let mut value = 0_i32;
    // SAFETY: the context is the program's own, and the value has the stated size.
    unsafe { bpf_getsockopt(ctx.as_ptr(), level, name, (&raw mut value).cast(), OPTION_BYTES) };
    value
}

#[inline(always)]
fn set_option(ctx: &SockAddrContext, level: i32, name: i32, mut value: i32) {
    // SAFETY: the context is the program's own, and the value has the stated size.
    unsafe { bpf_setsockopt(ctx.as_ptr(), level, name, (&raw mut value).cast(), OPTION_BYTES) };
}
