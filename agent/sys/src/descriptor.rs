//! Takes ownership of descriptors that raw system calls return.

use std::io;
use std::os::fd::{FromRawFd, OwnedFd};

/// Converts the result of a system call that returns a descriptor.
///
/// # Safety
/// `result` must be negative, or a new descriptor without another owner.
pub(crate) unsafe fn owned_fd(result: libc::c_long) -> io::Result<OwnedFd> {
    match libc::c_int::try_from(result) {
        // SAFETY: guaranteed by the caller.
        Ok(descriptor) if descriptor >= 0 => Ok(unsafe { OwnedFd::from_raw_fd(descriptor) }),
        _ => Err(io::Error::last_os_error()),
    }
}
