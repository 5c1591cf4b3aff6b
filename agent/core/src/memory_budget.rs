//! Shares a limited amount of memory between holders, such as frameworks.

use std::collections::BTreeMap;

/// A memory budget that several holders, such as frameworks, share. Once the budget is used up, only holders that have
/// less than an equal share get more. The largest holders are therefore refused first, and a new holder always gets
/// memory.
///
/// The limit is soft: a hundred holders that each take all they can get use about four times the limit.
#[derive(Debug)]
pub struct MemoryBudget<K> {
    max: usize,
    max_per_holder: usize,
    taken: usize,
    by_holder: BTreeMap<K, usize>,
}

impl<K: Ord + Clone> MemoryBudget<K> {
    /// Creates a budget of `max` bytes for all holders together, and `max_per_holder` for each.
    pub fn new(max: usize, max_per_holder: usize) -> Self {
        MemoryBudget { max, max_per_holder, taken: 0, by_holder: BTreeMap::new() }
    }

    /// Returns whether the holder may take `bytes` more.
    pub fn fits(&self, holder: &K, bytes: usize) -> bool {
        let own = self.of(holder).saturating_add(bytes);
        let holders = self.by_holder.len() + usize::from(!self.by_holder.contains_key(holder));
        own <= self.max_per_holder
            && (self.taken.saturating_add(bytes) <= self.max || own <= self.max / holders)
    }

    /// Charges memory to a holder, even beyond the limit: some data must be kept regardless.
    pub fn take(&mut self, holder: &K, bytes: usize) {
        if bytes > 0 {
            *self.by_holder.entry(holder.clone()).or_default() += bytes;
            self.taken += bytes;
        }
    }

    pub fn give_back(&mut self, holder: &K, bytes: usize) {
        let Some(own) = self.by_holder.get_mut(holder) else { return };
        let bytes = bytes.min(*own);
        *own -= bytes;
        self.taken -= bytes;
        if *own == 0 {
            self.by_holder.remove(holder);
        }
    }

    /// Returns the bytes that a holder has taken.
    pub fn of(&self, holder: &K) -> usize {
        self.by_holder.get(holder).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_holder_gets_equal_share_despite_greedy_holders() {
        let mut budget = MemoryBudget::new(1000, 400);
        for holder in 0..100 {
            while budget.fits(&holder, 1) {
                budget.take(&holder, 1);
            }
        }
        assert_eq!([0, 1, 2, 3, 99].map(|holder| budget.of(&holder)), [400, 400, 333, 250, 10]);
        assert!(budget.taken < 5 * 1000);
        budget.give_back(&0, 400);
        assert!(
            !budget.fits(&1, 1),
            "holder 1 is refused because the other holders use less memory"
        );
        assert!(budget.fits(&0, 10) && !budget.fits(&0, 11));
    }
}
