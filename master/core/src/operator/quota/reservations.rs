//! Quota limits and guarantees for reservations through the operator API.
//!
//! A framework can reserve only offered resources, and offers already respect quota limits and
//! other roles' guarantees. An operator call needs no offer, so it needs its own check. A quota is
//! not enforced for a caller that has permission to update it, because that caller could change the
//! quota anyway.

use std::collections::BTreeMap;

use mezzo_authorization::Action;
use mezzo_master_allocator::Quota;
use mezzo_types::{
    Now, OfferId, Quantities, ResourceOperation, Resources, is_same_or_subrole, role_and_ancestors,
};

use super::allocator_quota;
use super::hierarchy::NestedSums;
use crate::master::Master;
use crate::refusal::{Refusal, conflict};

/// A planned change of the quota consumption, by role. The amounts of a role include those of its
/// sub-roles.
#[derive(Default)]
struct ConsumptionChange<'a> {
    added: BTreeMap<&'a str, Quantities>,
    released: BTreeMap<&'a str, Quantities>,
}

impl<'a> ConsumptionChange<'a> {
    /// Returns the change that a RESERVE causes, or `None` for another operation.
    fn from_reservation(operation: &'a ResourceOperation) -> Option<Self> {
        let ResourceOperation::Reserve { source, resources } = operation else { return None };
        let added = reserved_beyond(resources, source);
        let released = reserved_beyond(source, resources);
        Some(Self { added, released })
    }

    /// Returns the change without the new reservations.
    fn releases_only(&self) -> Self {
        Self { added: BTreeMap::new(), released: self.released.clone() }
    }
}

impl Master {
    /// Checks that an operator's operation respects the quotas. Treats offers to `rescindable`
    /// roles as already rescinded, so call [`Self::rescind_for_reservation`] after applying the
    /// operation.
    pub(crate) fn check_quotas(
        &self,
        principal: Option<&str>,
        operation: &ResourceOperation,
        rescindable: &dyn Fn(&str) -> bool,
    ) -> Result<(), Refusal> {
        if self.quotas.is_empty() || self.fits_without_rescinding(principal, operation) {
            return Ok(());
        }
        self.check_without_offers(principal, operation, &|_| true)?;
        self.check_without_offers(principal, operation, rescindable).map_err(|_| {
            conflict!(
                "the quotas leave no room for the reservation because of offers that the caller \
                 may not rescind: try again later, or let a framework reserve from an offer"
            )
        })
    }

    /// After a reservation, rescinds the offers that no longer fit into the quotas. Rescinds only
    /// offers to `rescindable` roles.
    pub(crate) fn rescind_for_reservation(
        &mut self,
        now: Now,
        principal: Option<&str>,
        operation: &ResourceOperation,
        rescindable: &dyn Fn(&str) -> bool,
    ) {
        let Some(change) = ConsumptionChange::from_reservation(operation) else { return };

        for role in change.added.keys() {
            let Some(mut quota) = self.enforced_quota(principal, role) else { continue };
            let unmet = self.unmet_guarantees(principal, &ConsumptionChange::default());
            for (name, limit) in &mut quota.limits {
                *limit = limit.saturating_sub(unmet.below(role, name));
            }
            let consumed = self.allocator.quota_consumption(role);
            if quota.limits.iter().all(|(name, limit)| consumed.get(name) <= *limit) {
                continue;
            }

            let within = |other: &str| is_same_or_subrole(other, role) && rescindable(other);
            for (offer, offered) in self.offers_to(&within) {
                let consumed = self.allocator.quota_consumption(role);
                let mut exceeded =
                    quota.limits.iter().filter(|(name, limit)| consumed.get(name) > **limit);
                if exceeded.any(|(name, _)| !offered.get(name).is_zero()) {
                    self.rescind_offer(now, &offer);
                }
            }
        }

        let missing = self.missing_headroom(principal, &ConsumptionChange::default());
        let taken = Vec::from_iter(
            missing
                .iter()
                .map(|(name, _)| name)
                .filter(|name| change.added.values().any(|added| !added.get(name).is_zero())),
        );
        if taken.is_empty() {
            return;
        }

        // This may rescind more offers than necessary. The allocator offers the surplus again
        // immediately.
        for (offer, offered) in self.offers_to(rescindable) {
            if taken.iter().any(|name| !offered.get(name).is_zero()) {
                self.rescind_offer(now, &offer);
            }
        }
    }

