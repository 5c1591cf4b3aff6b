//! The immutable and append-only file flags (`chattr`), which keep even root from removing a file.

use std::io;
use std::os::fd::{AsFd, AsRawFd};

/// Clears the `chattr +i` and `+a` flags of a file or directory. Returns whether either was set.
pub fn clear_protection(file: impl AsFd) -> io::Result<bool> {
    let fd = file.as_fd().as_raw_fd();
    let mut flags: libc::c_int = 0;
    // SAFETY: the descriptor is open, and the kernel writes one int. The ioctl number declares a
    // `long` argument, but every file system writes only 32 bits.
    if unsafe { libc::ioctl(fd, libc::FS_IOC_GETFLAGS, &raw mut flags) } != 0 {
        return Err(io::Error::last_os_error());
    }

    let protection_flags = FS_IMMUTABLE | FS_APPEND;
    if flags & protection_flags == 0 {
        return Ok(false);
    }

    flags &= !protection_flags;
    // SAFETY: the descriptor is open, and the kernel reads one int.
    if unsafe { libc::ioctl(fd, libc::FS_IOC_SETFLAGS, &raw const flags) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(true)
}

// The immutable and append-only file flags: `FS_IMMUTABLE_FL` and `FS_APPEND_FL` in `linux/fs.h`.
const FS_IMMUTABLE: libc::c_int = 0x10;
const FS_APPEND: libc::c_int = 0x20;
