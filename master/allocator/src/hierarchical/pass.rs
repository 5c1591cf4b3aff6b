//! The allocation pass: offers each agent in the work queue to the first eligible client (a
//! framework in a role) in the allocation order.

use std::ops::ControlFlow;

use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{AgentId, Now, Resources};
use smallvec::SmallVec;

use super::HierarchicalAllocator;
use super::agents::{Agent, AgentIndex};
use super::amounts::Amounts;
use super::demands::DemandId;
use super::filter_cache::FilterCache;
use super::held_agents::{Hold, Starving, unheld};
use super::preferences::{Preferences, meets_minimum};
use super::quotas::{QuotaPriority, open_amounts};
use super::roles::{Client, NodeId, ROOT};
use super::scan_cache::{ScanCache, scan_length};
use super::trace;
use super::work_queue::Item;
use crate::{Allocation, Obstacle};

/// Maximum number of offers per allocation pass. This keeps a pass within milliseconds even when a
/// large cluster is entirely free. The next pass is due immediately if work remains.
const OFFERS_MAX: usize = 1024;
/// Maximum number of (agent, framework) pairs that one allocation pass checks, so that a pass stays
/// short. A check counts as several checks if the framework has offer constraints or its own
/// minimum offer size, or if the agent has many reservations.
const CHECKS_MAX: usize = 16 * 1024;
/// Scanning this many of an agent's resources (such as reservations and volumes) counts as one
/// extra (agent, framework) check towards `CHECKS_MAX`.
pub(super) const RESOURCES_PER_CHECK: usize = 8;

/// The client (a framework in a role) chosen for an agent, and the resources that it gets.
pub(super) struct Pick {
    pub(super) client: NodeId,
    /// The resources to offer; `None` means all free resources of the agent.
    pub(super) part: Option<Resources>,
}

impl HierarchicalAllocator {
    pub(super) fn pass(&mut self, now: Now) -> Vec<Allocation> {
        for (agent, client) in self.offer_filters.expire(now.mono_ns) {
            self.work_queue.add_for_client(agent, client);
            self.schedule(now);
        }
        for agent in self.hold_back.expire(now) {
            self.work_queue.add(agent);
            self.schedule(now);
        }

        if self.due.is_none_or(|due| due > now.mono_ns) {
            return Vec::new();
        }

        self.tree.refresh();
        // A pass without clients must not delay the next pass, because a REVIVE often follows the
        // end of a task.
        if self.tree.is_live(ROOT) {
            self.last_pass = Some(now.mono_ns);
        }
        self.apply_quota_changes();

        let mut offers = Vec::with_capacity(self.work_queue.changed_count().min(OFFERS_MAX));
        let mut checks = 0;
        while offers.len() < OFFERS_MAX && checks < CHECKS_MAX && self.has_work() {
            if let Some(item) = self.work_queue.next() {
                self.offer_agent(now, item, &mut offers, &mut checks);
            }
            if let Some((id, number)) =
                self.scans.step(&self.demands, &self.agents, &mut self.work_queue, &mut checks)
            {
                self.offer_found_agent(now, id, number, &mut offers, &mut checks);
            }
        }
        self.quotas.reset_recheck_limit();

        self.due = None;
        // If agents are left in the work queue, the next allocation pass is due immediately. Test
        // this before calling `recheck_quotas`: the agents that it adds to the queue should wait
        // for the normal interval between passes.
        if self.has_work() {
            self.due = Some(now.mono_ns);
        }
        self.recheck_quotas(now);
        offers
    }

    /// Runs the queued work for `agents` ahead of the next pass.
    pub(super) fn partial_pass(&mut self, now: Now, agents: &[&AgentId]) -> Vec<Allocation> {
        self.tree.refresh();
        self.apply_quota_changes();

        let mut offers = Vec::new();
        let mut checks = 0;
        for agent in agents {
            if checks < CHECKS_MAX
                && let Some(number) = self.agent_numbers.get(*agent)
                && let Some(item) = self.work_queue.take(*number)
            {
                self.offer_agent(now, item, &mut offers, &mut checks);
            }
        }

        self.recheck_quotas(now);
        offers
    }

