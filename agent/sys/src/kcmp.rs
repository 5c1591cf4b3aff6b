//! Compares the kernel resources of two threads (kcmp(2)).

use std::io;

use nix::errno::Errno;

const KCMP_FILES: libc::c_int = 2;

/// Returns whether two threads share their table of file descriptors.
pub fn share_descriptors(first: i32, second: i32) -> io::Result<bool> {
    // SAFETY: takes no pointers.
    let order = unsafe { libc::syscall(libc::SYS_kcmp, first, second, KCMP_FILES, 0, 0) };
    Ok(Errno::result(order)? == 0)
}
