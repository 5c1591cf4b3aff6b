//! Monitors free disk space, and keeps enough to finish accepted work when the disk fills up.
//!
//! - The *headroom* is a threshold. Below it,
//!   [`Store::check_disk_space`](crate::Store::check_disk_space) rejects new work, while task exits
//!   and acknowledgements are still written.
//! - The *reserve* is a preallocated file that protects against other writers on the same file
//!   system. It is deleted when the disk is full, and recreated when space is available.
//!
//! While a daemon rejects new work, its `/health` still returns 200, because a restart would not
//! help, but `GET_HEALTH` returns `healthy: false`. Launches get `TASK_DROPPED`. After an exhausted
//! quota or a lack of inodes, the daemon may have to restart itself, and then loses its queued
//! writes.

use std::fmt;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::statvfs;

use crate::error::OutOfSpace;

const MIB: u64 = 1 << 20;

/// The headroom: free disk space below which the store rejects new work, so that accepted work can
/// still finish. It is enough for the records of several hundred thousand task exits and for
/// RocksDB's compactions. On a small file system, the headroom is an eighth of the file system
/// instead.
const HEADROOM_BYTES: u64 = 64 * MIB;
const HEADROOM_DIVISOR: u64 = 8;

/// Size of the reserve file, a preallocated file that is deleted to free space when the disk is
/// full. To recover from a full disk, RocksDB needs space for one memtable (4 MiB), its manifest
/// and a new log file. On a small file system, the size is a sixteenth of the file system instead.
const RESERVE_BYTES: u64 = 16 * MIB;
const RESERVE_DIVISOR: u64 = 16;

/// Number of free inodes below which the store rejects new work. RocksDB needs an inode for each
/// new SST file and log file. On a small file system, the threshold is a sixteenth of all inodes
/// instead.
const HEADROOM_INODES: u64 = 1024;
const HEADROOM_INODES_DIVISOR: u64 = 16;

/// Free disk space below which the store deletes its preallocated reserve file, to make room for
/// further writes.
const RELEASE_RESERVE_BYTES: u64 = MIB;

/// Name of the reserve file, which holds disk space that the store can free when the disk is full.
/// The file can be in the store's directory, because RocksDB ignores unknown files.
pub(crate) const RESERVE_NAME: &str = "mezzo.reserve";

/// Name of a temporary file that tests whether a quota has space.
const PROBE_NAME: &str = "mezzo.probe";

/// The free and total bytes of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DiskSpace {
    /// Free bytes, excluding the blocks reserved for root.
    pub free: u64,
    pub total: u64,
    /// True if too few inodes are free to accept new work (see `HEADROOM_INODES`). Always false on
    /// a file system that has no inode limit, such as btrfs.
    pub lacks_inodes: bool,
}

impl DiskSpace {
    /// Queries the file system. Returns `None` if `statvfs` fails.
    pub fn of(dir: &Path) -> Option<Self> {
        let stats = statvfs(dir).ok()?;
        let unit = stats.fragment_size();
        Some(Self {
            free: stats.blocks_available().saturating_mul(unit),
            total: stats.blocks().saturating_mul(unit),
            lacks_inodes: stats.files_available()
                < HEADROOM_INODES.min(stats.files() / HEADROOM_INODES_DIVISOR),
        })
    }

    pub fn headroom(self) -> u64 {
        HEADROOM_BYTES.min(self.total / HEADROOM_DIVISOR)
    }

    fn reserve(self) -> u64 {
        RESERVE_BYTES.min(self.total / RESERVE_DIVISOR)
    }

    /// Returns whether there is enough free space to resume accepting new work: 25 % more than the
    /// threshold at which work is rejected (`headroom`). The margin prevents flapping.
    fn is_above_resume_threshold(self) -> bool {
        self.free >= self.headroom() + self.headroom() / 4 && !self.lacks_inodes
    }
}

