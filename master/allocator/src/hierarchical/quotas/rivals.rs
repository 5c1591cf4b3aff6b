//! The quota rules of preemption. A guarantee that two roles share through an ancestor settles
//! nothing between them.

use mezzo_types::ResourceName;

use super::super::amounts::Amounts;
use super::super::roles::NodeId;
use super::Quotas;
use super::role::RoleQuota;

/// A role's guarantee of one resource, in thousandths.
#[derive(Clone, Copy, Default)]
pub(in super::super) struct Guarantee {
    pub(in super::super) total: i64,
    /// The part that the role may still take.
    pub(in super::super) unmet: i64,
}

impl Quotas {
    pub(in super::super) fn is_preemptible(&self, role: NodeId) -> bool {
        self.applying_to(role).any(|(_, quota, _)| quota.preemptible)
    }

    /// Returns the guarantee that the role and its ancestors have against the rival, or `None` if
    /// they have no guarantee of the resource. The amount `unused` of the role's consumption does
    /// not count.
    pub(in super::super) fn guarantee_against(
        &self,
        role: NodeId,
        rival: NodeId,
        name: &ResourceName,
        unused: i64,
    ) -> Option<Guarantee> {
        let mut guarantee = Guarantee::default();
        // The amount by which `unused` raises the unmet guarantee of the previous level.
        let mut growth = 0;
        for quota in self.unshared(role, rival) {
            let guaranteed = quota.guarantees.get(name);
            let consumed = quota.consumed.get(name).saturating_sub(unused).max(0);
            let unmet_below = quota.unmet_below.get(name).saturating_add(growth);
            let unmet = guaranteed.saturating_sub(consumed).max(unmet_below);
            growth = unmet.saturating_sub(quota.unmet.get(name));
            guarantee.total = guarantee.total.max(guaranteed);
            guarantee.unmet = guarantee.unmet.saturating_add(unmet.saturating_sub(unmet_below));
        }
        (guarantee.total > 0).then_some(guarantee)
    }

    /// Returns whether the role keeps its guarantees if it loses a container with `amounts` to the
    /// rival. A guarantee does not protect a container that is larger than the whole guarantee.
    pub(in super::super) fn can_spare(
        &self,
        role: NodeId,
        rival: NodeId,
        amounts: &Amounts,
    ) -> bool {
        self.unshared(role, rival).all(|quota| {
            quota.guarantees.iter().all(|(name, guaranteed)| {
                let lost = amounts.get(&name);
                lost == 0
                    || lost > guaranteed
                    || quota.consumed.get(&name).saturating_sub(lost) >= guaranteed
            })
        })
    }

    fn unshared(&self, role: NodeId, rival: NodeId) -> impl Iterator<Item = &RoleQuota> {
        self.chain(role)
            .take_while(move |(role, _)| self.chain(rival).all(|(other, _)| other != *role))
            .map(|(_, quota)| quota)
    }
}
