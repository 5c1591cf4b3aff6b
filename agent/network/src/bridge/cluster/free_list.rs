//! The order in which containers get the addresses of the subnet, without I/O.
//!
//! Other machines trust an address until they learn that its container has ended. So the address
//! that has rested longest comes first, also after a restart.

use std::collections::{BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
pub(super) struct FreeList {
    /// All numbers that were ever released, in the order of their latest release.
    released: Vec<u32>,
    /// The unused numbers of the latest [`refill`](Self::refill). The caller cleans them in one
    /// pass.
    #[serde(skip)]
    ready: VecDeque<u32>,
}

impl FreeList {
    /// Returns `None` if the list needs a [`refill`](Self::refill).
    pub(super) fn take(&mut self) -> Option<u32> {
        self.ready.pop_front()
    }

    pub(super) fn release(&mut self, number: u32) {
        self.released.retain(|earlier| *earlier != number);
        self.released.push(number);
    }

    /// Queues the numbers that were never released, in a cycle from `start`, and then the other
    /// `unused` numbers.
    pub(super) fn refill(&mut self, mut unused: BTreeSet<u32>, start: u32) {
        let mut rested = Vec::new();
        for number in &self.released {
            rested.extend(unused.take(number));
        }
        self.ready = unused.split_off(&start).into_iter().chain(unused).chain(rested).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_new_numbers_first_and_latest_release_last() {
        let mut list = FreeList::default();
        for number in [2, 5, 3, 4, 2] {
            list.release(number);
        }
        assert_eq!(list.take(), None);
        list.refill([2, 3, 5, 6, 7].into(), 7);
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| list.take())), [7, 6, 5, 3, 2]);
    }
}