    /// Offers an agent that has room for the demand `id`, if the quotas leave enough of that room.
    fn offer_found_agent(
        &mut self,
        now: Now,
        id: DemandId,
        number: AgentIndex,
        offers: &mut Vec<Allocation>,
        checks: &mut usize,
    ) {
        let Some(agent) = self.agents.get(number) else { return };
        let Some(wait) = self.demands.get(id) else { return };
        let Some(client) = self.tree.client_of(id.client) else { return };
        let Some(preferences) = &client.preferences else { return };

        let eligible = self.eligible(agent, client, preferences, None);
        if !wait.demand.fits(eligible.resources(agent)) {
            if eligible.by_headroom {
                self.quotas.withhold(number, &agent.free().open);
            }
            if eligible.by_limit {
                self.quotas.mark_limited(client.quota_role);
                self.scans.await_answer(id, number);
            }
            self.scans.add_example(id, number);
            return;
        }

        // The allocation order decides between the scans, regardless of which came here first.
        self.work_queue.add_for_client(number, id.client);
        for rival in self.scans.rivals(id.client) {
            let Some(other) = self.demands.get(rival) else { continue };
            *checks += agent.checks_for(&other.demand);
            if agent.has_room_for(&other.demand) {
                self.work_queue.add_for_client(number, rival.client);
            }
        }

        let framework = client.framework.clone();
        let role = client.role.clone();
        let max_offers = wait.demand.max_offers;
        let earlier = offers.len();
        if let Some(item) = self.work_queue.take(number) {
            self.offer_agent(now, item, offers, checks);
        }
        if offers[earlier..].iter().any(|offer| offer.framework == framework && offer.role == role)
        {
            self.scans.offered(id, number, max_offers);
        }
    }

    fn offer_agent(
        &mut self,
        now: Now,
        item: Item,
        offers: &mut Vec<Allocation>,
        checks: &mut usize,
    ) {
        let (number, mut subtrees) = match item {
            Item::AllClients(number) => (number, vec![]),
            Item::Subtrees(number, clients) => (number, clients),
        };

        while let Some(pick) = self.pick(now, number, &mut subtrees, checks) {
            let client = pick.client;
            if let Some(offer) = self.grant(number, pick) {
                self.end_starvation(now, client, number, &offer.resources);
                offers.push(offer);
            }

            // The offer reduced the agent's free resources. Recompute whether enough is left for
            // another offer.
            self.reindex(number);
            if self.quotas.has_priority_changes() {
                self.apply_quota_changes();
            }

            // One agent can yield many offers, for example one per role that has a reservation on
            // it. If this pass has reached `CHECKS_MAX`, requeue the agent, so that the next pass
            // makes the rest.
            if *checks >= CHECKS_MAX {
                self.work_queue.add(number);
                break;
            }
        }
    }

