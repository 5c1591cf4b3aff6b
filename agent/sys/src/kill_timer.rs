//! A kernel-enforced time limit for a forked process.

use std::io;
use std::ptr::null_mut;

use nix::errno::Errno;

/// Makes the kernel send SIGKILL to this process after `seconds`, unless the process has called
/// exec by then.
///
/// Uses a POSIX timer, which fires even if the process is suspended or has changed its user. Exec
/// deletes the timer, and children do not inherit it.
pub fn kill_unless_exec_within(seconds: u16) -> io::Result<()> {
    // SAFETY: both C structures hold only integers and raw pointers, for which zero is valid.
    let (mut event, mut expiry): (libc::sigevent, libc::itimerspec) = unsafe { std::mem::zeroed() };
    event.sigev_notify = libc::SIGEV_SIGNAL;
    event.sigev_signo = libc::SIGKILL;
    expiry.it_value.tv_sec = seconds.into();

    let mut timer: libc::timer_t = null_mut();
    // SAFETY: both pointers refer to local variables that outlive the call.
    let result =
        unsafe { libc::timer_create(libc::CLOCK_MONOTONIC, &raw mut event, &raw mut timer) };
    Errno::result(result)?;

    // SAFETY: `timer` has just been created, `expiry` outlives the call, and the last pointer may
    // be null.
    Errno::result(unsafe { libc::timer_settime(timer, 0, &raw const expiry, null_mut()) })?;
    Ok(())
}
