//! The allocation pass: offers each agent in the work queue to the first eligible client (a framework in a role) in the
//! allocation order.

use std::ops::ControlFlow;

use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{Now, Resources};
use smallvec::SmallVec;

use super::HierarchicalAllocator;
use super::agents::{Agent, AgentNo};
use super::amounts::Amounts;
use super::filter_cache::FilterCache;
use super::preferences::{Preferences, suffices};
use super::quotas::{QuotaPriority, open};
use super::roles::{Client, NodeId, ROOT};
use super::scan_cache::{ScanCache, scan_length};
use super::trace;
use super::work_queue::Item;
use crate::{Allocation, Obstacle};

/// Maximum number of offers per allocation pass. This keeps a pass within milliseconds even when a large cluster is
/// entirely free. The next pass is due immediately if work remains.
const OFFERS: usize = 1024;
/// Maximum number of (agent, framework) pairs that one allocation pass checks, so that a pass stays short. A check
/// counts as several checks if the framework has offer constraints or its own minimum offer size, or if the agent has
/// many reservations.
const CHECKS: usize = 16 * 1024;
/// Scanning this many of an agent's resources (such as reservations and volumes) counts as one extra (agent, framework)
/// check towards the `CHECKS` limit.
pub(super) const RESOURCES_PER_CHECK: usize = 8;

/// The client (a framework in a role) chosen for an agent, and the resources that it gets.
struct Pick {
    client: NodeId,
    /// The resources to offer; `None` means all free resources of the agent.
    part: Option<Resources>,
}

impl HierarchicalAllocator {
    pub(super) fn pass(&mut self, now: Now) -> Vec<Allocation> {
        for (agent, client) in self.offer_filters.expire(now.mono_ns) {
            self.work_queue.ask(agent, client);
            self.schedule(now);
        }
        for agent in self.hold_back.expire(now) {
            self.work_queue.add(agent);
            self.schedule(now);
        }
        if self.due.is_none_or(|due| due > now.mono_ns) {
            return Vec::new();
        }
        self.last_pass = Some(now.mono_ns);
        self.tree.refresh();
        self.follow_quotas();
        let mut offers = Vec::with_capacity(self.work_queue.changed().min(OFFERS));
        let mut checks = 0;
        while offers.len() < OFFERS && checks < CHECKS {
            let Some(item) = self.work_queue.next() else { break };
            let (number, mut among) = match item {
                Item::Everybody(number) => (number, vec![]),
                Item::Some(number, clients) => (number, clients),
            };
            while let Some(pick) = self.pick(now, number, &mut among, &mut checks) {
                self.end_hold_back(pick.client);
                offers.extend(self.grant(number, pick));
                // The offer reduced the agent's free resources. Recompute whether enough is left for another offer.
                self.reindex(number);
                if self.quotas.has_priority_changes() {
                    self.follow_quotas();
                }
                // One agent can yield many offers, for example one per role that has a reservation on it. If this pass
                // has used up its `CHECKS` budget, requeue the agent, so that the next pass makes the rest.
                if checks >= CHECKS {
                    self.work_queue.add(number);
                    break;
                }
            }
        }
        self.quotas.allow_more();
        self.due = None;
        // If agents are left in the work queue, the next allocation pass is due immediately. Test this before calling
        // `wake`: the agents that `wake` adds to the queue should wait for the normal interval between passes.
        if !self.work_queue.is_empty() {
            self.due = Some(now.mono_ns);
        }
        self.wake(now);
        offers
    }

