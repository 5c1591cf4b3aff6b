//! Decides whether a demand entitles its role to the resources of another role.
//!
//! The *scarce* resources decide: those of which the agent has too little for the task. The task
//! must fit into its role's unmet guarantee of these resources, and the victim's role keeps its own
//! guarantee of them. A victim thus cannot evict the task in return: it lacks the same resources,
//! and either does not fit into its own guarantee or finds the task protected.
//!
//! - A role that has used its guarantee of memory can still preempt where only CPUs are scarce.
//!   Unanswered offers do not count as use.
//! - A guarantee does not protect a task that is larger than the whole guarantee.
//! - If the role has no guarantee of any scarce resource, the task must fit into all the guarantees
//!   that the role has, and the victim's role keeps all its guarantees.
//! - A scarce resource without a guarantee is limited in proportion. On an agent with 4 CPUs and 4
//!   GB, a guarantee of 2 CPUs makes room for up to 2 GB.
//! - With `--role-sorter priority`, a higher weight than that of the victim's role is enough,
//!   unless the role is itself preemptible.

use mezzo_types::{ResourceName, Resources, Scalar, role_and_ancestors};

use super::agents::Agent;
use super::amounts::{Amounts, Weight};
use super::claimant::Claimant;
use super::quotas::Guarantee;
use super::roles::NodeId;
use crate::{Entitlement, PreemptionState, Sorter};

/// The needs of a demand on one agent.
pub(super) struct Shortage {
    /// The amounts that the task needs beyond the agent's free reservations.
    needed: Amounts,
    scarce: Vec<ResourceName>,
    /// The agent's total resources.
    total: Amounts,
}

/// The rules of preemption for one demand.
pub(super) struct Claim<'a> {
    pub(super) claimant: &'a Claimant<'a>,
    /// The amounts on offer to the claimant's role. They count towards its quota, but no task runs
    /// on them.
    pub(super) offered: Amounts,
}

