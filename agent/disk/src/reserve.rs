//! The free space that a file system must keep.

use std::fmt;
use std::io;
use std::path::Path;

use rustix::fs::statvfs;

use crate::Usage;

/// The automatic reserve on a large file system.
const AUTOMATIC: Usage = Usage { bytes: 1 << 30, inodes: 16_384 };
/// The automatic reserve is at most a fifth of the file system. That is a little more than the
/// share below which a store on a small disk rejects new work.
const AUTOMATIC_DIVISOR: u64 = 5;
/// An excess below this fraction of the automatic reserve is too small to be the cause of a
/// shortage.
const NEGLIGIBLE_DIVISOR: u64 = 64;

/// The size and the free space of a file system. Both have 0 inodes if their number is not limited,
/// as on btrfs.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    pub total: Usage,
    /// Excludes the blocks that are reserved for root.
    pub free: Usage,
}

impl Space {
    /// Queries the file system of `path`.
    ///
    /// # Errors
    /// Fails if `path` is missing.
    pub fn of(path: &Path) -> io::Result<Space> {
        let stats = statvfs(path)?;
        let amount =
            |blocks: u64, inodes| Usage { bytes: blocks.saturating_mul(stats.f_frsize), inodes };
        Ok(Space {
            total: amount(stats.f_blocks, stats.f_files),
            free: amount(stats.f_bavail, stats.f_favail),
        })
    }

    /// Returns the largest amount that is too small to cause or to cure a shortage.
    pub fn negligible(self) -> Usage {
        let Usage { bytes, inodes } = Reserve::Automatic.amount(self);
        Usage { bytes: bytes / NEGLIGIBLE_DIVISOR, inodes: inodes / NEGLIGIBLE_DIVISOR }
    }
}

/// The space to keep free.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reserve {
    /// 1 GiB and 16,384 inodes, but at most a fifth of the file system.
    #[default]
    Automatic,
    /// This many bytes, and the automatic number of inodes. 0 keeps nothing free.
    Bytes(u64),
}

impl Reserve {
    /// Returns the size of the reserve on a file system.
    pub fn amount(self, Space { total, .. }: Space) -> Usage {
        let inodes = AUTOMATIC.inodes.min(total.inodes / AUTOMATIC_DIVISOR);
        match self {
            Reserve::Automatic => {
                Usage { bytes: AUTOMATIC.bytes.min(total.bytes / AUTOMATIC_DIVISOR), inodes }
            }
            Reserve::Bytes(0) => Usage::default(),
            Reserve::Bytes(bytes) => Usage { bytes, inodes },
        }
    }

    /// Returns the shortage on the file system of `path`. A file system that cannot be queried has
    /// no shortage.
    pub fn shortage(self, path: &Path) -> Option<Shortage> {
        self.shortage_of(Space::of(path).ok()?)
    }

    pub(crate) fn shortage_of(self, space: Space) -> Option<Shortage> {
        let reserve = self.amount(space);
        reserve.exceeds(space.free).then(|| Shortage { space, missing: reserve.beyond(space.free) })
    }
}

/// A file system with less free space, or fewer free inodes, than its reserve.
#[derive(Clone, Copy, Debug)]
pub struct Shortage {
    pub space: Space,
    pub missing: Usage,
}

impl Shortage {
    /// Returns the amounts by which `usage` exceeds an allocation. The allocation includes the same
    /// share of the file system's inodes as of its bytes, because the limits on inodes can add up
    /// to more than the file system has.
    pub fn excess(&self, usage: Usage, allocated_bytes: u64) -> Usage {
        let total = self.space.total;
        let inodes = allocated_bytes as f64 / total.bytes as f64 * total.inodes as f64;
        usage.beyond(Usage { bytes: allocated_bytes, inodes: inodes as u64 })
    }

    /// Returns whether more than a quarter of the reserve is missing.
    pub(crate) fn is_serious(&self) -> bool {
        let Usage { bytes, inodes } = self.space.free + self.missing;
        self.missing.exceeds(Usage { bytes: bytes / 4, inodes: inodes / 4 })
    }

    /// Returns whether less than half of the reserve is left. The rest is not spent on grace
    /// periods.
    pub fn is_critical(&self) -> bool {
        self.missing.exceeds(self.space.free)
    }

    /// Returns whether less is missing than at an `earlier` time.
    pub fn is_smaller_than(&self, earlier: &Shortage) -> bool {
        self.missing != earlier.missing && !self.missing.exceeds(earlier.missing)
    }
}

/// Names the missing resource and its reserve, so the text stays the same while the free space
/// changes.
impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reserve = self.space.free + self.missing;
        match self.missing.bytes {
            0 => write!(f, "fewer than {} free inodes", reserve.inodes),
            _ => write!(f, "less than {} MB free", reserve.bytes.div_ceil(1 << 20)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(mib: u64, inodes: u64) -> Usage {
        Usage { bytes: mib << 20, inodes }
    }

    #[test]
    fn reserve_fits_small_disks_and_can_be_turned_off() {
        let space = Space { total: usage(100, 0), free: usage(0, 0) };
        assert_eq!(Reserve::Automatic.amount(space), usage(20, 0));
        assert!(Reserve::Bytes(0).shortage_of(Space { total: usage(100, 100), ..space }).is_none());
    }

    #[test]
    fn allocation_includes_its_share_of_the_inodes() {
        let space = Space { total: usage(100_000, 1_000_000), free: usage(0, 0) };
        let shortage = Reserve::Automatic.shortage_of(space).unwrap();
        assert_eq!(shortage.excess(usage(50_100, 500_007), 50_000 << 20), usage(100, 7));
    }
}
