//! The seccomp filter of a zygote.
//!
//! The default filters answer clone3(2) with `ENOSYS`, because they cannot inspect its flags. But a
//! zygote needs that call for `CLONE_INTO_CGROUP`. So the zygote installs the filter without this
//! rule, and each container adds the rule as a second filter of four instructions.

use std::io;

use mezzo_agent_sys::{KeptFds, Parent, filter_system_calls, fork, lacks_clone3};
use nix::libc::{
    BPF_ABS, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, ENOSYS, SECCOMP_RET_ALLOW, SECCOMP_RET_ERRNO,
};
use nix::sched::CloneFlags;

use crate::cgroup_entry::CgroupEntry;
use crate::child::exits_successfully;

/// Number of clone3(2) on x86 and ARM, for programs of both 32 and 64 bits.
const CLONE3: u32 = 435;

/// Installs as much of `filter` as a zygote can work with. Returns the filter that each container
/// must add, which may be empty.
pub(crate) fn install(filter: &[u8], entry: CgroupEntry) -> io::Result<Vec<u8>> {
    if entry == CgroupEntry::Write || !hides_clone3(filter)? {
        filter_system_calls(filter)?;
        return Ok(Vec::new());
    }

    filter_system_calls(&with_clone3_rule(SECCOMP_RET_ALLOW, filter))?;
    let allow_all = instruction(BPF_RET, 0, SECCOMP_RET_ALLOW);
    Ok(with_clone3_rule(SECCOMP_RET_ERRNO | ENOSYS.cast_unsigned(), &allow_all))
}

/// Tries `filter` in a temporary child, because a process cannot remove a filter.
fn hides_clone3(filter: &[u8]) -> io::Result<bool> {
    let child = || i32::from(filter_system_calls(filter).is_err() || !lacks_clone3());
    exits_successfully(fork(Parent::Caller, CloneFlags::empty(), KeptFds::only(&[]), child)?)
}

/// Returns a filter that answers clone3(2) with `action`, and leaves all other calls to `filter`.
fn with_clone3_rule(action: u32, filter: &[u8]) -> Vec<u8> {
    let load_call_number = instruction(BPF_LD | BPF_ABS, 0, 0);
    let skip_unless_clone3 = instruction(BPF_JMP | BPF_JEQ, 1, CLONE3);
    let answer = instruction(BPF_RET, 0, action);
    [load_call_number, skip_unless_clone3, answer, filter.to_vec()].concat()
}

/// Encodes a `struct sock_filter`.
fn instruction(code: u32, skip_if_false: u8, operand: u32) -> Vec<u8> {
    [&(code as u16).to_ne_bytes()[..], &[0, skip_if_false], &operand.to_ne_bytes()].concat()
}
