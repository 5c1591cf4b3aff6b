//! The resource limits of containers that request no rlimits.
//!
//! The soft limits are fixed, so that a task behaves the same under systemd and in a shell. The
//! hard limits are the operator's policy. They stay, and cap the soft limits. The limit of core
//! dumps stays too, because operators raise it to debug tasks.
//!
//! A change of the hard limits needs a reboot, because the launcher outlives the agent. A task
//! starts with the umask 022, no ignored or blocked signal, and the agent's nice value and CPU
//! affinity.

use nix::errno::Errno;
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, rlim_t, setrlimit};

/// Soft limit of open files. Servers outgrow systemd's 1,024. A much higher limit slows down the
/// programs that close every possible descriptor, or allocate memory for each.
const OPEN_FILES: rlim_t = 65_536;

/// The kernel's default. The C library also takes this limit as the stack size of each thread.
const STACK_BYTES: rlim_t = 8 << 20;

/// Soft limits of the launcher. Containers inherit them, except for the limit of open files.
const SOFT_LIMITS: [(Resource, rlim_t); 10] = [
    (Resource::RLIMIT_STACK, STACK_BYTES),
    // The launcher holds a descriptor for each container.
    (Resource::RLIMIT_NOFILE, RLIM_INFINITY),
    (Resource::RLIMIT_AS, RLIM_INFINITY),
    (Resource::RLIMIT_CPU, RLIM_INFINITY),
    (Resource::RLIMIT_DATA, RLIM_INFINITY),
    (Resource::RLIMIT_FSIZE, RLIM_INFINITY),
    (Resource::RLIMIT_MEMLOCK, RLIM_INFINITY),
    (Resource::RLIMIT_MSGQUEUE, RLIM_INFINITY),
    (Resource::RLIMIT_NPROC, RLIM_INFINITY),
    (Resource::RLIMIT_SIGPENDING, RLIM_INFINITY),
];

/// Replaces the soft limits that the launcher has inherited. Returns the soft and hard limit of
/// open files for containers.
pub(crate) fn apply() -> Result<(rlim_t, rlim_t), Errno> {
    for (resource, soft) in SOFT_LIMITS {
        let (_, hard) = getrlimit(resource)?;
        setrlimit(resource, soft.min(hard), hard)?;
    }
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    Ok((OPEN_FILES.min(hard), hard))
}
