//! Chooses free addresses so that each is reused as late as possible.
//!
//! A client may still hold a released address, and must not reach a stranger there.

use std::collections::{BTreeMap, BTreeSet};

/// The value of `released` while an address is assigned.
pub(crate) const ASSIGNED: u64 = 0;
/// Number of addresses to try for a key, so that colliding keys cannot delay the leader.
const PROBES_MAX: u32 = 16;

/// Evenly spaced IPv4 addresses.
#[derive(Debug)]
pub(crate) struct Pool {
    first: u32,
    step: u32,
    count: u32,
    /// The value of `released` for each address that was ever assigned.
    used: BTreeMap<u32, u64>,
    /// The released addresses, oldest release first.
    released: BTreeSet<(u64, u32)>,
    /// The index at which the search for an unused address continues.
    cursor: u32,
}

impl Pool {
    pub(crate) fn new(first: u32, step: u32, count: u32) -> Self {
        Self { first, step, count, used: BTreeMap::new(), released: BTreeSet::new(), cursor: 0 }
    }

    pub(crate) fn capacity(&self) -> usize {
        self.count as usize
    }

    pub(crate) fn contains(&self, address: u32) -> bool {
        let offset = address.checked_sub(self.first);
        offset.is_some_and(|offset| {
            offset.is_multiple_of(self.step) && offset / self.step < self.count
        })
    }

    pub(crate) fn is_free(&self, address: u32) -> bool {
        self.contains(address) && self.used.get(&address) != Some(&ASSIGNED)
    }

    /// Notes the field `released` of an address' record. Ignores addresses outside the pool.
    pub(crate) fn set(&mut self, address: u32, released: u64) {
        if !self.contains(address) {
            return;
        }
        if let Some(old) = self.used.insert(address, released) {
            self.released.remove(&(old, address));
        }
        if released != ASSIGNED {
            self.released.insert((released, address));
        }
    }

    /// Returns the value of `released` for the next release.
    pub(crate) fn next_release(&self) -> u64 {
        self.released.last().map_or(ASSIGNED, |(released, _)| *released) + 1
    }

    /// Skips at least half of the addresses after the last known address, if the registry was ever
    /// restored. The first of them may have been assigned after the backup. Each restore of the
    /// same backup skips another number.
    pub(crate) fn skip_lost(&mut self, restored_revision: u64) {
        if restored_revision == 0 {
            return;
        }
        let last = self.used.last_key_value().map(|(address, _)| *address);
        let end = last.map_or(0, |address| (address - self.first) / self.step + 1);
        let rest = self.count - end;
        // The revision is a time in microseconds, but has only the precision of seconds.
        let jitter = (restored_revision / 1_000_000) as u32 % (rest / 4 + 1);
        self.cursor = end + rest / 2 + jitter;
    }

    /// Returns an address that was never assigned, and that depends on `key` rather than on the
    /// order of calls.
    pub(crate) fn unused_for(&self, key: &str) -> Option<u32> {
        // FNV-1a, because the result must be the same in all releases.
        let mut hash = 0x811c_9dc5_u32;
        for byte in key.bytes() {
            hash = (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        }
        let indexes =
            (0..PROBES_MAX).filter_map(|probe| hash.wrapping_add(probe).checked_rem(self.count));
        indexes
            .map(|index| self.first + index * self.step)
            .find(|address| !self.used.contains_key(address))
    }

    /// Returns an address that was never assigned, or else the address that was released first.
    pub(crate) fn next_free(&mut self) -> Option<u32> {
        if self.used.len() == self.capacity() {
            return self.released.first().map(|(_, address)| *address);
        }
        loop {
            self.cursor %= self.count;
            let address = self.first + self.cursor * self.step;
            if !self.used.contains_key(&address) {
                return Some(address);
            }
            self.cursor += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(pool: &mut Pool) -> Option<u32> {
        let address = pool.next_free()?;
        pool.set(address, ASSIGNED);
        Some(address)
    }

    #[test]
    fn prefers_unused_addresses_and_then_the_oldest_release() {
        let mut pool = Pool::new(100, 10, 3);
        assert_eq!([take(&mut pool), take(&mut pool)], [Some(100), Some(110)]);
        pool.set(110, pool.next_release());
        pool.set(100, pool.next_release());
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| take(&mut pool))), [120, 110, 100]);
        assert_eq!([90, 105, 130].map(|address| pool.is_free(address)), [false; 3]);
    }

    #[test]
    fn restore_puts_off_the_addresses_after_the_backup() {
        let mut pool = Pool::new(0, 1, 5);
        take(&mut pool);
        pool.skip_lost(2_000_000);
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| take(&mut pool))), [3, 4, 1, 2]);
    }
}
