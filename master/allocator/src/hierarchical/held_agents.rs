//! The part of an allocation pass that holds agents for demands.
//!
//! A held agent is offered to the demand's client (a framework in a role) as soon as the demand
//! fits. Until then, only the reservations that the demand cannot use are offered, to any client.

use mezzo_types::{Now, Resource, Resources};

use super::HierarchicalAllocator;
use super::agents::{Agent, AgentIndex};
use super::demands::DemandId;
use super::filter_cache::FilterCache;
use super::pass::{EligibleResources, Pick, RESOURCES_PER_CHECK};
use super::preferences::Preferences;
use super::roles::{Client, NodeId};
use super::scan_cache::scan_length;
use crate::Demand;

/// Maximum cost of looking for starving demands while one agent is offered, in checks. The
/// allocator cannot pause meanwhile. The clients that come first in the allocation order are
/// examined first.
const STARVATION_CHECKS_MAX: usize = 4096;

/// The demand for which an agent is held.
#[derive(Clone, Copy)]
pub(super) struct Hold<'a> {
    pub(super) id: DemandId,
    demand: &'a Demand,
    client: &'a Client,
    preferences: &'a Preferences,
}

impl Hold<'_> {
    /// Returns whether the resource is kept out of offers until the demand fits.
    pub(super) fn withholds(&self, resource: &Resource) -> bool {
        resource.reservations.is_empty()
            || self.preferences.can_use(&self.client.role, resource)
                && self.demand.accepts(resource)
    }
}

/// Returns the part of an agent's `resources` that may be offered despite the hold.
pub(super) fn unheld(resources: &Resources, hold: Option<Hold<'_>>) -> Resources {
    resources.filter(|resource| hold.is_none_or(|hold| !hold.withholds(resource)))
}

/// The demands that an agent could satisfy if more of its resources were free.
#[derive(Default)]
pub(super) struct Starving {
    pub(super) demands: Vec<DemandId>,
    /// Cost of finding these demands.
    pub(super) checks: usize,
}

impl HierarchicalAllocator {
    pub(super) fn hold_on(&self, agent: AgentIndex) -> Option<Hold<'_>> {
        self.hold_for(self.hold_back.held_for(agent)?)
    }

    fn hold_for(&self, id: DemandId) -> Option<Hold<'_>> {
        let client = self.tree.client_of(id.client)?;
        let demand = &self.demands.get(id)?.demand;
        Some(Hold { id, demand, client, preferences: client.preferences.as_ref()? })
    }

    /// Releases an agent from the demands that cannot use it while it has a condition. Returns
    /// whether a hold ended.
    pub(super) fn end_holds_for_condition(&mut self, agent: AgentIndex) -> bool {
        let mut has_ended = false;
        while let Some(Hold { id, preferences, .. }) = self.hold_on(agent)
            && preferences.capabilities.agent_conditions
        {
            self.hold_back.end_hold(agent, id);
            has_ended = true;
        }
        has_ended
    }

    /// Chooses the client for which offers were rescinded or the agent is held, if its demand fits
    /// now.
    pub(super) fn pick_for_demand(&mut self, number: AgentIndex) -> Option<Pick> {
        if let Some(id) = self.hold_back.take_handover(number)
            && let Some(pick) = self.pick_if_fitting(number, id)
        {
            return Some(pick);
        }
        self.pick_if_fitting(number, self.hold_back.held_for(number)?)
    }

    fn pick_if_fitting(&mut self, number: AgentIndex, id: DemandId) -> Option<Pick> {
        let agent = self.agents.get(number)?;
        let Hold { demand, client, preferences, .. } = self.hold_for(id)?;
        let other_hold = self.hold_on(number).filter(|hold| hold.id != id);
        let eligible = self.eligible(agent, client, preferences, other_hold);
        let cache = &mut FilterCache::default();
        let fits = demand.fits(eligible.resources(agent))
            && self.obstacle(number, agent, id.client, preferences, &eligible, cache).is_none();

        if eligible.by_limit {
            let quota_role = client.quota_role;
            self.quotas.mark_limited(quota_role);
        }
        if eligible.by_headroom {
            self.quotas.withhold(number, &agent.free().open);
        }

        if !fits {
            return None;
        }
        self.hold_back.end_hold(number, id);
        Some(Pick { client: id.client, part: eligible.part.map(|(resources, _)| resources) })
    }

    /// Adds the client's demands that `eligible` does not fit only because the agent's resources
    /// are in use.
    pub(super) fn find_starving(
        &self,
        now: Now,
        agent: &Agent,
        client: NodeId,
        eligible: &EligibleResources,
        starving: &mut Starving,
    ) {
        if eligible.by_headroom || self.config.hold_back_after.is_none() {
            return;
        }

        for (id, wait) in self.demands.of(client) {
            if starving.checks >= STARVATION_CHECKS_MAX {
                return;
            }
            if !wait.demand.may_preempt() {
                continue;
            }

            let scan_checks = scan_length(agent.total()) / RESOURCES_PER_CHECK;
            starving.checks += wait.demand.work() * (1 + scan_checks);
            if !wait.demand.fits(eligible.resources(agent))
                && wait.declined_at(&agent.id).is_none()
                && self.would_suffice(now, agent, id)
            {
                starving.demands.push(id);
            }
        }
    }

    /// Returns whether the demand would get the agent if the agent were entirely free.
    fn would_suffice(&self, now: Now, agent: &Agent, id: DemandId) -> bool {
        let Some(Hold { demand, client, preferences, .. }) = self.hold_for(id) else {
            return false;
        };
        self.capability_obstacle(agent, preferences).is_none()
            && preferences.allows(agent)
            && agent.suits(now, demand)
            && !self.policy_excludes(id.client, agent, &Resources::new())
            && self.quotas.has_room(client.quota_role, &(&demand.quantities).into())
            && demand.fits(&agent.total().filter(|part| preferences.can_use(&client.role, part)))
    }

    /// Ends the starvation of the client's demands that its new offer fits.
    pub(super) fn end_starvation(
        &mut self,
        now: Now,
        client: NodeId,
        number: AgentIndex,
        offered: &Resources,
    ) {
        let Some(agent) = self.agents.get(number) else { return };
        for (id, wait) in self.demands.of(client) {
            if self.hold_back.is_starving(id)
                && wait.demand.fits(offered)
                && agent.suits(now, &wait.demand)
                && wait.declined_at(&agent.id).is_none()
                && let Some(held) = self.hold_back.end_starvation(id)
            {
                self.work_queue.add(held);
            }
        }
    }
}
