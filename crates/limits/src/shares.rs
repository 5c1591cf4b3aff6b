//! The division of a fixed capacity among tenants (`docs/reference/limits.md#shares`).
//!
//! A tenant is usually a top-level role with its sub-roles. For the definitions of apps, it is the
//! top-level group, and the apps in the root group are one more tenant.
//!
//! A share shrinks when the other tenants grow. A tenant above its share keeps what it has, but
//! gets nothing new. So tenants that compete for short-lived things soon hold equal amounts.

use crate::Budget;

/// Returns the most that a tenant may hold if the other tenants leave `available` of a capacity.
///
/// A tenant may use three quarters, rounded down. So a part stays free for the next tenant, and
/// the total does not grow with the number of tenants. This is the dynamic threshold of Choudhury
/// and Hahne ("Dynamic Queue Length Thresholds for Shared-Memory Packet Switches", 1998), with a
/// factor of 3.
pub fn share_of(available: usize) -> usize {
    available - available.div_ceil(4)
}

/// Returns whether a tenant that holds `held` may take `amount` more of a capacity that has `free`
/// left. Count roles by their top-level role, because a team can invent sub-roles.
pub fn fits_share(held: usize, amount: usize, free: usize) -> bool {
    held.saturating_add(amount) <= share_of(held.saturating_add(free))
}

/// Returns how much more a tenant that holds `held` may take of a capacity that has `free` left.
pub fn room_in_share(held: usize, free: usize) -> usize {
    share_of(held.saturating_add(free)).saturating_sub(held)
}

/// A fixed capacity, such as a range of ports, of which each tenant may hold its
/// [share](share_of).
#[derive(Debug)]
pub struct Shares<K> {
    capacity: usize,
    held: Budget<K>,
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
        Shares { capacity, held: Budget::default() }
    }

    /// Returns the most that a tenant may hold now, including its current usage.
    pub fn share(&self, tenant: &K) -> usize {
        let held_by_others = self.total() - self.usage(tenant);
        share_of(self.capacity.saturating_sub(held_by_others))
    }

    /// Checks that a tenant may take `amount` more. An amount of 0 passes even above the share.
    ///
    /// # Errors
    /// The tenant's share would be exceeded.
    pub fn check(&self, tenant: &K, amount: usize) -> Result<(), Excess> {
        let wanted = self.usage(tenant).saturating_add(amount);
        let max = self.share(tenant);
        if amount > 0 && wanted > max {
            return Err(Excess::Share { wanted, max });
        }
        Ok(())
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
        self.held.take(tenant, amount);
    }

    /// Charges `amount` to a tenant if it fits into the share. Otherwise returns false.
    pub fn try_take(&mut self, tenant: &K, amount: usize) -> bool {
        let fits = self.check(tenant, amount).is_ok();
        if fits {
            self.take(tenant, amount);
        }
        fits
    }

    /// Gives `amount` back.
    pub fn release(&mut self, tenant: &K, amount: usize) {
        self.held.release(tenant, amount);
    }

    /// Returns the amount that a tenant holds.
    pub fn usage(&self, tenant: &K) -> usize {
        self.held.usage(tenant)
    }

    /// Returns the amount that all tenants hold together.
    pub fn total(&self) -> usize {
        self.held.total()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_greedy_tenant_leaves_a_quarter() {
        let mut shares = Shares::new(1024);
        for (tenant, max) in [("shop", 768), ("bank", 192), ("blog", 48)] {
            while shares.try_take(&tenant, 1) {}
            assert_eq!(shares.check(&tenant, 1), Err(Excess::Share { wanted: max + 1, max }));
        }
        assert!(!fits_share(0, usize::MAX, 16));
    }

    #[test]
    fn greedy_tenants_get_equal_amounts_as_they_release() {
        let mut shares = Shares::new(700);
        for _ in 0..1000 {
            for tenant in ["shop", "bank"] {
                shares.release(&tenant, 1);
                while shares.try_take(&tenant, 1) {}
            }
        }

        for tenant in ["shop", "bank"] {
            assert!((297..=303).contains(&shares.usage(&tenant)), "{shares:?}");
        }
    }

    #[test]
    fn tenant_above_all_limits_may_keep_its_amount() {
        let mut shares = Shares::new(800);
        shares.take(&0, 900);
        assert_eq!(shares.check(&0, 0), Ok(()));
    }
}
