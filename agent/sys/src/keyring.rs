//! Kernel keyrings; see keyrings(7).

use std::io;
use std::ptr::null;

const KEYCTL_JOIN_SESSION_KEYRING: libc::c_long = 1;

/// Gives this thread a new, empty session keyring. A process can use all keys in the session
/// keyring that it has inherited, even after it has changed its user.
///
/// Does nothing if the kernel has no keyrings, or if a seccomp filter blocks them.
pub fn join_new_session_keyring() -> io::Result<()> {
    let name = null::<libc::c_char>();
    // SAFETY: the only pointer, the name of the keyring, is null.
    if unsafe { libc::syscall(libc::SYS_keyctl, KEYCTL_JOIN_SESSION_KEYRING, name) } >= 0 {
        return Ok(());
    }

    let error = io::Error::last_os_error();
    match error.raw_os_error() {
        Some(libc::ENOSYS | libc::EPERM) => Ok(()),
        // A non-root user has a quota of 200 keys, so creating the keyring can fail. Ignore that: a
        // non-root process runs its tasks as its own user, so there are no keys of another user to
        // hide from the tasks.
        Some(libc::EDQUOT) if !nix::unistd::geteuid().is_root() => Ok(()),
        _ => Err(error),
    }
}
