//! The space that volumes may use beyond their sizes, while their framework grows them.
//!
//! All volumes of a top-level role draw on one overdraft, so more volumes do not give a team more
//! space. A volume keeps the amount that it has drawn, whatever the team's other volumes write.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mezzo_limits::Budget;
use mezzo_types::top_level_role;
use parking_lot::Mutex;

/// Maximum overdraft of all volumes of one top-level role on an agent. It covers a fast disk for
/// the 15 seconds that a growth can lag. Beyond it, a volume counts as full.
const OVERDRAFT_BYTES_MAX: u64 = 10 << 30;
/// The overdraft is at most a tenth of the file system.
const DISK_DIVISOR: u64 = 10;

/// The bytes that each top-level role has drawn.
#[derive(Debug, Default)]
pub(super) struct Overdrafts {
    drawn: Mutex<Budget<String>>,
    has_changed: AtomicBool,
}

impl Overdrafts {
    /// Returns whether an amount has changed since the previous call.
    pub(super) fn take_change(&self) -> bool {
        self.has_changed.swap(false, Ordering::Relaxed)
    }
}

/// One volume's part of its team's overdraft.
#[derive(Debug)]
pub(super) struct Overdraft {
    all: Arc<Overdrafts>,
    team: String,
    drawn_bytes: usize,
}

impl Overdraft {
    pub(super) fn new(all: Arc<Overdrafts>, role: &str) -> Self {
        Overdraft { all, team: top_level_role(role).to_owned(), drawn_bytes: 0 }
    }

    /// Returns the bytes by which the volume may exceed its size, on a file system of `disk_bytes`.
    pub(super) fn allowance(&self, disk_bytes: u64) -> u64 {
        self.left_by_others(&self.all.drawn.lock(), disk_bytes)
    }

    /// Replaces the drawn amount with as much of `excess_bytes` as the allowance covers. Returns
    /// whether that changes the allowances of the team's other volumes.
    pub(super) fn draw(&mut self, excess_bytes: u64, disk_bytes: u64) -> bool {
        let mut drawn = self.all.drawn.lock();
        let bytes = excess_bytes.min(self.left_by_others(&drawn, disk_bytes)) as usize;
        if bytes == self.drawn_bytes {
            return false;
        }

        drawn.release(&self.team, self.drawn_bytes);
        drawn.take(&self.team, bytes);
        self.drawn_bytes = bytes;
        self.all.has_changed.store(true, Ordering::Relaxed);
        true
    }

    fn left_by_others(&self, drawn: &Budget<String>, disk_bytes: u64) -> u64 {
        let others = drawn.usage(&self.team) - self.drawn_bytes;
        OVERDRAFT_BYTES_MAX.min(disk_bytes / DISK_DIVISOR).saturating_sub(others as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overdraft_is_a_tenth_of_a_small_disk() {
        let volume = Overdraft::new(Arc::default(), "shop");
        assert_eq!([20, 500].map(|gib| volume.allowance(gib << 30) >> 30), [2, 10]);
    }

    #[test]
    fn volumes_of_a_team_share_the_overdraft_and_keep_their_parts() {
        let all = Arc::default();
        let mut volumes =
            ["shop", "shop/staging", "bank"].map(|role| Overdraft::new(Arc::clone(&all), role));

        for (writer, excess, allowances) in
            [(0, 30, [100, 70, 100]), (1, 500, [30, 70, 100]), (0, 0, [30, 100, 100])]
        {
            volumes[writer].draw(excess, 1000);
            assert_eq!(volumes.each_ref().map(|volume| volume.allowance(1000)), allowances);
        }
    }
}
