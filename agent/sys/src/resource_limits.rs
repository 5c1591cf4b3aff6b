//! Resource limits (setrlimit(2)), identified by the kernel's `RLIMIT_…` numbers. Requests to the
//! launcher use the same numbers. `u64::MAX` means unlimited.

use std::io;

use nix::errno::Errno;

/// Sets a limit of this process; see setrlimit(2).
pub fn set_resource_limit(resource: u32, soft: u64, hard: u64) -> io::Result<()> {
    let limit = libc::rlimit { rlim_cur: soft, rlim_max: hard };
    // SAFETY: the kernel only reads the struct, and refuses an unknown resource.
    Errno::result(unsafe { libc::setrlimit(resource, &raw const limit) })?;
    Ok(())
}

/// Returns a hard limit of this process.
pub fn hard_resource_limit(resource: u32) -> io::Result<u64> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the kernel writes one struct, and refuses an unknown resource.
    Errno::result(unsafe { libc::getrlimit(resource, &raw mut limit) })?;
    Ok(limit.rlim_max)
}
