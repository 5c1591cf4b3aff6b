//! The division of connections or streams among clients. No I/O.

use std::net::{IpAddr, Ipv6Addr};

use mezzo_limits::Budget;

use crate::limits::{IPV6_CLIENT_PREFIX, SMALL_SHARE};

/// Reserves half of a limit for clients that use little. Equal shares would shrink to zero on a popular site.
#[derive(Debug)]
pub(crate) struct Shares {
    budget: Budget<IpAddr>,
    max: usize,
}

impl Shares {
    pub(crate) fn new(max: usize, max_per_client: usize) -> Self {
        Shares { budget: Budget::per_holder(max_per_client), max }
    }

    pub(crate) fn try_take(&mut self, address: IpAddr) -> bool {
        let holder = holder_of(address);
        let max = if self.budget.usage(&holder) < SMALL_SHARE { self.max } else { self.max / 2 };
        self.budget.total() < max && self.budget.try_take(&holder, 1)
    }

    pub(crate) fn release(&mut self, address: IpAddr) {
        self.budget.release(&holder_of(address), 1);
    }
}

fn holder_of(address: IpAddr) -> IpAddr {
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
        assert_eq!(
            (0..2000_u32).position(|client| !shares.try_take(client.to_be_bytes().into())),
            Some(1000)
        );
    }

    #[test]
    fn greedy_networks_leave_room_for_other_clients() {
        let mut shares = Shares::new(1000, 400);
        let taken = [1, 2, 3].map(|network| {
            (0..).position(|host| {
                !shares.try_take([0x2001, 0, network, host % 256, 0, 0, 0, host].into())
            })
        });
        assert_eq!(taken, [400, 100, SMALL_SHARE].map(Some));
    }
}
