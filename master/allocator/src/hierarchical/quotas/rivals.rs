//! The quota rules of preemption. A guarantee that two roles share through an ancestor settles nothing between them.

use super::super::amounts::Amounts;
use super::super::roles::NodeId;
use super::Quotas;
use super::role::RoleQuota;

impl Quotas {
    pub(in super::super) fn is_preemptible(&self, role: NodeId) -> bool {
        self.applying_to(role).any(|(_, quota, _)| quota.preemptible)
    }

    /// Returns whether the role has guarantees for resources in `demand`, and all those guarantees are unmet.
    pub(in super::super) fn is_owed(&self, role: NodeId, rival: NodeId, demand: &Amounts) -> bool {
        let quotas = || self.unshared(role, rival);
        let mut guaranteed = demand
            .iter()
            .filter(|(name, _)| quotas().any(|quota| quota.guarantees.get(name) > 0))
            .peekable();
        guaranteed.peek().is_some()
            && guaranteed.all(|(name, _)| quotas().any(|quota| quota.unassigned(&name) > 0))
    }

    /// Returns whether the role keeps its guarantees if it loses `amounts` to the rival.
    pub(in super::super) fn can_spare(
        &self,
        role: NodeId,
        rival: NodeId,
        amounts: &Amounts,
    ) -> bool {
        self.unshared(role, rival).all(|quota| {
            quota.guarantees.iter().all(|(name, guaranteed)| {
                let lost = amounts.get(&name);
                lost == 0 || quota.consumed.get(&name).saturating_sub(lost) >= guaranteed
            })
        })
    }

    fn unshared(&self, role: NodeId, rival: NodeId) -> impl Iterator<Item = &RoleQuota> {
        self.chain(role)
            .take_while(move |(role, _)| self.chain(rival).all(|(other, _)| other != *role))
            .map(|(_, quota)| quota)
    }
}
