//! Shares a limited amount of memory between holders, such as frameworks.

use std::collections::BTreeMap;

use mezzo_types::FrameworkId;

/// A memory budget that several holders, such as frameworks, share.
///
/// Once the budget is used up, a holder gets more only while it stays within an equal share: the budget divided by the
/// number of holders. The largest holders are therefore refused first, and a new holder still gets its share.
///
/// The total can thus exceed the budget. If a hundred holders arrive one after another and each takes all it can get,
/// they use about four times the budget.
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
        let holder_bytes = self.usage(holder).saturating_add(bytes);
        let holders = self.by_holder.len() + usize::from(!self.by_holder.contains_key(holder));
        holder_bytes <= self.max_per_holder
            && (self.taken.saturating_add(bytes) <= self.max || holder_bytes <= self.max / holders)
    }

    /// Charges memory to a holder, even beyond the limit: some data must be kept regardless.
    pub fn take(&mut self, holder: &K, bytes: usize) {
        if bytes > 0 {
            *self.by_holder.entry(holder.clone()).or_default() += bytes;
            self.taken += bytes;
        }
    }

    pub fn release(&mut self, holder: &K, bytes: usize) {
        let Some(holder_bytes) = self.by_holder.get_mut(holder) else { return };
        let bytes = bytes.min(*holder_bytes);
        *holder_bytes -= bytes;
        self.taken -= bytes;
        if *holder_bytes == 0 {
            self.by_holder.remove(holder);
        }
    }

    /// Returns the bytes that a holder has taken.
    pub fn usage(&self, holder: &K) -> usize {
        self.by_holder.get(holder).copied().unwrap_or_default()
    }
}

/// A [`MemoryBudget`] for frameworks that also divides the memory among their principals. Once the budget is used up, a
/// framework gets more memory if it stays within an equal share per framework, or if its principal stays within an
/// equal share per principal. Without the second rule, a principal with hundreds of frameworks could shrink the share
/// of every other framework to almost nothing.
#[derive(Debug)]
pub struct FrameworkBudget {
    frameworks: MemoryBudget<FrameworkId>,
    principals: MemoryBudget<Option<String>>,
    /// For each framework that holds memory, the principal that this memory is charged to. It is remembered because the
    /// framework's principal can be set later, and freed memory must go back to the principal that was charged.
    charged: BTreeMap<FrameworkId, Option<String>>,
}

impl FrameworkBudget {
    /// Creates a budget of `max` bytes for all frameworks together, and `max_per_framework` for each.
    pub fn new(max: usize, max_per_framework: usize) -> Self {
        FrameworkBudget {
            frameworks: MemoryBudget::new(max, max_per_framework),
            principals: MemoryBudget::new(max, max),
            charged: BTreeMap::new(),
        }
    }

    /// Returns whether the framework may take `bytes` more.
    pub fn fits(&self, framework: &FrameworkId, principal: Option<&str>, bytes: usize) -> bool {
        if self.frameworks.fits(framework, bytes) {
            return true;
        }
        let charged = self.charged.get(framework).cloned();
        let charged = charged.unwrap_or_else(|| principal.map(str::to_owned));
        self.usage(framework).saturating_add(bytes) <= self.frameworks.max_per_holder
            && self.principals.fits(&charged, bytes)
    }

    /// Charges memory to a framework and its principal, even beyond the limit.
    pub fn take(&mut self, framework: &FrameworkId, principal: Option<&str>, bytes: usize) {
        if bytes > 0 {
            let charged = self.charged.entry(framework.clone());
            self.principals.take(charged.or_insert_with(|| principal.map(str::to_owned)), bytes);
            self.frameworks.take(framework, bytes);
        }
    }

    pub fn release(&mut self, framework: &FrameworkId, bytes: usize) {
        let holder_bytes = self.usage(framework);
        let Some(charged) = self.charged.get(framework) else { return };
        self.principals.release(charged, bytes.min(holder_bytes));
        self.frameworks.release(framework, bytes);
        if bytes >= holder_bytes {
            self.charged.remove(framework);
        }
    }

    /// Returns the bytes that a framework has taken.
    pub fn usage(&self, framework: &FrameworkId) -> usize {
        self.frameworks.usage(framework)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_frameworks_of_one_principal_leave_a_share_for_other_principals() {
        let mut budget = FrameworkBudget::new(1000, 400);
        let greedy: Vec<_> = (0..100).map(|id| FrameworkId::from(id.to_string())).collect();
        for framework in &greedy {
            budget.take(framework, Some("greedy"), 10);
        }
        let new = FrameworkId::from("new");
        assert!(budget.fits(&new, Some("other"), 400) && !budget.fits(&new, Some("other"), 401));
        assert!(budget.fits(&new, Some("greedy"), 9) && !budget.fits(&new, Some("greedy"), 10));
        for framework in &greedy {
            budget.release(framework, 10);
        }
        assert!(budget.charged.is_empty() && budget.principals.by_holder.is_empty());
    }

    #[test]
    fn new_holder_gets_equal_share_despite_greedy_holders() {
        let mut budget = MemoryBudget::new(1000, 400);
        for holder in 0..100 {
            while budget.fits(&holder, 1) {
                budget.take(&holder, 1);
            }
        }
        assert_eq!([0, 1, 2, 3, 99].map(|holder| budget.usage(&holder)), [400, 400, 333, 250, 10]);
        assert!(budget.taken < 5 * 1000);
        budget.release(&0, 400);
        assert!(
            !budget.fits(&1, 1),
            "holder 1 is refused because the other holders use less memory"
        );
        assert!(budget.fits(&0, 10) && !budget.fits(&0, 11));
    }
}