    /// Chooses the client (a framework in a role) that is offered the agent's resources: the first client in the
    /// allocation order that can take them. If `among` lists nodes of the role tree, only their subtrees are searched.
    fn pick(
        &mut self,
        now: Now,
        number: AgentNo,
        among: &mut [NodeId],
        checks: &mut usize,
    ) -> Option<Pick> {
        if !self.work_queue.is_candidate(number) {
            return None;
        }
        let agent = self.agents.get(number)?;
        let kept = self.hold_back.keeps(number);
        let (mut withheld, mut limited) = (false, SmallVec::<[NodeId; 4]>::new());
        let mut patient = SmallVec::<[NodeId; 4]>::new();
        let mut free_scans =
            ScanCache::<EligibleResources>::new(agent.total(), &agent.left().resources);
        let mut total_scans = ScanCache::<Amounts>::new(agent.total(), agent.total());
        let mut compared = FilterCache::default();
        let left = agent.left();
        let scan = if left.plain { 0 } else { scan_length(&left.resources) / RESOURCES_PER_CHECK };
        let mut ask = |id: NodeId, client| {
            *checks += 1;
            if self.can_stop_search(agent, client) {
                return ControlFlow::Break(None);
            }
            let Some(preferences) = &client.preferences else { return ControlFlow::Continue(()) };
            *checks += preferences.extra_work();
            let eligible = free_scans.get(client, preferences.capabilities, &self.quotas, || {
                *checks += scan;
                self.eligible(agent, client, preferences)
            });
            withheld |= eligible.by_headroom;
            if eligible.by_limit && limited.last() != Some(&client.top) {
                limited.push(client.top);
            }
            match self.obstacle(number, agent, id, preferences, eligible, &mut compared) {
                None => {
                    let part = eligible.part.as_ref().map(|(resources, _)| resources.clone());
                    return ControlFlow::Break(Some(Pick { client: id, part }));
                }
                Some(obstacle) => {
                    trace::passed_over(agent, client, obstacle);
                    if obstacle == Obstacle::TooLittle
                        && self.would_suffice(agent, client, preferences, &mut total_scans)
                    {
                        patient.push(id);
                    }
                }
            }
            ControlFlow::Continue(())
        };
        self.tree.sort(among);
        let (all, only) = ([ROOT], kept.map(|client| [client]));
        let from = match &only {
            Some(only) => &only[..],
            None if among.is_empty() => &all[..],
            None => among,
        };
        let found = from.iter().try_for_each(|node| self.tree.visit(*node, &mut ask));
        *checks += compared.checks;
        if withheld {
            self.quotas.withhold(number, &agent.left().open);
        }
        limited.into_iter().for_each(|role| self.quotas.mark_limited(role));
        // `patient` lists the clients (pairs of a framework and a role) that were skipped because the agent's free
        // resources are below their minimum offer size. If one of these clients has waited long enough, hold the agent
        // back: offer it to no other framework until enough resources are free.
        let agents = self.numbers.len();
        let mut patient = patient.into_iter().filter(|_| kept.is_none());
        if patient.any(|client| self.hold_back.record_shortfall(now, client, number, agents)) {
            trace::kept(agent);
            return None;
        }
        match found {
            ControlFlow::Break(pick) => pick,
            ControlFlow::Continue(()) => None,
        }
    }

