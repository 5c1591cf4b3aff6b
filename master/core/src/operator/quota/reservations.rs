//! Quota limits for reservations through the operator API.
//!
//! A framework reserves from offers, which stay within the limit. An operator call needs no offer, so it needs its own
//! check. A caller that may update the quota is exempt, because that caller could raise the limit anyway.

use std::collections::BTreeMap;

use mezzo_authorization::Action;
use mezzo_types::{Now, OfferId, Quantities, ResourceOperation, Resources, top_level_role};

use super::of;
use crate::effect::Refusal;
use crate::master::Master;

impl Master {
    /// Checks that an operator's operation keeps every role within its quota limit. Offers do not count, because they
    /// can be rescinded: pass the returned roles to [`Self::rescind_above_limit`] after applying the operation.
    pub(crate) fn check_quota_limits(
        &self,
        principal: Option<&str>,
        operation: &ResourceOperation,
    ) -> Result<Vec<String>, Refusal> {
        let mut limited = Vec::new();
        let ResourceOperation::Reserve { source, resources } = operation else {
            return Ok(limited);
        };
        let replaced = reserved_by_role(source);
        for (role, mut added) in reserved_by_role(resources) {
            if let Some(replaced) = replaced.get(role) {
                added.subtract_all(replaced);
            }
            let Some(quota) = self.quotas.by_role.get(role) else { continue };
            if self.acls.check(principal, Action::UpdateQuotas, Some(role)).is_ok() {
                continue;
            }
            let mut consumed = self.allocator.quota_consumption(role);
            for (_, offered) in self.offers_of_role(role) {
                consumed.subtract_all(&offered);
            }
            consumed.add_all(&added);
            for (name, limit) in &of(quota).limits {
                let consumed = consumed.get(name);
                if consumed > *limit && !added.get(name).is_zero() {
                    return Err(Refusal::Forbidden(format!(
                        "the reservation would raise the consumption of role '{role}' to \
                         {name}:{consumed}, above its quota limit {name}:{limit}: reserve less, or \
                         ask an operator with the permission update_quotas to raise the limit"
                    )));
                }
            }
            limited.push(role.to_owned());
        }
        Ok(limited)
    }

    /// Rescinds offers of a top-level role until the remaining offers fit into its quota limit.
    pub(crate) fn rescind_above_limit(&mut self, now: Now, role: &str) {
        let Some(quota) = self.quotas.by_role.get(role).map(of) else { return };
        for (offer, offered) in self.offers_of_role(role) {
            let consumed = self.allocator.quota_consumption(role);
            let mut exceeded =
                quota.limits.iter().filter(|(name, limit)| consumed.get(name) > **limit);
            if exceeded.any(|(name, _)| !offered.get(name).is_zero()) {
                self.rescind_offer(now, &offer);
            }
        }
    }

    /// Returns the offers to a top-level role and its sub-roles, with the amounts that each adds to the consumption.
    fn offers_of_role(&self, role: &str) -> Vec<(OfferId, Quantities)> {
        self.offers
            .iter()
            .filter(|(_, offer)| top_level_role(&offer.role) == role)
            .map(|(id, offer)| {
                (id.clone(), offer.resources.unreserved().non_revocable().quantities())
            })
            .collect()
    }
}

/// Returns the reserved amounts that count towards quotas, by top-level role.
fn reserved_by_role(resources: &Resources) -> BTreeMap<&str, Quantities> {
    let mut by_role = BTreeMap::<&str, Quantities>::new();
    for resource in resources.iter().filter(|resource| !resource.revocable) {
        let Some(role) = resource.reservation_role() else { continue };
        let amounts = Resources::from(resource.clone()).quantities();
        by_role.entry(top_level_role(role)).or_default().add_all(&amounts);
    }
    by_role
}
