//! Shares a limited amount of memory between frameworks.

use std::collections::BTreeMap;

use mezzo_limits::Budget;
use mezzo_types::{FrameworkId, Principal};

/// A [`Budget`] for frameworks that also divides the memory among their principals. Once the budget
/// is used up, a framework gets more memory if it stays within an equal share per framework, or if
/// its principal stays within an equal share per principal. Without the second rule, a principal
/// with hundreds of frameworks could shrink the share of every other framework to almost nothing.
#[derive(Debug)]
pub struct FrameworkBudget {
    frameworks: Budget<FrameworkId>,
    principals: Budget<Option<Principal>>,
    /// For each framework that holds memory, the principal that this memory is charged to. It is
    /// remembered because the framework's principal can be set later, and freed memory must go back
    /// to the principal that was charged.
    charged: BTreeMap<FrameworkId, Option<Principal>>,
}

impl FrameworkBudget {
    /// Creates a budget of `max` bytes for all frameworks together, and `max_per_framework` for
    /// each.
    pub fn new(max: usize, max_per_framework: usize) -> Self {
        FrameworkBudget {
            frameworks: Budget::shared(max, max_per_framework),
            principals: Budget::shared(max, max),
            charged: BTreeMap::new(),
        }
    }

    /// Returns whether the framework may take `bytes` more.
    pub fn fits(&self, framework: &FrameworkId, principal: Option<&str>, bytes: usize) -> bool {
        if self.frameworks.fits(framework, bytes) {
            return true;
        }
        let charged = self.charged.get(framework).cloned();
        let charged = charged.unwrap_or_else(|| principal.map(Principal::new));
        self.usage(framework).saturating_add(bytes) <= self.frameworks.max_per_holder
            && self.principals.fits(&charged, bytes)
    }

    /// Charges memory to a framework and its principal, even beyond the limit.
    pub fn take(&mut self, framework: &FrameworkId, principal: Option<&str>, bytes: usize) {
        if bytes > 0 {
            let charged = self.charged.entry(framework.clone());
            self.principals.take(charged.or_insert_with(|| principal.map(Principal::new)), bytes);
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
        assert!(budget.charged.is_empty() && budget.principals.holders() == 0);
    }
}
