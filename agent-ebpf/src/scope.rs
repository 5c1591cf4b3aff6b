//! Maps processes, sockets and packets to tasks.

use aya_ebpf::Global;
use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::helpers::generated::{
    bpf_get_current_ancestor_cgroup_id, bpf_skb_ancestor_cgroup_id,
};
use mezzo_agent_ebpf_common::Counters;

use crate::kernel::{
    CGROUP_ANCESTORS, CGROUP_LEVEL, CGROUP_NODE, CSS_SET_CGROUP, NODE_ID, Pointer, SOCK_CGROUP,
    TASK_CGROUPS,
};
use crate::maps::COUNTERS;

/// Depth of the tasks' cgroups in the v2 tree: one below the agent's root.
#[unsafe(no_mangle)]
pub static LEVEL: Global<u32> = Global::new(0);

/// Returns the task id of the current process, or 0 if it has no cgroup at that depth.
#[inline(always)]
pub fn of_current() -> u64 {
    // SAFETY: the helper takes only an integer.
    unsafe { bpf_get_current_ancestor_cgroup_id(LEVEL.load() as i32) }
}

/// Returns the task id of a packet's socket, or 0 if it has no cgroup at that depth.
#[inline(always)]
pub fn of_packet(packet: *mut __sk_buff) -> u64 {
    // SAFETY: the packet is the program's own context.
    unsafe { bpf_skb_ancestor_cgroup_id(packet, LEVEL.load() as i32) }
}

/// Returns the id of the task that created a `struct sock`.
#[inline(always)]
pub fn of_socket(socket: Pointer) -> Option<u64> {
    of_cgroup(socket.follow(SOCK_CGROUP.load())?)
}

/// Returns the id of the task that a thread (`struct task_struct`) belongs to.
#[inline(always)]
pub fn of_thread(thread: Pointer) -> Option<u64> {
    of_cgroup(thread.follow(TASK_CGROUPS.load())?.follow(CSS_SET_CGROUP.load())?)
}

#[inline(always)]
fn of_cgroup(cgroup: Pointer) -> Option<u64> {
    let level = LEVEL.load();
    let depth: i32 = cgroup.read(CGROUP_LEVEL.load())?;
    if depth < level as i32 {
        return None;
    }
    let ancestor = cgroup.plus(u64::from(level) * 8).follow(CGROUP_ANCESTORS.load())?;
    ancestor.follow(CGROUP_NODE.load())?.read(NODE_ID.load())
}

/// Returns a task's counters for this CPU, or `None` if the agent did not register the task.
#[inline(always)]
pub fn counters(task: u64) -> Option<*mut Counters> {
    if task == 0 {
        return None;
    }
    COUNTERS.get_ptr_mut(task)
}

/// Adds atomically, because an interrupt on the same CPU may update the counter too.
///
/// # Safety
/// `counter` must point into a map value.
#[inline(always)]
pub unsafe fn add(counter: *mut u64, amount: u64) {
    #[cfg(target_arch = "bpf")]
    // SAFETY: guaranteed by the caller; map values are aligned to 8 bytes.
    unsafe {
        core::arch::asm!(
            "lock *(u64 *)({counter} + 0) += {amount}",
            counter = in(reg) counter,
            amount = in(reg) amount,
        );
    }
    #[cfg(not(target_arch = "bpf"))]
    // SAFETY: guaranteed by the caller. This branch for non-BPF targets is compiled only for
    // linting.
    unsafe {
        *counter += amount;
    }
}
