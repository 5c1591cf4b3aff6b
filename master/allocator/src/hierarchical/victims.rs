//! Chooses the offers and containers that make room on one agent.

use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{Resource, Resources, role_and_ancestors};

use super::HierarchicalAllocator;
use super::agents::{Agent, AgentIndex};
use super::amounts::{Amounts, Weight};
use super::filter_cache::FilterCache;
use super::pass::EligibleResources;
use super::preferences::{Preferences, meets_minimum};
use super::quotas::{Quotas, open_amounts};
use super::roles::{Client, NodeId, ROOT};
use crate::{Entitlement, Occupancy, Occupant, OccupantId, Preemption, Sorter};

/// A client (a framework in a role) that looks for victims.
pub(super) struct Claimant<'a> {
    allocator: &'a HierarchicalAllocator,
    id: NodeId,
    client: &'a Client,
    preferences: &'a Preferences,
}

/// An occupant that the claimant may displace.
struct Candidate {
    occupant: Occupant,
    entitlement: Entitlement,
    quota_role: NodeId,
    /// The amounts that count towards quotas.
    open: Amounts,
    /// The resources that the claimant could use.
    usable: Resources,
}

/// The quotas, and the claimant's part of the agent's free resources, as they would be without some occupants.
struct Trial {
    quotas: Quotas,
    usable: Resources,
}

impl Trial {
    fn remove(&mut self, candidate: &Candidate) {
        self.quotas.discharge(candidate.quota_role, &candidate.open);
        self.quotas.change_free(&Amounts::default(), &candidate.open);
        self.usable += &candidate.usable;
    }

    fn restore(&mut self, candidate: &Candidate) {
        self.quotas.charge(candidate.quota_role, &candidate.open);
        self.quotas.change_free(&candidate.open, &Amounts::default());
        self.usable = self.usable.without(&candidate.usable);
    }
}

impl<'a> Claimant<'a> {
    /// Returns `None` if the client wants no offers.
    pub(super) fn new(allocator: &'a HierarchicalAllocator, id: NodeId) -> Option<Self> {
        let client = allocator.tree.client_of(id)?;
        Some(Claimant { allocator, id, client, preferences: client.preferences.as_ref()? })
    }

    pub(super) fn has_offer(&self, occupancy: &dyn Occupancy) -> bool {
        occupancy.has_offer(&self.client.framework, &self.client.role)
    }

    /// Returns false if the claimant is entitled to the resources of no role at all.
    pub(super) fn may_be_entitled(&self) -> bool {
        self.is_owed(ROOT) || self.competes_by_weight()
    }

    fn is_owed(&self, rival: NodeId) -> bool {
        let is_owed = |demand| self.allocator.quotas.is_owed(self.client.quota_role, rival, demand);
        self.preferences.minimum.iter().any(is_owed)
    }

    /// Preemptible roles never preempt by weight, which prevents cascades.
    fn competes_by_weight(&self) -> bool {
        self.allocator.config.roles == Sorter::Priority
            && !self.allocator.quotas.is_preemptible(self.client.quota_role)
    }

    /// Returns the weight of each level of the role, from the top level down.
    fn weights(&self, role: &str) -> Vec<Weight> {
        let mut weights =
            Vec::from_iter(role_and_ancestors(role).map(|role| self.allocator.tree.weight(role)));
        weights.reverse();
        weights
    }

    /// Returns the sort key that puts the role with the lowest weight first. A role's own frameworks have the weight 1.
    fn priority(&self, role: &str) -> Vec<u64> {
        let mut key = Vec::from_iter(self.weights(role).into_iter().map(Weight::to_order));
        while key.pop_if(|last| *last == Weight::ONE.to_order()).is_some() {}
        key.push(Weight::ONE.to_order());
        key
    }

    fn entitlement(&self, role: &str, quota_role: NodeId) -> Option<Entitlement> {
        if self.is_owed(quota_role) {
            return Some(Entitlement::Guarantee);
        }
        if !self.competes_by_weight() {
            return None;
        }
        // Compare the same two siblings as the allocation order does.
        let level =
            self.client.role.split('/').zip(role.split('/')).take_while(|(a, b)| a == b).count();
        let weight = |role| self.weights(role).get(level).map_or(1.0, |weight| weight.to_f64());
        let (own, victim) = (weight(&self.client.role), weight(role));
        (own > victim).then_some(Entitlement::Weight { own, victim })
    }