    /// Chooses the client (a framework in a role) that is offered the agent's resources: the first
    /// client in the allocation order that can take them. If `subtrees` lists nodes of the role
    /// tree, only their subtrees are searched.
    fn pick(
        &mut self,
        now: Now,
        number: AgentIndex,
        subtrees: &mut [NodeId],
        checks: &mut usize,
    ) -> Option<Pick> {
        if !self.work_queue.is_candidate(number) {
            return None;
        }
        if let Some(pick) = self.pick_for_demand(number) {
            return Some(pick);
        }

        self.tree.sort(subtrees);
        let agent = self.agents.get(number)?;
        let hold = self.hold_on(number);
        if hold.is_some() && agent.free().is_plain {
            return None;
        }

        let mut withheld = false;
        let mut limited_roles = SmallVec::<NodeId, 4>::new();
        let mut free_scans =
            ScanCache::<EligibleResources>::new(agent.total(), &agent.free().resources);
        let mut filter_cache = FilterCache::default();
        let free = agent.free();
        let scan_checks =
            if free.is_plain { 0 } else { scan_length(&free.resources) / RESOURCES_PER_CHECK };
        let mut starving = Starving::default();

        let mut try_client = |id: NodeId, client| {
            *checks += 1;
            if self.can_stop_search(agent, client) {
                return ControlFlow::Break(None);
            }

            let Some(preferences) = &client.preferences else { return ControlFlow::Continue(()) };
            *checks += preferences.extra_work();
            let eligible = free_scans.get(client, preferences.capabilities, || {
                *checks += scan_checks;
                self.eligible(agent, client, preferences, hold)
            });
            withheld |= eligible.by_headroom;
            if eligible.by_limit && limited_roles.last() != Some(&client.quota_role) {
                limited_roles.push(client.quota_role);
            }
            if hold.is_none() {
                self.find_starving(now, agent, id, eligible, &mut starving);
            }

            match self.obstacle(number, agent, id, preferences, eligible, &mut filter_cache) {
                None => {
                    let part = eligible.part.as_ref().map(|(resources, _)| resources.clone());
                    return ControlFlow::Break(Some(Pick { client: id, part }));
                }
                Some(obstacle) => trace::skipped(agent, client, obstacle),
            }
            ControlFlow::Continue(())
        };

        let start_nodes = if subtrees.is_empty() { &[ROOT][..] } else { &*subtrees };
        let mut found = None;
        for node in start_nodes {
            if let ControlFlow::Break(pick) = self.tree.visit(*node, &mut try_client) {
                found = pick;
                break;
            }
        }
        *checks += filter_cache.checks + starving.checks;

        if withheld {
            self.quotas.withhold(number, &agent.free().open);
        }
        for role in limited_roles {
            self.quotas.mark_limited(role);
        }

        let agent_count = self.agent_numbers.len();
        for demand in starving.demands {
            if self.hold_back.record_shortfall(now, demand, number, agent_count) {
                trace::held_back(agent);
                // Choose again, now only for the reservations that the demand cannot use.
                return self.pick(now, number, subtrees, checks);
            }
        }
        found
    }

    /// Returns whether the search for a framework to offer the agent to can stop at `client` (a
    /// framework in a role). It can stop if the top-level role of `client` has reached its quota
    /// limit, because such roles sort last. But the search must continue in two cases, in which
    /// such a role might still get an offer: the agent has free reserved, revocable or shared
    /// resources, or some framework sets its own minimum offer size.
    fn can_stop_search(&self, agent: &Agent, client: &Client) -> bool {
        !self.quotas.is_empty()
            && self.custom_minimum_count == 0
            && agent.free().is_plain
            && self.quotas.quota_priority(client.top) == QuotaPriority::Full
    }

    /// Returns the agent's free resources that the client's role, capabilities and quota allow. A
    /// client is a framework in a role. `hold` is the demand for which the agent is held.
    pub(super) fn eligible(
        &self,
        agent: &Agent,
        client: &Client,
        preferences: &Preferences,
        hold: Option<Hold<'_>>,
    ) -> EligibleResources {
        let free = &agent.free().resources;
        let mut eligible = EligibleResources { part: None, by_limit: false, by_headroom: false };

        let mut part = None;
        if !agent.free().is_plain && !is_on(Bug::AllocatorIgnoresReservations) {
            part = Some(free.filter(|resource| preferences.can_use(&client.role, resource)));
        }
        if hold.is_some() {
            part = Some(unheld(part.as_ref().unwrap_or(free), hold));
        }
        if self.quotas.may_restrict(client.quota_role) {
            let allowance = self.quotas.allowance(client.quota_role, part.as_ref().unwrap_or(free));
            eligible.by_limit = allowance.by_limit;
            eligible.by_headroom = allowance.by_headroom;
            part = Some(allowance.resources);
        }

        if let Some(part) = part.filter(|part| part != free) {
            let amounts = Amounts::from(&part);
            eligible.part = Some((part, amounts));
        }
        eligible
    }

