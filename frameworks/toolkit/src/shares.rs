//! The division of a fixed capacity among tenants.

use mezzo_limits::Budget;

/// A [`Budget`] for something whose total cannot be exceeded, such as a range of ports.
///
/// A tenant may hold half of the capacity. The last quarter is only for tenants that stay within an
/// equal share of the other three quarters, so a greedy tenant leaves room for small and new
/// tenants.
#[derive(Debug)]
pub struct Shares<K> {
    capacity: usize,
    budget: Budget<K>,
}

/// The reason why a tenant may not hold more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Excess {
    #[error("it would hold {wanted}, and its share is {max}")]
    Share { wanted: usize, max: usize },
    #[error("all teams together would hold {wanted}, and the limit is {max}")]
    Total { wanted: usize, max: usize },
}

impl<K: Ord + Clone> Shares<K> {
    /// Creates the shares of an unused capacity.
    pub fn new(capacity: usize) -> Shares<K> {
        Shares { capacity, budget: Budget::shared(unreserved(capacity), capacity / 2) }
    }

    /// Checks that a tenant may take `amount` more. An amount of 0 passes even above a limit.
    ///
    /// # Errors
    /// The tenant's share or the capacity would be exceeded.
    pub fn check(&self, tenant: &K, amount: usize) -> Result<(), Excess> {
        if amount == 0 || self.budget.fits(tenant, amount) {
            return self.check_total(amount);
        }
        let usage = self.usage(tenant);
        let tenants = self.budget.holders() + usize::from(usage == 0);
        let unreserved = unreserved(self.capacity);
        let available = unreserved.saturating_sub(self.total() - usage);
        let max = available.max(unreserved / tenants).min(self.budget.max_per_holder);
        Err(Excess::Share { wanted: usage.saturating_add(amount), max })
    }

    /// Checks that all tenants together may take `amount` more. An amount of 0 passes even above
    /// the capacity.
    ///
    /// # Errors
    /// The capacity would be exceeded.
    pub fn check_total(&self, amount: usize) -> Result<(), Excess> {
        let wanted = self.total().saturating_add(amount);
        if amount > 0 && wanted > self.capacity {
            return Err(Excess::Total { wanted, max: self.capacity });
        }
        Ok(())
    }

    /// Charges `amount` to a tenant, even beyond the limits: work that exists already must be
    /// counted.
    pub fn take(&mut self, tenant: &K, amount: usize) {
        self.budget.take(tenant, amount);
    }

    /// Gives `amount` back.
    pub fn release(&mut self, tenant: &K, amount: usize) {
        self.budget.release(tenant, amount);
    }

    /// Returns the amount that a tenant holds.
    pub fn usage(&self, tenant: &K) -> usize {
        self.budget.usage(tenant)
    }

    /// Returns the amount that all tenants hold together.
    pub fn total(&self) -> usize {
        self.budget.total()
    }
}

fn unreserved(capacity: usize) -> usize {
    capacity - capacity / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greedy_tenants_leave_room_and_never_exceed_the_capacity() {
        let mut shares = Shares::new(800);
        let mut refusals = Vec::new();
        for tenant in 0..3 {
            while shares.check(&tenant, 1).is_ok() {
                shares.take(&tenant, 1);
            }
            refusals.extend(shares.check(&tenant, 1).err());
        }

        let expected = [
            Excess::Share { wanted: 401, max: 400 },
            Excess::Share { wanted: 301, max: 300 },
            Excess::Total { wanted: 801, max: 800 },
        ];
        assert_eq!(refusals, expected);
    }

    #[test]
    fn tenant_above_all_limits_may_keep_its_amount() {
        let mut shares = Shares::new(800);
        shares.take(&0, 900);
        assert_eq!(shares.check(&0, 0), Ok(()));
    }
}