impl Claim<'_> {
    fn guarantee(&self, rival: NodeId, name: &ResourceName) -> Option<Guarantee> {
        let Claimant { allocator, client, .. } = self.claimant;
        allocator.quotas.guarantee_against(client.quota_role, rival, name, self.offered.get(name))
    }

    /// Returns whether the role is below its guarantee in a resource that the task needs.
    pub(super) fn is_owed(&self, rival: NodeId) -> bool {
        let mut needs = self.claimant.demand.quantities.iter();
        needs.any(|(name, _)| self.guarantee(rival, name).is_some_and(|found| found.unmet > 0))
    }

    /// Preemptible roles never preempt by weight, which prevents cascades.
    pub(super) fn competes_by_weight(&self) -> bool {
        let Claimant { allocator, client, .. } = self.claimant;
        allocator.config.roles == Sorter::Priority
            && !allocator.quotas.is_preemptible(client.quota_role)
    }

    /// Returns the weight of each level of the role, from the top level down.
    fn weights(&self, role: &str) -> Vec<Weight> {
        let tree = &self.claimant.allocator.tree;
        let mut weights = Vec::from_iter(role_and_ancestors(role).map(|role| tree.weight(role)));
        weights.reverse();
        weights
    }

    /// Returns the sort key that puts the role with the lowest weight first. A role's own
    /// frameworks have the weight 1.
    pub(super) fn priority(&self, role: &str) -> Vec<u64> {
        let mut key = Vec::from_iter(self.weights(role).into_iter().map(Weight::to_order));
        while key.pop_if(|last| *last == Weight::ONE.to_order()).is_some() {}
        key.push(Weight::ONE.to_order());
        key
    }

    pub(super) fn by_weight(&self, rival: &str) -> Option<Entitlement> {
        if !self.competes_by_weight() {
            return None;
        }
        let role = &*self.claimant.client.role;
        // Compare the same two siblings as the allocation order does.
        let level = role.split('/').zip(rival.split('/')).take_while(|(a, b)| a == b).count();
        let weight = |role| self.weights(role).get(level).map_or(1.0, |weight| weight.to_f64());
        let own = weight(role);
        let victim = weight(rival);
        (own > victim).then_some(Entitlement::Weight { own, victim })
    }

    /// Compares the demand with `available`, the offer that the claimant could get without any
    /// eviction.
    pub(super) fn shortage(&self, agent: &Agent, available: &Resources) -> Shortage {
        let demand = self.claimant.demand;
        let reserved = available.filter(|resource| !resource.reservations.is_empty());

        let mut needed = Amounts::default();
        let mut scarce = Vec::new();
        for (name, amount) in demand.quantities.iter() {
            let unreserved = amount.saturating_sub(demand.accepted_amount(&reserved, name));
            needed.change(name, unreserved.thousandths().max(0));
            if demand.accepted_amount(available, name) < amount {
                scarce.push(name.clone());
            }
        }
        Shortage { needed, scarce, total: Amounts::from(agent.total()) }
    }

    /// Returns the entitlement to a container of the role `rival`, and the part of the container's
    /// `amounts` in which that role must keep its guarantee.
    ///
    /// # Errors
    /// Returns the reason why the claimant's guarantee is not enough.
    pub(super) fn entitlement(
        &self,
        shortage: &Shortage,
        rival: &str,
        amounts: &Amounts,
    ) -> Result<(Entitlement, Amounts), PreemptionState> {
        let quota_role = self.claimant.allocator.tree.quota_role(rival);
        let mut scarce = Amounts::default();
        for name in &shortage.scarce {
            scarce.change(name, amounts.get(name));
        }

        let is_guaranteed = |name| self.guarantee(quota_role, name).is_some();
        let by_guarantee = if shortage.scarce.iter().any(is_guaranteed) {
            let names = shortage.scarce.iter().cloned();
            self.check_fit(shortage, quota_role, names).map(|()| scarce.clone())
        } else {
            let names = shortage.needed.iter().map(|(name, _)| name);
            self.check_fit(shortage, quota_role, names).map(|()| amounts.clone())
        };
        let by_guarantee = by_guarantee.and_then(|protected| {
            self.check_unguaranteed(shortage, quota_role).map(|()| protected)
        });

        match (by_guarantee, self.by_weight(rival)) {
            (Ok(protected), _) => Ok((Entitlement::Guarantee, protected)),
            (Err(_), Some(weight)) if shortage.scarce.is_empty() => Ok((weight, amounts.clone())),
            (Err(_), Some(weight)) => Ok((weight, scarce)),
            (Err(reason), None) => Err(reason),
        }
    }

    /// Checks that the task fits into the unmet guarantee of each of these resources that has a
    /// guarantee.
    fn check_fit(
        &self,
        shortage: &Shortage,
        rival: NodeId,
        names: impl Iterator<Item = ResourceName>,
    ) -> Result<(), PreemptionState> {
        for name in names {
            let needed = shortage.needed.get(&name);
            if let Some(Guarantee { unmet, .. }) = self.guarantee(rival, &name)
                && unmet < needed
            {
                let [needed, unmet] = [needed, unmet].map(Scalar::from_thousandths);
                return Err(PreemptionState::ExceedsGuarantee { name, needed, unmet });
            }
        }
        Ok(())
    }

    /// Checks the scarce resources of which the role has no guarantee. The task may take no larger
    /// a part of them than the role's guarantee is of the agent, or a token guarantee could empty
    /// the agent.
    fn check_unguaranteed(
        &self,
        shortage: &Shortage,
        rival: NodeId,
    ) -> Result<(), PreemptionState> {
        let part_of_agent = |name: &ResourceName, amount: i64| {
            amount as f64 / shortage.total.get(name).max(1) as f64
        };
        let names = shortage.needed.iter().map(|(name, _)| name);
        let guaranteed_part = names
            .filter_map(|name| Some(part_of_agent(&name, self.guarantee(rival, &name)?.total)))
            .reduce(f64::max)
            .ok_or(PreemptionState::NotEntitled)?;

        for name in &shortage.scarce {
            if self.guarantee(rival, name).is_none()
                && part_of_agent(name, shortage.needed.get(name)) > guaranteed_part
            {
                return Err(PreemptionState::Unguaranteed(name.clone()));
            }
        }
        Ok(())
    }
}
