//! Tries out whether a demand would get an offer if offers or containers on an agent ended.

use std::cell::Cell;

use mezzo_types::{Now, Resources};

use super::HierarchicalAllocator;
use super::agents::{Agent, AgentIndex};
use super::amounts::Amounts;
use super::demands::{DemandId, Wait};
use super::filter_cache::FilterCache;
use super::pass::EligibleResources;
use super::preferences::{Preferences, meets_minimum};
use super::quotas::{Quotas, open_amounts};
use super::roles::{Client, NodeId};
use super::searches::AGENT_CHECKS;
use crate::{Demand, HeldOffer, Occupancy};

/// Number of unanswered offers beyond which a framework must answer before its demands search for
/// more.
const OFFERS_MAX: usize = 1024;

/// A demand of a client (a framework in a role) that wants offers.
pub(super) struct Claimant<'a> {
    pub(super) allocator: &'a HierarchicalAllocator,
    pub(super) id: DemandId,
    pub(super) client: &'a Client,
    pub(super) wait: &'a Wait,
    pub(super) demand: &'a Demand,
    preferences: &'a Preferences,
    /// Cost of the offers and agents that were examined so far.
    checks: Cell<usize>,
}

/// The resources that the end of an offer or a container would free.
pub(super) struct Freed {
    pub(super) quota_role: NodeId,
    /// The amounts that count towards quotas.
    pub(super) open: Amounts,
    /// The resources that the claimant could be offered.
    pub(super) usable: Resources,
}

/// The quotas, and the claimant's part of the agent's free resources, as they would be after some
/// resources are freed.
pub(super) struct Trial {
    pub(super) quotas: Quotas,
    pub(super) usable: Resources,
}

impl Trial {
    pub(super) fn add(&mut self, freed: &Freed) {
        self.quotas.discharge(freed.quota_role, &freed.open);
        self.quotas.change_free(&Amounts::default(), &freed.open);
        self.usable += &freed.usable;
    }

    fn undo(&mut self, freed: &Freed) {
        self.quotas.charge(freed.quota_role, &freed.open);
        self.quotas.change_free(&freed.open, &Amounts::default());
        self.usable = self.usable.without(&freed.usable);
    }
}

impl<'a> Claimant<'a> {
    /// Returns `None` if the demand has ended or its client wants no offers.
    pub(super) fn new(allocator: &'a HierarchicalAllocator, id: DemandId) -> Option<Self> {
        let client = allocator.tree.client_of(id.client)?;
        let wait = allocator.demands.get(id)?;
        let preferences = client.preferences.as_ref()?;
        Some(Claimant {
            allocator,
            id,
            client,
            wait,
            demand: &wait.demand,
            preferences,
            checks: Cell::new(0),
        })
    }

    pub(super) fn checks(&self) -> usize {
        self.checks.get()
    }

    fn count_checks(&self, checks: usize) {
        self.checks.set(self.checks.get() + checks);
    }

    fn suits(&self, now: Now, agent: &Agent) -> bool {
        self.count_checks(AGENT_CHECKS + self.demand.work() + self.preferences.extra_work());
        agent.suits(now, self.demand)
    }

    fn is_own(&self, offer: &HeldOffer<'_>) -> bool {
        *offer.framework == self.client.framework && *offer.role == *self.client.role
    }

    /// Returns whether the client holds an offer that fits, on an agent that it has not declined
    /// before.
    pub(super) fn has_offer(&self, now: Now, occupancy: &dyn Occupancy) -> bool {
        for (index, offer) in occupancy.offers_to(&self.client.framework).enumerate() {
            if index == OFFERS_MAX {
                return true;
            }
            self.count_checks(1);
            if self.is_own(&offer)
                && self.demand.fits(offer.resources)
                && self.wait.declined_at(offer.agent).is_none()
                && let Some((_, agent)) = self.allocator.find_agent(offer.agent)
                && self.suits(now, agent)
            {
                return true;
            }
        }
        false
    }

    /// Returns whether the task could run on the agent if the agent were entirely free.
    pub(super) fn could_use(&self, now: Now, agent: &Agent) -> bool {
        self.suits(now, agent)
            && agent.active
            && (self.demand.revocable || self.demand.fits(agent.total()))
    }

    /// Describes resources that are allocated to `role`.
    pub(super) fn freed(&self, role: &str, resources: &Resources) -> Freed {
        Freed {
            quota_role: self.allocator.tree.quota_role(role),
            open: open_amounts(resources),
            usable: self.usable(&resources.unallocated()),
        }
    }

    /// Omits revocable resources unless the demand needs them, because the pool can shrink at any
    /// time.
    fn usable(&self, resources: &Resources) -> Resources {
        resources.filter(|resource| {
            (self.demand.revocable || !resource.revocable)
                && self.preferences.can_use(&self.client.role, resource)
        })
    }

    /// Starts a trial with the agent's free resources. Only resources of `quota_roles` may be added
    /// to it.
    pub(super) fn trial(&self, agent: &Agent, quota_roles: impl Iterator<Item = NodeId>) -> Trial {
        Trial {
            quotas: self.allocator.quotas.excerpt(quota_roles.chain([self.client.quota_role])),
            usable: self.usable(&agent.free().resources),
        }
    }

    /// Returns the resources that the quotas would allow in the claimant's offer.
    pub(super) fn allowance(&self, trial: &Trial) -> Resources {
        trial.quotas.allowance(self.client.quota_role, &trial.usable).resources
    }

    pub(super) fn fits(&self, trial: &Trial) -> bool {
        let resources = self.allowance(trial);
        let amounts = Amounts::from(&resources);
        self.demand.fits(&resources)
            && meets_minimum(&amounts, &self.preferences.minimum, !resources.is_empty())
    }

    /// Removes the entries that the demand does not need from `chosen` and from the trial, starting
    /// with the last entry.
    pub(super) fn spare<T>(&self, trial: &mut Trial, chosen: &mut Vec<(T, Freed)>) {
        chosen.reverse();
        chosen.retain(|(_, freed)| {
            trial.undo(freed);
            let is_needed = !self.fits(trial);
            if is_needed {
                trial.add(freed);
            }
            is_needed
        });
    }

    /// Counts the entries of `chosen` that the demand needs only for their ports.
    pub(super) fn count_needed_for_ports<T>(
        &self,
        trial: &mut Trial,
        chosen: &[(T, Freed)],
    ) -> usize {
        let mut count = 0;
        for (_, freed) in chosen {
            trial.undo(freed);
            count += usize::from(self.demand.fits_scalars(&self.allowance(trial)));
            trial.add(freed);
        }
        count
    }

    /// Returns whether an allocation pass would make an offer that fits the demand.
    pub(super) fn gets_offer(&self, number: AgentIndex, agent: &Agent, trial: &Trial) -> bool {
        if !self.fits(trial) {
            return false;
        }

        let resources = self.allowance(trial);
        let amounts = Amounts::from(&resources);
        let eligible = EligibleResources {
            part: Some((resources, amounts)),
            by_limit: false,
            by_headroom: false,
        };
        let client = self.id.client;
        let cache = &mut FilterCache::default();
        self.allocator.obstacle(number, agent, client, self.preferences, &eligible, cache).is_none()
    }
}