/// Returns whether the file system of `dir` has less free space than a store needs to resume
/// accepting new work.
pub fn is_low_on_space(dir: &Path) -> bool {
    DiskSpace::of(dir).is_some_and(|space| !space.is_above_resume_threshold())
}

/// The error for new work that is rejected for lack of disk space.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortage {
    pub dir: PathBuf,
    /// Free space in bytes.
    pub free: u64,
    /// Free space in bytes below which new work is rejected. This space is kept for the writes of
    /// work that was already accepted.
    pub headroom: u64,
    /// True if the disk is completely full, so that even the writes of already accepted work have
    /// to wait in memory.
    pub full: bool,
    /// True if a disk quota is exceeded. `free` may still be large then, because it describes the
    /// whole file system.
    pub is_over_quota: bool,
    /// True if the file system has too few free inodes.
    pub lacks_inodes: bool,
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dir = self.dir.display();
        let free = mib(self.free);
        if self.is_over_quota {
            write!(f, "the disk quota of {dir} is used up")?;
        } else if self.lacks_inodes {
            write!(f, "the file system of {dir} has too many files (see `df -i`)")?;
        } else if self.full {
            write!(f, "the file system of {dir} is full ({free} MiB left)")?;
        } else {
            let headroom = mib(self.headroom);
            write!(
                f,
                "the file system of {dir} has {free} MiB left, and {headroom} MiB are reserved for running work"
            )?;
        }

        let restart = if self.is_over_quota {
            "the daemon then restarts itself"
        } else {
            "no restart is needed"
        };
        write!(f, ": new work is rejected; free some space there and try again ({restart})")
    }
}

impl std::error::Error for Shortage {}

/// Formats bytes as MiB with one decimal.
fn mib(bytes: u64) -> String {
    let tenths = bytes * 10 / MIB;
    format!("{}.{}", tenths / 10, tenths % 10)
}

/// Monitors a store's free space and manages its reserve file.
#[derive(Debug)]
pub(crate) struct SpaceMonitor {
    dir: PathBuf,
    /// True while new work is rejected.
    low: AtomicBool,
    has_reserve: AtomicBool,
}

impl SpaceMonitor {
    pub fn new(dir: PathBuf) -> Self {
        let has_reserve = AtomicBool::new(dir.join(RESERVE_NAME).exists());
        let space_monitor = Self { dir, low: AtomicBool::new(false), has_reserve };
        space_monitor.maintain_reserve();
        space_monitor
    }

    /// Checks whether the disk has enough free space and inodes to accept new work, such as a task
    /// launch. `out_of_space` is set if RocksDB currently cannot write for lack of space.
    pub fn check(&self, out_of_space: Option<OutOfSpace>) -> Result<(), Shortage> {
        let Some(space) = DiskSpace::of(&self.dir) else { return Ok(()) };
        let full = out_of_space.is_some();
        let was_low = self.low.load(Ordering::Relaxed);
        let low = full
            || space.lacks_inodes
            || space.free < space.headroom()
            || was_low && !space.is_above_resume_threshold();

        let shortage = Shortage {
            dir: self.dir.clone(),
            free: space.free,
            headroom: space.headroom(),
            full,
            is_over_quota: out_of_space == Some(OutOfSpace::Quota),
            lacks_inodes: space.lacks_inodes,
        };

        if low != was_low && self.low.swap(low, Ordering::Relaxed) != low {
            if low {
                tracing::warn!("{shortage}");
            } else {
                tracing::info!(
                    store = %self.dir.display(), free_bytes = space.free,
                    "the store's disk has free space again; accepting new work"
                );
            }
        }
        if low { Err(shortage) } else { Ok(()) }
    }

