//! Amounts of disk space and inodes.

use std::iter::Sum;
use std::ops::{Add, AddAssign};

/// Disk space for which a limit allows one inode. It is the usual block size, so only empty files
/// and links reach the limit on inodes first.
const BYTES_PER_INODE: u64 = 4096;
/// Number of inodes that even the smallest limit allows.
const INODES_MIN: u64 = 1024;
/// Unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// An amount of disk space and inodes. All arithmetic saturates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Allocated space. The holes of sparse files do not count.
    pub bytes: u64,
    pub inodes: u64,
}

impl Usage {
    /// Returns the limit for an allocation of `bytes`, or `None` for 0.
    pub fn limit(bytes: u64) -> Option<Usage> {
        (bytes > 0).then(|| Usage { bytes, inodes: (bytes / BYTES_PER_INODE).max(INODES_MIN) })
    }

    /// Returns the smallest allocation whose [limit](Self::limit) allows this usage.
    pub fn needed_bytes(self) -> u64 {
        let inodes = if self.inodes > INODES_MIN { self.inodes } else { 0 };
        self.bytes.max(inodes.saturating_mul(BYTES_PER_INODE))
    }

    /// Returns the usage of one file with this `st_blocks`.
    pub fn of_file(blocks: u64) -> Usage {
        Usage { bytes: blocks.saturating_mul(BLOCK_BYTES), inodes: 1 }
    }

    /// Leaves out the space that XFS preallocates behind a growing file of this `length`, and frees
    /// later. XFS takes up to twice the length, so a file with more space has asked for that space.
    pub(crate) fn without_preallocation(self, length: u64) -> Usage {
        let needed = length.div_ceil(BYTES_PER_INODE).saturating_mul(BYTES_PER_INODE);
        if (needed..=needed.saturating_mul(3)).contains(&self.bytes) {
            Usage { bytes: needed, ..self }
        } else {
            self
        }
    }

    /// Returns whether the bytes or the inodes exceed those of `limit`.
    pub fn exceeds(self, limit: Usage) -> bool {
        self.bytes > limit.bytes || self.inodes > limit.inodes
    }

    /// Returns the amounts by which `limit` is exceeded.
    pub fn beyond(self, limit: Usage) -> Usage {
        Usage {
            bytes: self.bytes.saturating_sub(limit.bytes),
            inodes: self.inodes.saturating_sub(limit.inodes),
        }
    }

    /// Returns the higher number of bytes with the higher number of inodes.
    pub fn at_least(self, other: Usage) -> Usage {
        self + other.beyond(self)
    }
}

impl Add for Usage {
    type Output = Usage;

    fn add(self, other: Usage) -> Usage {
        Usage {
            bytes: self.bytes.saturating_add(other.bytes),
            inodes: self.inodes.saturating_add(other.inodes),
        }
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Usage) {
        *self = *self + other;
    }
}

impl Sum for Usage {
    fn sum<I: Iterator<Item = Usage>>(amounts: I) -> Usage {
        amounts.fold(Usage::default(), Add::add)
    }
}
