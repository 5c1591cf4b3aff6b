//! The free space that a file system must keep, and the choice of a victim when that space is missing.

use std::io;
use std::path::Path;

use rustix::fs::statvfs;

use crate::Usage;

/// The automatic reserve on a large file system.
const AUTOMATIC: Usage = Usage { bytes: 1 << 30, inodes: 16_384 };
/// The automatic reserve is at most a fifth of the file system. That is a little more than the share below which a
/// store on a small disk rejects new work.
const AUTOMATIC_DIVISOR: u64 = 5;
/// An excess below this fraction of the automatic reserve is too small to be the cause of a shortage.
const NEGLIGIBLE_DIVISOR: u64 = 64;

/// The size and the free space of a file system. Both have 0 inodes if their number is not limited, as on btrfs.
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

    /// Returns the shortage on the file system of `path`. A file system that cannot be queried has no shortage.
    pub fn shortage(self, path: &Path) -> Option<Shortage> {
        self.shortage_of(Space::of(path).ok()?)
    }

    fn shortage_of(self, space: Space) -> Option<Shortage> {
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
    /// Returns the amounts by which `usage` exceeds an allocation. The allocation includes the same share of the file
    /// system's inodes as of its bytes, because the limits on inodes can add up to more than the file system has.
    pub fn excess(&self, usage: Usage, allocated_bytes: u64) -> Usage {
        let total = self.space.total;
        let inodes = allocated_bytes as f64 / total.bytes as f64 * total.inodes as f64;
        usage.beyond(Usage { bytes: allocated_bytes, inodes: inodes as u64 })
    }

    /// Returns the candidate with the largest [excess](Self::excess) of the resource that is short. Returns `None` if
    /// each excess is negligible: the shortage then has another cause.
    pub fn victim<'a, T>(
        &self,
        candidates: &'a [T],
        excess: impl Fn(&T) -> Usage,
    ) -> Option<&'a T> {
        let resources: [fn(Usage) -> u64; 2] = [|usage| usage.bytes, |usage| usage.inodes];
        resources.into_iter().filter(|amount| amount(self.missing) > 0).find_map(|amount| {
            let largest = candidates.iter().max_by_key(|candidate| amount(excess(candidate)))?;
            (amount(excess(largest)) > amount(self.space.negligible())).then_some(largest)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(mib: u64, inodes: u64) -> Usage {
        Usage { bytes: mib << 20, inodes }
    }

    /// Chooses among candidates with a usage and an allocation in MiB, and returns the victim's name.
    fn victim(free: Usage, candidates: &[(char, Usage, u64)]) -> Option<char> {
        let shortage =
            Reserve::Automatic.shortage_of(Space { total: usage(100_000, 1_000_000), free })?;
        shortage
            .victim(candidates, |(_, used, mib)| shortage.excess(*used, mib << 20))
            .map(|victim| victim.0)
    }

    #[test]
    fn reserve_fits_small_disks_and_can_be_turned_off() {
        let space = Space { total: usage(100, 0), free: usage(0, 0) };
        assert_eq!(Reserve::Automatic.amount(space), usage(20, 0));
        assert!(Reserve::Bytes(0).shortage_of(Space { total: usage(100, 100), ..space }).is_none());
    }

    #[test]
    fn victim_has_the_largest_excess_of_the_missing_resource() {
        let candidates = [
            ('a', usage(50_100, 400_000), 50_000),
            ('b', usage(200, 1), 0),
            ('c', usage(1, 90_000), 1000),
        ];
        assert_eq!(victim(usage(1023, 20_000), &candidates), Some('b'));
        assert_eq!(victim(usage(1024, 100), &candidates), Some('c'));
        assert_eq!(victim(usage(1024, 20_000), &candidates), None);
    }

    #[test]
    fn spares_candidates_with_negligible_excess() {
        assert_eq!(
            victim(usage(0, 0), &[('a', usage(16, 256), 0), ('b', usage(900, 10), 1000)]),
            None
        );
    }
}
