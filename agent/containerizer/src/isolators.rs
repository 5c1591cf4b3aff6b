//! Isolators limit what a container may use. Each isolator has one concern, and `--isolation`
//! selects them.
//!
//! [`Isolator`] describes the steps, and how to add an isolator.
//!
//! # Known risks
//! These attacks of a task work in a fully secured cluster. `isolators::memory`, `isolators::pids`,
//! `disks` and `checks` list the ways to use up resources.
//!
//! - All tasks with an image share one range of UIDs, so only mounts and namespaces separate them.
//!   Such a task can connect to the abstract Unix sockets of other such tasks, and pose as their
//!   user. Servers must not trust `SO_PEERCRED` on an abstract socket.
//! - `SYS_ADMIN` and `NET_ADMIN` in an image expose more of the kernel, whatever `run_tasks` says.
//! - A task without an image, or a user of the machine, can pass a host directory to a task with an
//!   image as a file descriptor. That bypasses `--allowed-host-paths` and `:ro`, but not the file
//!   permissions. A setuid program that a task has left in a host directory has the same effect,
//!   unless the file system has `nosuid`.
//! - With `--allow-privilege-escalation`, a bug in a setuid program gives a task the machine, and
//!   jobs of `crontab` and `at` run outside the task's limits. `/etc/cron.allow` and
//!   `/etc/at.allow` prevent such jobs.
//! - A task can make the agent send requests to any address, through the name of an image. Without
//!   `seccomp`, a task also reaches a hypervisor's host through `AF_VSOCK`.
//! - A task can fetch the files in the host's `/dev/shm` that its user may read, and can read the
//!   memory use and the CPU time of other tasks in `/sys/fs/cgroup`.
//! - If an operator's seccomp profile allows setns(2), a task can enter another task of its user
//!   that has no image and has created a user namespace.
//! - If root mounts procfs a second time, running tasks without an image may read the sandboxes and
//!   secrets of other tasks of their user. Later tasks do not see the mount.
//! - With `--allow-v0`, a task can control the v0 drivers whose ports it reaches.
//! - Without `--ports-policy=enforce`, tasks on the host's network share the ports that the agent
//!   does not offer.
//! - A task's sockets stay open if it has passed them on, or if its executor keeps them. The port's
//!   next task then cannot bind the port, or loses traffic. `ss -tuanp` shows the holder.
//! - A framework can test whether a file exists in a volume that it may mount, even in a directory
//!   that its user may not enter, by mounting a second volume on that path.
//! - A user of the machine with a task's UID can keep the task from ending, with ptrace(2).
//! - The agent stores a password in a task's URI, and shows it in its API.
//! - A team can delay the volume operations, custom executors and memory-intensive archives of
//!   other teams. A framework can delay the pulls of a layer, if it can make the registry send that
//!   layer slowly. One top-level role cannot use up the app scheduler's limits for tasks, checks,
//!   downloads and images, but two roles together can.
//!
//! The cluster network has these gaps:
//!
//! - The tunnel trusts root on every agent. If a firewall runs `flush ruleset` while the agent is
//!   down, the tunnel accepts any sender, tasks accept any client, and internal tasks reach the
//!   outside, until the agent starts.
//! - An agent that is down or cut off keeps allowing the addresses that it knew, even if another
//!   role or segment gets them.
//! - An agent cannot tell a router from other programs, so a routed port is open to all clients.
//! - The users of a role can join any segment of that role.
//! - The framework chooses a task's network, so a network protects against a compromised task, but
//!   not against its framework.

mod allowed;
mod confinement;
mod cpu;
mod demand;
mod devices;
mod gpus;
mod isolator;
mod leftover_memory;
mod list;
mod memory;
mod namespaces;
mod pids;
mod plan;
mod plugin;
mod ports;
mod seccomp;
mod selection;

#[cfg(test)]
mod tests;

pub use allowed::{AllowedDevicesError, allowed_device_paths, allowed_devices};
pub use confinement::{
    CapabilitiesError, ConfinementIsolator, DEFAULT_CAPABILITIES, parse_capabilities,
};
pub use cpu::CpuIsolator;
pub use demand::memory_bytes;
pub use demand::{ContainerDemand, DemandError, Limit};
pub use devices::DevicesIsolator;
pub use gpus::GpusIsolator;
pub use isolator::{BoxError, Breach, Isolator};
pub use list::{IsolatorError, Isolators};
pub use memory::{MemoryIsolator, MemoryRank};
pub use namespaces::NamespacesIsolator;
pub use pids::{DEFAULT_PIDS_LIMIT, PidsIsolator};
pub use plan::IsolationPlan;
pub use ports::PortsIsolator;
pub use seccomp::{Profiles, SeccompError, SeccompIsolator, SystemCalls};
pub use selection::{DEFAULT_ISOLATION, IsolationError, IsolationOptions};
