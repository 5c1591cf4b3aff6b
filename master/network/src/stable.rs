//! The stable address of each cluster name that asks for one.
//!
//! The record of a released address stays until the address is reused. An app that is removed and
//! created again thus gets the address that its clients already know. A new address is derived from
//! the name, so this nearly always holds even if a restore has lost the record.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use mezzo_master_state::cluster_names::literal_address;
use mezzo_master_state::{Records, ZoneOwner, delete, keys, put};
use mezzo_proto::internal::v1::StableAddress;
use mezzo_proto::storage::v1::StableAddressRecord;
use mezzo_proto::storage::v1::state_record::Value;

use crate::claims::Claim;
use crate::endpoints::Endpoints;
use crate::error::AddressProblem;
use crate::pool::{ASSIGNED, Pool};
use crate::shares::Shares;
use crate::{NetworkChange, Settings, backends};

#[derive(Debug)]
pub(crate) struct StableAddresses {
    pool: Pool,
    vip_ranges: Vec<Ipv4Net>,
    assigned: BTreeMap<String, (u32, ZoneOwner)>,
    /// The released addresses, by their last name and principal.
    former: BTreeMap<(String, String), u32>,
    shares: Shares,
    problems: BTreeMap<String, AddressProblem>,
}

impl StableAddresses {
    /// Indexes the records, and adds the keys of those that the settings forbid to `obsolete`.
    pub(crate) fn load(
        records: &Records,
        settings: &Settings,
        obsolete: &mut BTreeSet<String>,
        changes: &mut Vec<NetworkChange>,
    ) -> Self {
        let range = settings.stable_range();
        let mut stable = Self {
            // Leave out the first and the last address.
            pool: Pool::new(range.network().to_bits() + 1, 1, range.hostmask().to_bits() - 1),
            vip_ranges: settings.vip_ranges.clone(),
            assigned: BTreeMap::new(),
            former: BTreeMap::new(),
            shares: Shares::default(),
            problems: BTreeMap::new(),
        };

        for value in records.copy_values(keys::STABLE_ADDRESSES) {
            let Value::StableAddress(record) = value else { continue };
            let is_allowed = match literal_address(&record.name) {
                Some(address) => stable.allows_literal(address),
                None => stable.pool.contains(record.address),
            };
            if is_allowed {
                stable.index(record);
            } else {
                obsolete.insert(keys::stable_address(record.address));
                changes.push(NetworkChange::Address(record.address, None));
            }
        }
        stable
    }

    /// Returns the names that have addresses.
    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.assigned.keys()
    }

    /// Returns the names with a problem.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = &String> {
        self.problems.keys()
    }

    pub(crate) fn get(&self, name: &str) -> Option<Ipv4Addr> {
        self.assigned.get(name).map(|(address, _)| Ipv4Addr::from_bits(*address))
    }

    pub(crate) fn problem(&self, name: &str) -> Option<&AddressProblem> {
        self.problems.get(name)
    }

    /// Returns whether `name` has no address to be assigned or released.
    pub(crate) fn is_settled(&self, name: &str, claims: &[&Claim]) -> bool {
        match self.assigned.get(name) {
            Some((_, owner)) => claims.iter().any(|claim| claim.owner == *owner),
            None => claims.is_empty(),
        }
    }

    /// Releases the address of `name` if its owner has no claim left, and returns that address.
    pub(crate) fn release_unclaimed(
        &mut self,
        records: &mut Records,
        name: &str,
        claims: &[&Claim],
    ) -> Option<u32> {
        if self.is_settled(name, claims) {
            return None;
        }

        let (address, owner) = self.assigned.remove(name)?;
        self.shares.remove(&owner, address);
        if self.pool.contains(address) {
            self.store(records, name, owner, address, self.pool.next_release());
        } else {
            records.maintain(delete(keys::stable_address(address)));
        }
        Some(address)
    }

    /// Gives a claimed name an address unless it has one, and returns the agents' entry for it.
    pub(crate) fn refresh(
        &mut self,
        records: &mut Records,
        name: &str,
        claims: Vec<&Claim>,
        endpoints: &Endpoints,
    ) -> Option<StableAddress> {
        self.problems.remove(name);
        if !self.assigned.contains_key(name) {
            let owner = &claims.first()?.owner;
            match self.choose(name, owner) {
                Ok(address) => self.store(records, name, owner.clone(), address, ASSIGNED),
                Err(problem) => {
                    self.problems.insert(name.to_owned(), problem);
                }
            }
        }

        let (address, owner) = self.assigned.get(name)?;
        let (own, rivals): (Vec<_>, Vec<_>) =
            claims.into_iter().partition(|claim| claim.owner == *owner);
        let mut entry = backends::stable_address(name, *address, &own, endpoints);

        let contested = (!rivals.is_empty()).then(|| AddressProblem::Contested(owner.zone.clone()));
        if let Some(problem) = self.shares.fit(owner, &mut entry).or(contested) {
            self.problems.insert(name.to_owned(), problem);
        }
        Some(entry)
    }

    fn choose(&mut self, name: &str, owner: &ZoneOwner) -> Result<u32, AddressProblem> {
        let capacity = self.pool.capacity();
        self.shares.check(owner, capacity)?;

        // Literal addresses count too, because the agents' maps have a fixed size.
        let exhausted = AddressProblem::Exhausted(capacity);
        if self.assigned.len() >= capacity {
            return Err(exhausted);
        }

        match literal_address(name) {
            Some(address) if self.allows_literal(address) => Ok(address.to_bits()),
            Some(_) => Err(AddressProblem::NotAllowed),
            None => {
                let former = self.former.get(&(name.to_owned(), owner.principal.clone())).copied();
                let familiar = former.or_else(|| self.pool.unused_for(name));
                familiar.or_else(|| self.pool.next_free()).ok_or(exhausted)
            }
        }
    }

    fn allows_literal(&self, address: Ipv4Addr) -> bool {
        self.vip_ranges.iter().any(|range| range.contains(&address))
    }

    fn store(
        &mut self,
        records: &mut Records,
        name: &str,
        ZoneOwner { zone, principal }: ZoneOwner,
        address: u32,
        released: u64,
    ) {
        let key = keys::stable_address(address);
        if let Some(Value::StableAddress(old)) = records.value(&key) {
            self.former.remove(&(old.name.clone(), old.principal.clone()));
        }
        let record =
            StableAddressRecord { address, released, name: name.to_owned(), zone, principal };
        self.index(record.clone());
        records.maintain(put(key, "", Value::StableAddress(record)));
    }

    /// Forgets a record that the leader has replaced or deleted.
    pub(crate) fn unindex(&mut self, old: &StableAddressRecord, changes: &mut Vec<NetworkChange>) {
        if old.released != ASSIGNED {
            self.former.remove(&(old.name.clone(), old.principal.clone()));
        } else if let Some((address, owner)) = self.assigned.remove(&old.name) {
            self.shares.remove(&owner, address);
            changes.push(NetworkChange::Address(address, None));
        }
    }

    pub(crate) fn index(&mut self, record: StableAddressRecord) {
        let StableAddressRecord { address, released, name, zone, principal } = record;
        self.pool.set(address, released);
        if released != ASSIGNED {
            self.former.insert((name, principal), address);
            return;
        }
        let owner = ZoneOwner { zone, principal };
        self.shares.insert(&owner, address);
        self.assigned.insert(name, (address, owner));
    }
}
