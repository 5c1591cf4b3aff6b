//! Extends the write-ahead log file to its preallocated size, to speed up syncs.
//!
//! RocksDB preallocates blocks but not the file length, so every sync also writes the new length.
//! On ext4 that is a fifth of the sync time. RocksDB has no option for this ("faster if
//! fallocate_with_keep_size is false", `env/fs_posix.cc`). The unwritten part reads as zeros, which
//! RocksDB skips, and truncates when it closes the file.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::fcntl::{FallocateFlags, fallocate};

use crate::wal;

/// Unit of `st_blocks`.
const BLOCK: u64 = 512;

/// The log file is extended only if at least this many bytes are preallocated beyond its end. The
/// minimum is needed because every file has a few unused bytes in its last block.
const MIN_EXTENSION_BYTES: u64 = 64 << 10;

/// Sets the length of the newest write-ahead log file to the size that RocksDB has preallocated for
/// it. This is safe while RocksDB writes to the file. If RocksDB closes the file at the same
/// moment, the only harm is that the unused space stays allocated until the file is deleted.
pub(crate) fn extend(dir: &Path) -> io::Result<()> {
    let Some(path) = wal::files(dir)?.pop() else { return Ok(()) };
    let log = File::options().write(true).open(path)?;
    let metadata = log.metadata()?;
    let allocated = metadata.blocks() * BLOCK;
    if allocated >= metadata.len() + MIN_EXTENSION_BYTES {
        fallocate(&log, FallocateFlags::empty(), 0, allocated as i64)?;
    }
    Ok(())
}