    /// Returns whether the operation respects the quotas even if no offer is rescinded. This check
    /// uses only the allocator's sums. If it passes, the offers need not be scanned, because
    /// rescinding an offer only makes more room.
    fn fits_without_rescinding(
        &self,
        principal: Option<&str>,
        operation: &ResourceOperation,
    ) -> bool {
        let Some(change) = ConsumptionChange::from_reservation(operation) else { return true };
        if self.check_limits(principal, &change).is_err() {
            return false;
        }

        let roles = self.quotas.by_role.keys();
        let mut enforced = roles.filter_map(|role| self.enforced_quota(principal, role));
        if enforced.all(|quota| quota.guarantees.is_empty()) {
            return true;
        }

        // The free resources must cover the reservation as well as the unmet guarantees. Otherwise
        // the reservation could take resources from an offer that currently fulfils a role's
        // guarantee.
        let mut needed = self.unmet_guarantees(principal, &change).total();
        for (_, added) in top_level(&change.added) {
            needed.add_all(added);
        }
        self.allocator.quota_headroom().contains(&needed)
    }

    /// Checks the operation against the quotas as if all offers to `ignored` roles were rescinded.
    /// Scans all offers.
    fn check_without_offers(
        &self,
        principal: Option<&str>,
        operation: &ResourceOperation,
        ignored: &dyn Fn(&str) -> bool,
    ) -> Result<(), Refusal> {
        let Some(mut change) = ConsumptionChange::from_reservation(operation) else {
            return Ok(());
        };
        for (_, offer) in self.offers.iter().filter(|(_, offer)| ignored(&offer.role)) {
            add_to_ancestors(
                &mut change.released,
                &offer.role,
                &unreserved_amounts(&offer.resources),
            );
        }

        self.check_limits(principal, &change)?;
        self.check_guarantees(principal, &change)
    }