    /// Returns whether the agent, if entirely free, would meet the minimum offer size that the framework has set.
    /// Returns false if the framework has set no minimum.
    fn would_suffice<'a>(
        &self,
        agent: &Agent,
        client: &'a Client,
        preferences: &Preferences,
        scans: &mut ScanCache<'a, Amounts>,
    ) -> bool {
        if !preferences.has_own_minimum || !preferences.allow(agent) {
            return false;
        }
        let whole = scans.get(client, preferences.capabilities, &self.quotas, || {
            Amounts::of(agent.total(), |resource| preferences.can_use(&client.role, resource))
        });
        let mut minimum = preferences.minimum.iter();
        minimum.any(|least| whole.covers(least) && self.quotas.has_room(client.top, least))
    }

    /// Returns whether the search for a framework to offer the agent to can stop at `client` (a framework in a role).
    /// It can stop if the role of `client` has reached its quota limit, because such roles sort last. But the search
    /// must continue in two cases, in which such a role might still get an offer: the agent has free reserved,
    /// revocable or shared resources, or some framework sets its own minimum offer size.
    fn can_stop_search(&self, agent: &Agent, client: &Client) -> bool {
        !self.quotas.is_empty()
            && self.custom_minimums == 0
            && agent.left().plain
            && self.quotas.quota_priority(client.top) == QuotaPriority::Full
    }

    /// Returns the agent's free resources that the client's role, capabilities and quota allow. A client is a framework
    /// in a role.
    pub(super) fn eligible(
        &self,
        agent: &Agent,
        client: &Client,
        preferences: &Preferences,
    ) -> EligibleResources {
        let all = &agent.left().resources;
        let mut eligible = EligibleResources { part: None, by_limit: false, by_headroom: false };
        let mut part = None;
        if !agent.left().plain && !is_on(Bug::AllocatorIgnoresReservations) {
            part = Some(all.filter(|resource| preferences.can_use(&client.role, resource)));
        }
        if self.quotas.bind(client.top) {
            let chopped = self.quotas.chop(client.top, part.as_ref().unwrap_or(all));
            eligible.by_limit = chopped.by_limit;
            eligible.by_headroom = chopped.by_headroom;
            part = Some(chopped.resources);
        }
        if let Some(part) = part.filter(|part| part != all) {
            let amounts = Amounts::from(&part);
            eligible.part = Some((part, amounts));
        }
        eligible
    }

    /// Returns why the eligible resources cannot be offered to the client (a framework in a role), or `None` if they
    /// can.
    pub(super) fn obstacle(
        &self,
        number: AgentNo,
        agent: &Agent,
        client: NodeId,
        preferences: &Preferences,
        eligible: &EligibleResources,
        compared: &mut FilterCache,
    ) -> Option<Obstacle> {
        if agent.has_gpus() && self.config.filter_gpu_resources && !preferences.capabilities.gpu {
            return Some(Obstacle::Gpus);
        }
        if agent.options.remote_region && !preferences.capabilities.region_aware {
            return Some(Obstacle::Region);
        }
        let (resources, amounts) = match &eligible.part {
            Some((resources, amounts)) => (resources, amounts),
            None => (&agent.left().resources, &agent.left().amounts),
        };
        if !suffices(amounts, &preferences.minimum, !resources.is_empty()) {
            return Some(match eligible {
                EligibleResources { by_limit: true, .. } => Obstacle::Limit,
                EligibleResources { by_headroom: true, .. } => Obstacle::Headroom,
                _ => Obstacle::TooLittle,
            });
        }
        if !preferences.allow(agent) {
            return Some(Obstacle::Constraints);
        }
        let until_ns = self.offer_filters.blocks(client, number, resources, compared)?;
        Some(Obstacle::Refused { until_ns })
    }

    fn grant(&mut self, number: AgentNo, pick: Pick) -> Option<Allocation> {
        let Pick { client, part } = pick;
        let agent = self.agents.get_mut(number)?;
        let who = self.tree.client_of(client)?;
        let (framework, role, top) = (who.framework.clone(), who.role.clone(), who.top);
        let resources;
        if part.is_none() && agent.left().plain {
            resources = self.offer_cache.allocated(&role, &agent.left().resources);
            let (all, new) = agent.take_all(client);
            self.tree.serve(client, &all, new);
            self.quotas.charge(top, &all);
        } else {
            let part = part.unwrap_or_else(|| agent.left().resources.clone());
            resources = self.offer_cache.allocated(&role, &part);
            let more = agent.counted(client, &part);
            let new = agent.take(client, &part);
            agent.lend(&part);
            self.tree.serve(client, &more, new);
            self.quotas.charge(top, &open(&part));
        }
        let allocation = Allocation { framework, role, agent: agent.id.clone(), resources };
        trace::offered(&allocation);
        Some(allocation)
    }
}

/// The part of an agent's free resources that may be offered to one framework, given its role, capabilities and quota.
pub(super) struct EligibleResources {
    /// The resources that may be offered, and their scalar amounts. `None` means all free resources of the agent.
    part: Option<(Resources, Amounts)>,
    /// True if a quota limit reduced the resources.
    pub(super) by_limit: bool,
    /// True if resources were withheld for the guarantees of other roles.
    pub(super) by_headroom: bool,
}