    fn candidate(&self, occupant: Occupant) -> Option<Candidate> {
        let quota_role = self.allocator.tree.quota_role(&occupant.role);
        let is_preemptible = self.allocator.quotas.is_preemptible(quota_role)
            || is_on(Bug::AllocatorPreemptsAnyRole);
        let has_volume =
            occupant.resources.iter().any(|resource| resource.persistence_id().is_some());
        if is_container(&occupant) && (!is_preemptible || has_volume) {
            return None;
        }
        Some(Candidate {
            entitlement: self.entitlement(&occupant.role, quota_role)?,
            quota_role,
            open: open_amounts(&occupant.resources),
            usable: self.usable(&occupant.resources.unallocated()),
            occupant,
        })
    }

    /// Omits revocable resources, because the pool can shrink while the victims end.
    fn usable(&self, resources: &Resources) -> Resources {
        resources.filter(|resource: &Resource| {
            !resource.revocable && self.preferences.can_use(&self.client.role, resource)
        })
    }

    /// Returns the resources that the claimant would be offered, if they meet its demand.
    fn offer(&self, trial: &Trial) -> Option<(Resources, Amounts)> {
        let resources = trial.quotas.allowance(self.client.quota_role, &trial.usable).resources;
        let amounts = Amounts::from(&resources);
        meets_minimum(&amounts, &self.preferences.minimum, !resources.is_empty())
            .then_some((resources, amounts))
    }

    /// Returns the preemption after which the agent will be offered to the claimant, if there is such a preemption.
    pub(super) fn plan(
        &self,
        number: AgentIndex,
        agent: &Agent,
        occupancy: &dyn Occupancy,
    ) -> Option<Preemption> {
        let occupants = occupancy.occupants(&agent.id).into_iter();
        let mut candidates =
            Vec::from_iter(occupants.filter_map(|occupant| self.candidate(occupant)));
        // The sort is stable, so the newest container of a weight stays first.
        candidates.sort_by_cached_key(|Candidate { occupant, .. }| {
            (is_container(occupant), self.priority(&occupant.role))
        });
        let roles = candidates.iter().map(|candidate| candidate.quota_role);
        let mut trial = Trial {
            quotas: self.allocator.quotas.excerpt(roles.chain([self.client.quota_role])),
            usable: self.usable(&agent.free().resources),
        };
        let victims = self.choose(&mut trial, candidates)?;
        let (resources, amounts) = self.offer(&trial)?;
        let demand = self.preferences.minimum.iter().find(|demand| amounts.covers(demand))?;
        let eligible = EligibleResources {
            part: Some((resources, amounts)),
            by_limit: false,
            by_headroom: false,
        };
        let obstacle = self.allocator.obstacle(
            number,
            agent,
            self.id,
            self.preferences,
            &eligible,
            &mut FilterCache::default(),
        );
        obstacle.is_none().then(|| Preemption {
            role: self.client.role.clone(),
            demand: demand.into(),
            agent: agent.id.clone(),
            victims: victims
                .into_iter()
                .map(|victim| (victim.occupant, victim.entitlement))
                .collect(),
        })
    }

    /// Removes candidates in order until an offer results, and then spares those that the offer does not need.
    fn choose(&self, trial: &mut Trial, candidates: Vec<Candidate>) -> Option<Vec<Candidate>> {
        let (mut candidates, mut victims) = (candidates.into_iter(), Vec::new());
        while self.offer(trial).is_none() {
            let victim = candidates.find(|candidate| {
                trial.quotas.can_spare(
                    candidate.quota_role,
                    self.client.quota_role,
                    &candidate.open,
                )
            })?;
            trial.remove(&victim);
            victims.push(victim);
        }
        victims.reverse();
        victims.retain(|victim| {
            trial.restore(victim);
            let is_needed = self.offer(trial).is_none();
            if is_needed {
                trial.remove(victim);
            }
            is_needed
        });
        Some(victims)
    }

    /// Returns the sort key that prefers few evictions, then low weights, then few rescinded offers.
    pub(super) fn cost(&self, preemption: &Preemption) -> (usize, Option<Vec<u64>>, usize) {
        let evicted = preemption.victims.iter().filter(|(victim, _)| is_container(victim));
        let priority = evicted.clone().map(|(victim, _)| self.priority(&victim.role)).max();
        (evicted.count(), priority, preemption.victims.len())
    }
}

fn is_container(occupant: &Occupant) -> bool {
    !matches!(occupant.id, OccupantId::Offer(_))
}
