//! Keeps other frameworks from using up the stable addresses and the agents' maps of backends.
//!
//! The app scheduler is exempt, because it divides its part among its own tenants.

use std::collections::BTreeMap;

use mezzo_limits::{Budget, room_in_share};
use mezzo_master_state::ZoneOwner;
use mezzo_proto::internal::v1::StableAddress;
use mezzo_types::PRIMARY_ZONE;

use crate::error::AddressProblem;

/// Number of backends that fit into an agent's map by default.
const BACKEND_CAPACITY: usize = 1 << 18;

/// The usage of each principal. The principals divide half of each capacity into shares.
#[derive(Debug, Default)]
pub(crate) struct Shares {
    addresses: Budget<String>,
    backends: Budget<String>,
    /// The number of backends at each address that counts.
    by_address: BTreeMap<u32, usize>,
}

impl Shares {
    /// Checks that `owner` may have one more of `capacity` addresses.
    pub(crate) fn check(&self, owner: &ZoneOwner, capacity: usize) -> Result<(), AddressProblem> {
        if owner.zone == PRIMARY_ZONE || room(&self.addresses, owner, capacity) > 0 {
            return Ok(());
        }
        Err(AddressProblem::Share { items: "stable addresses", capacity })
    }

    pub(crate) fn insert(&mut self, owner: &ZoneOwner, address: u32) {
        if owner.zone != PRIMARY_ZONE {
            self.addresses.take(&owner.principal, 1);
            self.by_address.insert(address, 0);
        }
    }

    pub(crate) fn remove(&mut self, owner: &ZoneOwner, address: u32) {
        if let Some(backends) = self.by_address.remove(&address) {
            self.addresses.release(&owner.principal, 1);
            self.backends.release(&owner.principal, backends);
        }
    }

    /// Charges the backends of `entry`, and drops those beyond the share. A port without backends
    /// counts as one backend.
    pub(crate) fn fit(
        &mut self,
        owner: &ZoneOwner,
        entry: &mut StableAddress,
    ) -> Option<AddressProblem> {
        let charged = self.by_address.get_mut(&entry.address)?;
        self.backends.release(&owner.principal, *charged);

        let room = room(&self.backends, owner, BACKEND_CAPACITY);
        let mut wanted = 0;
        entry.ports.retain_mut(|port| {
            let left = room.saturating_sub(wanted);
            wanted += (port.backends.len() + port.unconfirmed.len()).max(1);
            port.backends.truncate(left);
            port.unconfirmed.truncate(left - port.backends.len());
            left > 0
        });

        *charged = wanted.min(room);
        self.backends.take(&owner.principal, *charged);
        (wanted > room)
            .then_some(AddressProblem::Share { items: "backends", capacity: BACKEND_CAPACITY })
    }
}

fn room(usage: &Budget<String>, owner: &ZoneOwner, capacity: usize) -> usize {
    let held = usage.usage(&owner.principal);
    room_in_share(held, (capacity / 2).saturating_sub(usage.total()))
}

#[cfg(test)]
mod tests {
    use mezzo_limits::share_of;
    use mezzo_proto::internal::v1::{Backend, PortBackends};

    use super::*;

    #[test]
    fn drops_the_backends_beyond_a_share_until_there_is_room() {
        let owner = &ZoneOwner { zone: "spark".to_owned(), principal: "eve".to_owned() };
        let shares = &mut Shares::default();
        let fit = |shares: &mut Shares, address, count| {
            let backends = vec![Backend::default(); count];
            let ports = vec![PortBackends { port: 1, backends, unconfirmed: Vec::new() }];
            let mut entry = StableAddress { address, ports, ..StableAddress::default() };
            (shares.fit(owner, &mut entry).is_none(), entry.ports[0].backends.len())
        };
        shares.insert(owner, 1);
        shares.insert(owner, 2);

        fit(shares, 1, share_of(BACKEND_CAPACITY / 2) - 3);
        assert_eq!([3, 5].map(|count| fit(shares, 2, count)), [(true, 3), (false, 3)]);

        shares.remove(owner, 1);
        assert_eq!(fit(shares, 2, 5), (true, 5));
    }
}
