//! The part of the unmet quota guarantees that the free resources do not cover.

use std::collections::BTreeMap;

use mezzo_types::{Quantities, Resources, Scalar};

use super::role::RoleUse;
use super::snapshot::Snapshot;

/// Returns the deficit, given the usage of all `roles`. Offered resources count as free. The result
/// is empty for a caller who may not view all roles.
pub(super) fn guarantee_deficit(
    snapshot: &Snapshot,
    roles: &BTreeMap<String, RoleUse>,
) -> Quantities {
    if snapshot.viewer.as_ref().is_some_and(|viewer| !viewer.sees_all_roles()) {
        return Quantities::new();
    }

    let open = |resources: &Resources| resources.unreserved().non_revocable().quantities();
    let mut deficit = unmet_guarantees(snapshot, roles);
    for agent in snapshot.agents.registered.iter().filter(|agent| agent.facts.active()) {
        if deficit.is_empty() {
            break;
        }
        let mut free = open(&agent.facts.total);
        free.subtract_all(&open(&agent.load.allocated.total()));
        deficit.subtract_all(&free);
    }
    deficit
}

/// Counts as the allocator does: a role lacks its own shortfall, or the sum for its subroles if
/// that is larger.
fn unmet_guarantees(snapshot: &Snapshot, roles: &BTreeMap<String, RoleUse>) -> Quantities {
    let mut by_parent: BTreeMap<Option<&str>, Quantities> = BTreeMap::new();
    // The reverse order visits subroles before their parents.
    for (role, usage) in roles.iter().rev() {
        let mut unmet = Quantities::new();
        for (name, amount) in
            snapshot.quotas.get(role).into_iter().flat_map(|quota| &quota.guarantees)
        {
            unmet.add(&name.as_str().into(), Scalar::from_f64(amount.value).unwrap_or_default());
        }
        unmet.subtract_all(&usage.consumed());

        // The subtraction stops at zero, so the larger amount remains.
        let below = by_parent.remove(&Some(role.as_str())).unwrap_or_default();
        unmet.subtract_all(&below);
        unmet.add_all(&below);

        let parent = role.rsplit_once('/').map(|(parent, _)| parent);
        by_parent.entry(parent).or_default().add_all(&unmet);
    }
    by_parent.remove(&None).unwrap_or_default()
}
