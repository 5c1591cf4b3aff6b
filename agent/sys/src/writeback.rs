//! Writeback of a file's dirty pages; see sync_file_range(2). Unlike fdatasync(2), these calls
//! neither commit the journal nor flush the disk's cache. So they are cheap, but the data may not
//! survive a power loss.

use std::io;
use std::os::fd::{AsFd, AsRawFd};

use nix::errno::Errno;

/// Starts to write the dirty pages in a range of `file` to disk.
pub fn start_writeback(file: impl AsFd, offset: u64, length: u64) -> io::Result<()> {
    sync_file_range(file, offset, length, libc::SYNC_FILE_RANGE_WRITE)
}

/// Writes the dirty pages in a range of `file` to disk, and waits until they are clean.
pub fn finish_writeback(file: impl AsFd, offset: u64, length: u64) -> io::Result<()> {
    let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE
        | libc::SYNC_FILE_RANGE_WRITE
        | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    sync_file_range(file, offset, length, flags)
}

fn sync_file_range(file: impl AsFd, offset: u64, length: u64, flags: u32) -> io::Result<()> {
    let offset = i64::try_from(offset).map_err(|_| Errno::EINVAL)?;
    let length = i64::try_from(length).map_err(|_| Errno::EINVAL)?;
    let descriptor = file.as_fd().as_raw_fd();
    // SAFETY: the call takes no pointers, and `file` keeps the descriptor open.
    Errno::result(unsafe { libc::sync_file_range(descriptor, offset, length, flags) })?;
    Ok(())
}