    /// Deletes the preallocated reserve file if the disk is nearly full, and recreates the file
    /// once there is enough space. Call this periodically while writing.
    pub fn maintain_reserve(&self) {
        let Some(space) = DiskSpace::of(&self.dir) else { return };
        if self.has_reserve.load(Ordering::Relaxed) {
            if space.free < RELEASE_RESERVE_BYTES {
                self.release_reserve();
            }
        } else if space.free >= space.headroom() + space.headroom() / 4 + space.reserve() {
            match allocate(&self.dir.join(RESERVE_NAME), space.reserve()) {
                Ok(()) => self.has_reserve.store(true, Ordering::Relaxed),
                // A missing reserve file is not an error. The store only recovers less well from a
                // full disk.
                Err(error) => {
                    tracing::debug!(
                        store = %self.dir.display(), %error,
                        "could not create the file that reserves disk space for the store"
                    );
                    self.release_reserve();
                }
            }
        }
    }

    /// Returns whether the disk quota has space again, by allocating a temporary file as large as
    /// the reserve file. There is no other way to test a quota.
    pub fn has_quota(&self) -> bool {
        let Some(space) = DiskSpace::of(&self.dir) else { return false };
        let probe = self.dir.join(PROBE_NAME);
        let allocation = allocate(&probe, space.reserve());
        // Remove the temporary file even if its allocation failed halfway.
        let removed = fs::remove_file(&probe);
        allocation.is_ok() && removed.is_ok()
    }

    /// Deletes the preallocated reserve file, to free disk space for the next writes.
    pub fn release_reserve(&self) {
        if release_reserve(&self.dir) {
            tracing::warn!(store = %self.dir.display(), "the disk is full: deleted the store's reserve file to free space");
        }
        self.has_reserve.store(false, Ordering::Relaxed);
    }
}

/// Deletes the preallocated reserve file of the store in `dir`, to free disk space. Returns whether
/// the file was deleted.
pub(crate) fn release_reserve(dir: &Path) -> bool {
    fs::remove_file(dir.join(RESERVE_NAME)).is_ok()
}

fn allocate(path: &Path, bytes: u64) -> std::io::Result<()> {
    let file = File::options().write(true).create(true).truncate(false).open(path)?;
    let length = i64::try_from(bytes).unwrap_or(i64::MAX);
    fallocate(&file, FallocateFlags::empty(), 0, length)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scales_headroom_and_reserve_on_small_file_systems() {
        let small = DiskSpace { free: 0, total: 80 * MIB, lacks_inodes: false };
        assert_eq!((small.headroom(), small.reserve()), (10 * MIB, 5 * MIB));
        let large = DiskSpace { free: 0, total: 1 << 40, lacks_inodes: false };
        assert_eq!((large.headroom(), large.reserve()), (64 * MIB, 16 * MIB));
    }

    #[test]
    fn message_names_directory_space_and_remedy() {
        let low = Shortage {
            dir: "/data/store".into(),
            free: 5 * MIB + MIB / 2,
            headroom: 64 * MIB,
            full: false,
            is_over_quota: false,
            lacks_inodes: false,
        };
        assert_eq!(
            low.to_string(),
            "the file system of /data/store has 5.5 MiB left, and 64.0 MiB are reserved for \
             running work: new work is rejected; free some space there and try again (no restart \
             is needed)"
        );

        let full = Shortage { full: true, free: 0, ..low };
        assert!(full.to_string().contains("/data/store is full (0.0 MiB left): new work"));

        let quota = Shortage { is_over_quota: true, ..full };
        let text = quota.to_string();
        assert!(text.starts_with("the disk quota of /data/store is used up: new work"), "{text}");
    }

    #[test]
    fn reserve_file_allocates_and_frees_disk_blocks() {
        let dir = tempfile::TempDir::new().expect("a directory");
        allocate(&dir.path().join(RESERVE_NAME), 3 * MIB).expect("allocates");
        let metadata = fs::metadata(dir.path().join(RESERVE_NAME)).expect("exists");
        assert!(std::os::unix::fs::MetadataExt::blocks(&metadata) * 512 >= 3 * MIB);
        assert!(release_reserve(dir.path()));
        assert!(!release_reserve(dir.path()));
    }
}