    fn check_limits(
        &self,
        principal: Option<&str>,
        change: &ConsumptionChange<'_>,
    ) -> Result<(), Refusal> {
        let unmet_before = self.unmet_guarantees(principal, &change.releases_only());
        let unmet = self.unmet_guarantees(principal, change);

        for (role, added) in &change.added {
            let Some(quota) = self.enforced_quota(principal, role) else { continue };
            let consumed = self.consumption_after(role, change);
            for (name, limit) in &quota.limits {
                let consumed = consumed.get(name);
                if consumed > *limit && !added.get(name).is_zero() {
                    return Err(Refusal::denied(format!(
                        "the reservation would raise the consumption of role '{role}' to \
                         {name}:{consumed}, above its quota limit {name}:{limit}: reserve less, or \
                         ask an operator with the permission update_quotas to raise the limit"
                    )));
                }

                let owed = unmet.below(role, name);
                let is_guaranteed =
                    owed.saturating_add(added.get(name)) <= unmet_before.below(role, name);
                if consumed.saturating_add(owed) > *limit
                    && !is_guaranteed
                    && !added.get(name).is_zero()
                {
                    return Err(Refusal::denied(format!(
                        "the reservation would leave too little of the quota limit {name}:{limit} of \
                         role '{role}' for the guarantees of its sub-roles, which lack {name}:{owed}: \
                         reserve less"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Checks that the change leaves enough free resources for all quota guarantees. As with
    /// offers, a role may always reserve up to its own guarantee.
    fn check_guarantees(
        &self,
        principal: Option<&str>,
        change: &ConsumptionChange<'_>,
    ) -> Result<(), Refusal> {
        let missing = self.missing_headroom(principal, change);
        let releases = change.releases_only();
        for (role, added) in top_level(&change.added) {
            let within = |other: &str| is_same_or_subrole(other, role);
            let mut fulfilled = self.shortfalls(&within, &releases).total();
            fulfilled.subtract_all(&self.shortfalls(&within, change).total());

            for (name, amount) in added.iter() {
                let is_guaranteed = amount <= fulfilled.get(name);
                if !is_guaranteed && !missing.get(name).is_zero() {
                    return Err(Refusal::denied(format!(
                        "reserving {name}:{amount} for role '{role}' would leave too little free \
                         for the quota guarantees of other roles: reserve less, or ask an operator \
                         with the permission update_quotas to lower the guarantees"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Returns the amounts by which the unmet guarantees would exceed the free resources after the
    /// change.
    fn missing_headroom(
        &self,
        principal: Option<&str>,
        change: &ConsumptionChange<'_>,
    ) -> Quantities {
        let mut missing = self.unmet_guarantees(principal, change).total();
        let mut free = self.allocator.quota_headroom();
        for (_, released) in top_level(&change.released) {
            free.add_all(released);
        }
        for (_, added) in top_level(&change.added) {
            free.subtract_all(added);
        }
        missing.subtract_all(&free);
        missing
    }

    /// Returns the sums of the guarantees that would be unmet after the change. Quotas that
    /// `principal` may update do not count.
    fn unmet_guarantees(
        &self,
        principal: Option<&str>,
        change: &ConsumptionChange<'_>,
    ) -> NestedSums<'_> {
        self.shortfalls(
            &|role| !self.acls.allow(principal, Action::UpdateQuotas, Some(role)),
            change,
        )
    }

    /// Returns the sums of the amounts that the `selected` roles would lack of their guarantees
    /// after the change.
    fn shortfalls(
        &self,
        selected: &dyn Fn(&str) -> bool,
        change: &ConsumptionChange<'_>,
    ) -> NestedSums<'_> {
        let quotas = self.quotas.by_role.values();
        let quotas = quotas.filter(|quota| !quota.guarantees.is_empty() && selected(&quota.role));
        let shortfalls = quotas.map(|quota| {
            let mut unmet = allocator_quota(quota).guarantees;
            unmet.subtract_all(&self.consumption_after(&quota.role, change));
            (quota.role.as_str(), unmet)
        });
        NestedSums::new(shortfalls.collect())
    }

    /// Returns the consumption of a role with a quota after the change.
    fn consumption_after(&self, role: &str, change: &ConsumptionChange<'_>) -> Quantities {
        let mut consumed = self.allocator.quota_consumption(role);
        if let Some(released) = change.released.get(role) {
            consumed.subtract_all(released);
        }
        if let Some(added) = change.added.get(role) {
            consumed.add_all(added);
        }
        consumed
    }

    /// Returns the role's quota, unless `principal` may update that quota.
    fn enforced_quota(&self, principal: Option<&str>, role: &str) -> Option<Quota> {
        let quota = self.quotas.by_role.get(role)?;
        if self.acls.allow(principal, Action::UpdateQuotas, Some(role)) {
            return None;
        }
        Some(allocator_quota(quota))
    }

    /// Returns the offers to the `selected` roles, each with the amounts that it adds to its role's
    /// quota consumption.
    fn offers_to(&self, selected: &dyn Fn(&str) -> bool) -> Vec<(OfferId, Quantities)> {
        self.offers
            .iter()
            .filter(|(_, offer)| selected(&offer.role))
            .map(|(id, offer)| (id.clone(), unreserved_amounts(&offer.resources)))
            .collect()
    }
}

/// Returns the amounts of the resources that are neither reserved nor revocable.
fn unreserved_amounts(resources: &Resources) -> Quantities {
    resources.unreserved().non_revocable().quantities()
}

/// Returns how much more is reserved in `resources` than in `baseline`, by role.
fn reserved_beyond<'a>(
    resources: &'a Resources,
    baseline: &Resources,
) -> BTreeMap<&'a str, Quantities> {
    let baseline = reserved_by_role(baseline);
    let mut by_role = reserved_by_role(resources);
    for (role, amounts) in &mut by_role {
        if let Some(baseline) = baseline.get(*role) {
            amounts.subtract_all(baseline);
        }
    }
    by_role
}

/// Returns the reserved amounts that count towards quotas, by role.
fn reserved_by_role(resources: &Resources) -> BTreeMap<&str, Quantities> {
    let mut by_role = BTreeMap::<&str, Quantities>::new();
    for resource in resources.iter().filter(|resource| !resource.revocable) {
        let Some(role) = resource.reservation_role() else { continue };
        let amounts = Resources::from(resource.clone()).quantities();
        add_to_ancestors(&mut by_role, role, &amounts);
    }
    by_role
}

fn add_to_ancestors<'a>(
    by_role: &mut BTreeMap<&'a str, Quantities>,
    role: &'a str,
    amounts: &Quantities,
) {
    for role in role_and_ancestors(role) {
        by_role.entry(role).or_default().add_all(amounts);
    }
}

/// Iterates over the top-level roles, whose amounts do not overlap.
fn top_level<'a>(
    by_role: &'a BTreeMap<&'a str, Quantities>,
) -> impl Iterator<Item = (&'a str, &'a Quantities)> {
    by_role.iter().map(|(role, amounts)| (*role, amounts)).filter(|(role, _)| !role.contains('/'))
}