    /// Returns why the eligible resources cannot be offered to the client (a framework in a role),
    /// or `None` if they can.
    pub(super) fn obstacle(
        &self,
        number: AgentIndex,
        agent: &Agent,
        client: NodeId,
        preferences: &Preferences,
        eligible: &EligibleResources,
        filter_cache: &mut FilterCache,
    ) -> Option<Obstacle> {
        if let Some(obstacle) = self.capability_obstacle(agent, preferences) {
            return Some(obstacle);
        }

        let (resources, amounts) = match &eligible.part {
            Some((resources, amounts)) => (resources, amounts),
            None => (&agent.free().resources, &agent.free().amounts),
        };
        if !meets_minimum(amounts, &preferences.minimum, !resources.is_empty()) {
            return Some(match eligible {
                EligibleResources { by_limit: true, .. } => Obstacle::Limit,
                EligibleResources { by_headroom: true, .. } => Obstacle::Headroom,
                _ => Obstacle::BelowMinimum,
            });
        }

        if !preferences.allows(agent) {
            return Some(Obstacle::Constraints);
        }
        if preferences.policy_constraints.is_some()
            && self.policy_excludes(client, agent, resources)
        {
            return Some(Obstacle::Policy);
        }

        let until_ns = self.offer_filters.blocks(client, number, resources, filter_cache)?;
        Some(Obstacle::Refused { until_ns })
    }

    /// Returns why the framework's capabilities keep it from using the agent at all.
    pub(super) fn capability_obstacle(
        &self,
        agent: &Agent,
        preferences: &Preferences,
    ) -> Option<Obstacle> {
        if agent.has_gpus() && self.config.filter_gpu_resources && !preferences.capabilities.gpu {
            return Some(Obstacle::Gpus);
        }
        if agent.options.remote_region && !preferences.capabilities.region_aware {
            return Some(Obstacle::Region);
        }
        if agent.has_condition && preferences.capabilities.agent_conditions {
            return Some(Obstacle::Condition);
        }
        None
    }

    fn grant(&mut self, number: AgentIndex, pick: Pick) -> Option<Allocation> {
        let Pick { client, part } = pick;
        let agent = self.agents.get_mut(number)?;
        let client_info = self.tree.client_of(client)?;
        let framework = client_info.framework.clone();
        let role = client_info.role.clone();
        let quota_role = client_info.quota_role;

        let resources;
        let free = agent.free();
        if part.is_none()
            && (free.is_plain || !free.resources.iter().any(|resource| resource.shared))
        {
            resources = self.offer_cache.allocated(&role, &agent.free().resources);
            self.quotas.charge(quota_role, &agent.free().open);
            let (amounts, is_first) = agent.take_all(client);
            self.tree.charge_offer(client, &amounts, is_first);
        } else {
            let part = part.unwrap_or_else(|| agent.free().resources.clone());
            resources = self.offer_cache.allocated(&role, &part);
            let added = agent.share_amounts(client, &part);
            let is_first = agent.take(client, &part);
            agent.mark_shared_offered(&part);
            self.tree.charge_offer(client, &added, is_first);
            self.quotas.charge(quota_role, &open_amounts(&part));
        }

        let allocation = Allocation { framework, role, agent: agent.id.clone(), resources };
        trace::offered(&allocation);
        Some(allocation)
    }
}

/// The part of an agent's free resources that may be offered to one framework, given its role,
/// capabilities and quota.
pub(super) struct EligibleResources {
    /// The resources that may be offered, and their scalar amounts. `None` means all free resources
    /// of the agent.
    pub(super) part: Option<(Resources, Amounts)>,
    /// True if a quota limit reduced the resources.
    pub(super) by_limit: bool,
    /// True if resources were withheld for the guarantees of other roles.
    pub(super) by_headroom: bool,
}

impl EligibleResources {
    pub(super) fn resources<'a>(&'a self, agent: &'a Agent) -> &'a Resources {
        self.part.as_ref().map_or(&agent.free().resources, |(resources, _)| resources)
    }
}
