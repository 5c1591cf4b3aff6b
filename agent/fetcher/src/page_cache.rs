//! Evicts fetched files from the page cache.
//!
//! The kernel charges a cached page to the cgroup that first reads or writes it. A task could pin
//! the pages that the agent wrote, with mlock(2) or splice(2), and so hold memory beyond its limit.
//! After the eviction, the task reads the files from disk and is charged for their pages.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mezzo_agent_sys::{finish_writeback, start_writeback};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use tokio_util::sync::CancellationToken;

use crate::error::FetchFault;

/// Total size of the files of one fetch that may stay cached, so that a task with small files does
/// not wait for the disk. The value is small compared with the lowest memory limit of a task,
/// 32 MB.
pub(crate) const CACHED_BYTES_MAX: u64 = 4 << 20;

/// Maximum number of files whose writeback runs at the same time. Each file holds a descriptor.
pub(crate) const PENDING_MAX: usize = 32;

/// Number of bytes that are written back between two checks for cancellation. A hard disk needs
/// about 100 ms for them.
const STEP_BYTES: u64 = 16 << 20;

/// Evicts the files of one fetch. The kernel evicts only clean pages, so each file waits in a queue
/// for its writeback while the fetcher writes the next files.
pub(crate) struct Evictor<'a> {
    cancel: &'a CancellationToken,
    cached_bytes: u64,
    pending: VecDeque<PendingFile>,
}

struct PendingFile {
    file: File,
    path: PathBuf,
    length: u64,
}

impl<'a> Evictor<'a> {
    pub(crate) fn new(cancel: &'a CancellationToken) -> Evictor<'a> {
        Evictor { cancel, cached_bytes: 0, pending: VecDeque::new() }
    }

    /// Schedules the eviction of a file that the fetcher no longer reads or writes. `path` names
    /// the file in errors.
    pub(crate) fn add(&mut self, file: File, path: &Path) -> Result<(), FetchFault> {
        let metadata = file.metadata().map_err(|error| write_fault(path, error))?;
        let length = metadata.len();
        // Round up, because even a file of one byte occupies a whole page.
        let bytes = length.next_multiple_of(metadata.blksize().max(1));
        if bytes <= CACHED_BYTES_MAX - self.cached_bytes {
            self.cached_bytes += bytes;
            return Ok(());
        }

        self.evict_down_to(PENDING_MAX - 1)?;
        start_writeback(&file, 0, STEP_BYTES).map_err(|error| write_fault(path, error))?;
        self.pending.push_back(PendingFile { file, path: path.to_owned(), length });
        Ok(())
    }

    /// Completes all scheduled evictions.
    pub(crate) fn flush(&mut self) -> Result<(), FetchFault> {
        self.evict_down_to(0)
    }

    /// Evicts the oldest files until at most `remaining` files are pending.
    fn evict_down_to(&mut self, remaining: usize) -> Result<(), FetchFault> {
        let excess = self.pending.len().saturating_sub(remaining);
        for PendingFile { file, path, length } in self.pending.drain(..excess) {
            for offset in (0..length).step_by(STEP_BYTES as usize) {
                if self.cancel.is_cancelled() {
                    return Err(FetchFault::Cancelled);
                }
                finish_writeback(&file, offset, STEP_BYTES)
                    .map_err(|error| write_fault(&path, error))?;
            }
            posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)
                .map_err(|errno| write_fault(&path, errno.into()))?;
        }
        Ok(())
    }
}

fn write_fault(path: &Path, source: io::Error) -> FetchFault {
    FetchFault::Sandbox { step: "write", path: path.display().to_string(), source }
}
