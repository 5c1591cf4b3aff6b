//! System calls that nix does not offer safely, each behind a safe function.
//!
//! - [`fork`], [`Parent`], [`KeptFds`]: fork of a single-threaded process into new namespaces;
//! - [`fork_into_cgroup`], [`lacks_clone3`]: a fork whose child starts in another cgroup;
//! - [`kill_unless_exec_within`]: a time limit for a forked process;
//! - [`fork_into_namespaces`], [`tcp_socket_in_namespace`]: creating a process or a socket in the
//!   namespaces of another process;
//! - [`execute`]: exec of an open file with an exact set of descriptors, all others closed;
//! - [`inherited_descriptors`]: descriptors inherited across exec;
//! - [`default_signals`]: signal dispositions;
//! - [`reap`]: reaping an exited child and getting its raw wait status;
//! - [`PidFd`], [`start_time`], [`boot_id`]: identifying a process even if its pid is reused;
//! - [`monotonic`]: the clock that eBPF programs use for timestamps;
//! - [`executable_memfd`], [`sealed_memfd`]: sealed in-memory files that hold a program or data;
//! - [`limit_open_files`], [`grow_descriptor_table`]: room for open files;
//! - [`send_packet`], [`receive_packet`]: packets with descriptors over a unix socket;
//! - [`BpfMap`], [`bpf_link_cgroup`], [`bpf_pin`]: maps, links and pins of eBPF programs;
//! - [`copy_mount`], [`attach_mount`], [`forbid`], [`allow_writing`]: descriptor-based mounts and
//!   mount attributes;
//! - [`create_user_namespace`], [`map_ids`]: user namespaces and idmapped mounts;
//! - [`set_resource_limit`], [`hard_resource_limit`]: resource limits, identified by their
//!   `RLIMIT_…` numbers;
//! - [`disable_checksum_offload`]: making the kernel compute the checksums of an interface's
//!   packets;
//! - [`listen_queue`](fn@listen_queue): waiting and dropped connections of a listening socket;
//! - [`send_queue_bytes`]: the data that a socket has not delivered yet;
//! - [`in_mount_namespace`]: running code in the mount namespace of another process;
//! - [`in_network_namespace`], [`in_new_network_namespace`]: running code in a network namespace;
//! - [`bound_capabilities`], [`limit_capabilities`], [`filter_system_calls`]: capabilities and
//!   seccomp filters;
//! - [`join_new_session_keyring`]: giving up inherited kernel keys;
//! - [`with_file_access`]: files opened with the permissions of another user;
//! - [`free_memory_last`]: making a dying process close its sockets before its memory is freed;
//! - [`release_free_memory`]: returning the heap's free pages to the kernel;
//! - [`start_writeback`], [`finish_writeback`]: writing a file's dirty pages to disk;
//! - [`project_quota`], [`limit_project`], [`set_project_id`]: project quotas;
//! - [`share_descriptors`]: comparing the descriptor tables of threads;
//! - [`get_xattr`], [`set_xattr`], [`clear_protection`]: attributes of files.
//!
//! Errors are `std::io::Error` with the call's errno; callers add the context. Linux 5.12 or later
//! (mount_setattr) is required.

mod allocator;
mod bpf;
mod capabilities;
mod descriptor;
mod exec;
mod file_access;
mod file_time;
mod fork;
mod inherited;
mod kcmp;
mod keyring;
mod kill_timer;
mod listen_queue;
mod memfd;
mod memory;
mod mounts;
mod net;
mod nsenter;
mod open_files;
mod packet;
mod pidfd;
mod process;
mod protection;
mod quota;
mod resource_limits;
mod send_queue;
mod signals;
mod system_calls;
mod user_namespace;
mod writeback;
mod xattr;

pub use allocator::release_free_memory;
pub use bpf::{
    BpfLink, BpfMap, bpf_link_cgroup, bpf_link_info, bpf_link_tracepoint, bpf_link_update,
    bpf_open, bpf_pin, bpf_run_time_statistics,
};
pub use capabilities::{
    bound_capabilities, keep_capabilities_across_exec, limit_capabilities,
    set_inheritable_capabilities,
};
pub use exec::execute;
pub use file_access::{FileAccess, with_file_access};
pub use file_time::file_time;
pub use fork::{KeptFds, Parent, fork, fork_into_cgroup, lacks_clone3};
pub use inherited::inherited_descriptors;
pub use kcmp::share_descriptors;
pub use keyring::join_new_session_keyring;
pub use kill_timer::kill_unless_exec_within;
pub use listen_queue::{ListenQueue, listen_queue};
pub use memfd::{executable_memfd, sealed_memfd};
pub use memory::free_memory_last;
pub use mounts::{
    MountRestriction, allow_writing, attach_beneath_root, attach_mount, attach_mount_at,
    copy_mount, create_tmpfs, forbid, forbid_at, forbid_only_at, in_mount_namespace, map_ids,
    seal_read_only,
};
pub use net::{
    disable_checksum_offload, in_network_namespace, in_new_network_namespace,
    network_namespace_cookie, tcp_socket_in_namespace,
};
pub use nsenter::{fork_into_namespaces, proc_directory};
pub use open_files::{grow_descriptor_table, limit_open_files};
pub use packet::{MAX_DESCRIPTORS, Packet, receive_packet, send_packet};
pub use pidfd::PidFd;
pub use process::{boot_id, exit_at_once, is_rootless, monotonic, reap, start_time, threads};
pub use protection::clear_protection;
pub use quota::{
    FS_IOC_FSSETXATTR, ProjectQuota, enforces_project_quotas, limit_project, next_project_quota,
    project_id, project_quota, set_project_id,
};
pub use resource_limits::{hard_resource_limit, set_resource_limit};
pub use send_queue::send_queue_bytes;
pub use signals::default_signals;
pub use system_calls::{filter_system_calls, filters_system_calls};
pub use user_namespace::create_user_namespace;
pub use writeback::{finish_writeback, start_writeback};
pub use xattr::{get_xattr, set_xattr};
