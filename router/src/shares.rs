//! The division of connections or streams among clients, and of held requests among apps. No I/O.

use std::net::{IpAddr, Ipv6Addr};

use mezzo_limits::Budget;

use crate::limits::{IPV6_CLIENT_PREFIX, SMALL_SHARE};

/// Reserves half of a limit for holders that use little. Equal shares would shrink to zero on a
/// popular site.
#[derive(Debug)]
pub(crate) struct Shares<K = IpAddr> {
    budget: Budget<K>,
    max: usize,
}

impl<K: Ord + Clone> Shares<K> {
    pub(crate) fn new(max: usize, max_per_holder: usize) -> Self {
        Shares { budget: Budget::per_holder(max_per_holder), max }
    }

    pub(crate) fn try_take(&mut self, holder: &K) -> bool {
        let max = if self.budget.usage(holder) < SMALL_SHARE { self.max } else { self.max / 2 };
        self.budget.total() < max && self.budget.try_take(holder, 1)
    }

    pub(crate) fn release(&mut self, holder: &K) {
        self.budget.release(holder, 1);
    }
}

/// Returns the address under which a client is charged.
pub(crate) fn holder_of(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => {
            (address & Ipv6Addr::from_bits(!(u128::MAX >> IPV6_CLIENT_PREFIX))).into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_small_clients_can_use_the_whole_limit() {
        let mut shares = Shares::new(1000, 500);
        assert_eq!((0..2000_u32).position(|client| !shares.try_take(&client)), Some(1000));
    }

    #[test]
    fn greedy_networks_leave_room_for_other_clients() {
        let mut shares = Shares::new(1000, 400);
        let taken = [1, 2, 3].map(|network| {
            (0..).position(|host| {
                !shares.try_take(&holder_of([0x2001, 0, network, host % 256, 0, 0, 0, host].into()))
            })
        });
        assert_eq!(taken, [400, 100, SMALL_SHARE].map(Some));
    }
}
