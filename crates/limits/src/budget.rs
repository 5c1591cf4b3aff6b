//! Limits on the amount that each tenant holds.

use std::collections::BTreeMap;

/// The amount, such as bytes or open files, that each holder has taken. A holder is forgotten when
/// it has released everything. The default budget has no limit, and only counts.
#[derive(Debug, PartialEq, Eq)]
pub struct Budget<K> {
    /// Maximum amount of a single holder.
    pub max_per_holder: usize,
    max: usize,
    total: usize,
    by_holder: BTreeMap<K, usize>,
}

impl<K: Ord + Clone> Default for Budget<K> {
    fn default() -> Self {
        Budget::per_holder(usize::MAX)
    }
}

impl<K: Ord + Clone> Budget<K> {
    /// Creates a budget of `max` for each holder, without a limit on the total.
    pub fn per_holder(max: usize) -> Self {
        Budget::shared(usize::MAX, max)
    }

    /// Creates a budget of `max` for all holders together, and `max_per_holder` for each.
    ///
    /// Once `max` is used up, a holder gets more only while it stays within an equal share: `max`
    /// divided by the number of holders. The largest holders are therefore refused first, and a new
    /// holder still gets its share.
    ///
    /// The total can thus exceed `max`. If a hundred holders arrive one after another and each
    /// takes all it can get, they use about four times as much. For a capacity that must not be
    /// exceeded, use [`Shares`](crate::Shares).
    pub fn shared(max: usize, max_per_holder: usize) -> Self {
        Budget { max, max_per_holder, total: 0, by_holder: BTreeMap::new() }
    }

    /// Returns whether the holder may take `amount` more.
    pub fn fits(&self, holder: &K, amount: usize) -> bool {
        let usage = self.usage(holder);
        let wanted = usage.saturating_add(amount);
        let holders = self.holders() + usize::from(usage == 0);
        wanted <= self.max_per_holder
            && (self.total.saturating_add(amount) <= self.max || wanted <= self.max / holders)
    }

    /// Charges `amount` to a holder, even beyond the limit: some data must be kept regardless.
    pub fn take(&mut self, holder: &K, amount: usize) {
        if amount > 0 {
            *self.by_holder.entry(holder.clone()).or_default() += amount;
            self.total += amount;
        }
    }

    /// Charges `amount` to a holder if it fits. Otherwise returns false.
    pub fn try_take(&mut self, holder: &K, amount: usize) -> bool {
        let fits = self.fits(holder, amount);
        if fits {
            self.take(holder, amount);
        }
        fits
    }

    /// Gives back `amount`, but no more than the holder has taken.
    pub fn release(&mut self, holder: &K, amount: usize) {
        let Some(usage) = self.by_holder.get_mut(holder) else { return };
        let amount = amount.min(*usage);
        *usage -= amount;
        self.total -= amount;
        if *usage == 0 {
            self.by_holder.remove(holder);
        }
    }

    /// Returns the amount that a holder has taken.
    pub fn usage(&self, holder: &K) -> usize {
        self.by_holder.get(holder).copied().unwrap_or_default()
    }

    /// Returns the amount that all holders have taken together.
    pub fn total(&self) -> usize {
        self.total
    }

    /// Returns the number of holders whose usage is not zero.
    pub fn holders(&self) -> usize {
        self.by_holder.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_holder_gets_equal_share_despite_greedy_holders() {
        let mut budget = Budget::shared(1000, 400);
        for holder in 0..100 {
            while budget.try_take(&holder, 1) {}
        }
        assert_eq!([0, 1, 2, 3, 99].map(|holder| budget.usage(&holder)), [400, 400, 333, 250, 10]);
        assert!(budget.total() < 5 * 1000);

        budget.release(&0, 400);
        assert!(
            !budget.fits(&1, 1),
            "holder 1 is refused because the other holders use less memory"
        );
        assert!(budget.fits(&0, 10) && !budget.fits(&0, 11));
    }
}
