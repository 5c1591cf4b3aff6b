//! Event-driven hierarchical allocation.
//!
//! A *client* is one framework in one role. Each event updates the state and adds the affected
//! agents or clients to the work queue: an agent when resources are freed, a client when a decline
//! filter expires or offers are revived. An allocation *pass* processes only the work queue. The
//! client with the smallest share is served first, and gets all eligible free resources of an
//! agent.
//!
//! A shared volume is offered to one framework at a time, regardless of the tasks that use it.

mod agent_set;
mod agents;
mod amounts;
mod check;
mod claimant;
mod convert;
mod demand_changes;
mod demands;
mod entitlement;
mod events;
mod explain;
mod filter_budget;
mod filter_cache;
mod held_agents;
mod hold_back;
mod memory;
mod offer_cache;
mod offer_filters;
mod offer_holders;
mod pass;
mod policy;
mod preemption;
mod preferences;
mod quotas;
mod requests;
mod reserved_agents;
mod roles;
mod scan_cache;
mod scans;
mod searches;
mod stale_offers;
#[cfg(test)]
mod tests;
mod trace;
mod victims;
mod work_queue;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use mezzo_types::{AgentId, FrameworkId, IdMap, Now, Resources};

use self::agents::{Agent, AgentIndex, Agents};
use self::amounts::Amounts;
use self::demands::Demands;
use self::filter_budget::{FilterBudgets, Usage};
use self::hold_back::HoldBack;
use self::offer_cache::OfferCache;
use self::offer_filters::OfferFilters;
use self::preferences::{Preferences, meets_minimum};
use self::quotas::{QuotaPriority, Quotas, open_amounts};
use self::reserved_agents::ReservedAgents;
use self::roles::{NodeId, RoleTree};
use self::scans::Scans;
use self::work_queue::WorkQueue;
use crate::{AllocatorConfig, FrameworkOptions, PolicyPeriod, Violation};

/// The built-in [`Allocator`](crate::Allocator), which shares resources along the role hierarchy.
/// The module documentation describes the algorithm.
pub struct HierarchicalAllocator {
    config: AllocatorConfig,
    /// The default minimum offer size, from [`AllocatorConfig::min_allocatable`].
    minimum: Arc<[Amounts]>,
    tree: RoleTree,
    offer_filters: OfferFilters,
    filter_budgets: FilterBudgets,
    quotas: Quotas,
    frameworks: BTreeMap<FrameworkId, Framework>,
    /// Number of frameworks that set their own minimum offer size.
    custom_minimum_count: u64,
    agents: Agents,
    agent_numbers: IdMap<AgentId, AgentIndex>,
    work_queue: WorkQueue,
    /// The agents that changed since the master last asked; `None` while the master does not need
    /// them.
    changed_agents: Option<BTreeSet<AgentId>>,
    offer_cache: OfferCache,
    hold_back: HoldBack,
    /// Set while a plugin's policy applies. The tree holds the policy itself.
    policy_period: Option<PolicyPeriod>,
    demands: Demands,
    /// The clients that have asked to limit their offers to their demands.
    limited_clients: BTreeSet<NodeId>,
    scans: Scans,
    reserved_agents: ReservedAgents,
    /// Monotonic time of the next allocation pass; `Some` if and only if that pass has work.
    due: Option<u64>,
    /// Monotonic time of the last allocation pass during which a framework wanted offers.
    last_pass: Option<u64>,
    /// The first inconsistency that a caller caused, such as recovering resources that were not
    /// allocated. `check_invariants` reports it.
    fault: Option<Violation>,
}

struct Framework {
    options: FrameworkOptions,
    active: bool,
    /// The memory that the decline filters of the framework's principal use.
    filter_usage: Arc<Usage>,
}

impl Framework {
    fn wants_offers_in(&self, role: &str) -> bool {
        self.active && self.options.roles.contains(role) && !self.options.suppressed.contains(role)
    }

    /// Returns the framework's roles that are listed in `roles`, or all of them if the list is
    /// empty.
    fn select_roles(&self, roles: &[String]) -> BTreeSet<String> {
        if roles.is_empty() {
            return self.options.roles.clone();
        }
        roles.iter().filter(|role| self.options.roles.contains(*role)).cloned().collect()
    }
}

impl HierarchicalAllocator {
    pub fn new(config: AllocatorConfig) -> Self {
        let minimum: Arc<[Amounts]> = config.min_allocatable.iter().map(Amounts::from).collect();
        let excluded = config.excluded_from_shares.clone();
        HierarchicalAllocator {
            tree: RoleTree::new(excluded, config.roles, config.frameworks),
            hold_back: HoldBack::new(config.hold_back_after),
            demands: Demands::new(config.preempt_after),
            config,
            offer_filters: OfferFilters::default(),
            filter_budgets: FilterBudgets::default(),
            quotas: Quotas::new(minimum.clone()),
            minimum,
            frameworks: BTreeMap::new(),
            custom_minimum_count: 0,
            agents: Agents::default(),
            agent_numbers: IdMap::default(),
            work_queue: WorkQueue::default(),
            changed_agents: None,
            offer_cache: OfferCache::default(),
            limited_clients: BTreeSet::new(),
            scans: Scans::default(),
            reserved_agents: ReservedAgents::default(),
            policy_period: None,
            due: None,
            last_pass: None,
            fault: None,
        }
    }

    fn find_agent(&self, id: &AgentId) -> Option<(AgentIndex, &Agent)> {
        let number = *self.agent_numbers.get(id)?;
        Some((number, self.agents.get(number)?))
    }

    /// Adds the agent to the work queue if it has resources to offer, and schedules an allocation
    /// pass.
    fn enqueue_agent(&mut self, now: Now, agent: AgentIndex) {
        self.work_queue.add(agent);
        self.schedule(now);
    }

    /// Schedules offers of free resources to the framework in all of its roles.
    fn schedule_framework(&mut self, now: Now, framework: &FrameworkId) {
        self.schedule_clients(now, self.tree.clients_of(framework));
    }

    /// Schedules offers of free resources to the given clients (frameworks in roles), if they want
    /// offers.
    fn schedule_clients(&mut self, now: Now, clients: Vec<NodeId>) {
        for client in clients {
            if self.tree.is_live(client) {
                self.start_demands(now, client);
                self.reconsider_agents(client);
            }
        }
        self.schedule(now);
    }

    /// Returns whether scans replace the rounds of a client (a framework in a role).
    fn is_limited(&self, client: NodeId) -> bool {
        self.limited_clients.contains(&client)
            && self.agent_numbers.len() > self.config.small_cluster_agents
    }

    /// Considers the free agents again for the clients (frameworks in roles) below `node`.
    fn reconsider_agents(&mut self, node: NodeId) {
        let mut clients = Vec::new();
        let search = self.tree.visit(node, |client, _| {
            if !self.is_limited(client) {
                return ControlFlow::Break(());
            }
            clients.push(client);
            ControlFlow::Continue(())
        });
        if search.is_break() {
            self.work_queue.start_round(node);
            return;
        }

        for client in clients {
            for (id, _) in self.demands.of(client) {
                self.scans.invalidate(id);
            }
            self.renew_limited_offers(client);
        }
    }

    fn has_work(&self) -> bool {
        !self.work_queue.is_empty() || !self.scans.is_idle()
    }

    /// Updates the work queue and the allocation order after quota consumption changed. Roles that
    /// are below their quota limit again are queued for offers. Roles that reached their limit are
    /// taken off the queue.
    fn apply_quota_changes(&mut self) {
        for role in self.quotas.take_relieved() {
            let is_full = self.quotas.quota_priority(role) == QuotaPriority::Full
                && self.custom_minimum_count == 0;
            if !is_full && self.tree.is_live(role) {
                self.reconsider_agents(role);
            }
        }

        for (role, quota_priority) in self.quotas.take_priority_changes() {
            self.tree.set_quota_priority(role, quota_priority);
            // The policy's constraints no longer keep the role from any agent.
            if quota_priority == QuotaPriority::GuaranteeUnmet
                && !self.tree.policy.role_constraints.is_empty()
                && self.tree.is_live(role)
            {
                self.reconsider_agents(role);
            }
            if quota_priority == QuotaPriority::Full && self.custom_minimum_count == 0 {
                self.work_queue.end_round(role);
            }
        }
    }

    /// Puts agents back into the work queue if their resources were withheld for a quota and may be
    /// available now.
    fn recheck_quotas(&mut self, now: Now) {
        self.apply_quota_changes();
        for agent in self.quotas.take_agents_to_recheck() {
            self.work_queue.add(agent);
        }
        self.schedule(now);
    }

    /// Schedules the next allocation pass: immediately after an idle period, otherwise the
    /// `coalesce` interval after the previous pass.
    fn schedule(&mut self, now: Now) {
        if !self.has_work() {
            self.due = None;
            return;
        }
        let coalesce = u64::try_from(self.config.coalesce.as_nanos()).unwrap_or(u64::MAX);
        let earliest = self.last_pass.map_or(0, |last| last.saturating_add(coalesce));
        self.due.get_or_insert(now.mono_ns.max(earliest));
    }

    /// Recomputes whether the agent can be offered: it must be active and have enough free
    /// resources. Also updates the cluster-wide sum of free resources that quotas use. Call this
    /// after the agent's resources, its state or the minimum offer size changed.
    fn reindex(&mut self, number: AgentIndex) {
        let Some(agent) = self.agents.get_mut(number) else { return };
        if let Some(changed) = &mut self.changed_agents {
            changed.insert(agent.id.clone());
        }

        let free = if agent.active { agent.free().open.clone() } else { Amounts::default() };
        if free != agent.counted_free {
            let before = std::mem::replace(&mut agent.counted_free, free);
            self.quotas.change_free(&before, &agent.counted_free);
        }

        let remaining = agent.free();
        let is_candidate = agent.active
            && match self.custom_minimum_count {
                0 => meets_minimum(
                    &remaining.amounts,
                    &self.minimum,
                    !remaining.resources.is_empty(),
                ),
                _ => !remaining.resources.is_empty(),
            };
        self.work_queue.set_candidate(number, is_candidate);
        self.reserved_agents.update(number, is_candidate.then_some(remaining));
        if !is_candidate {
            self.quotas.forget_agent(number);
        }
        if !self.has_work() {
            self.due = None;
        }
    }

    fn deactivate(&mut self, number: AgentIndex) {
        if let Some(agent) = self.agents.get_mut(number) {
            agent.active = false;
        }
        self.reindex(number);
    }

    /// Copies the framework's offer preferences for `role` into the role tree. Removes the
    /// framework's node for that role if the framework is not subscribed to the role and holds no
    /// resources in it.
    fn sync_client(&mut self, framework: &FrameworkId, role: &str) {
        let state = self.frameworks.get(framework);
        let subscribed = state.is_some_and(|state| state.options.roles.contains(role));
        let is_active = state.is_some_and(|state| state.active);
        let wanting_offers = state.filter(|state| state.wants_offers_in(role));
        let preferences = wanting_offers
            .map(|state| Preferences::new(&state.options, role, &self.minimum, &self.tree.policy));

        let client = match self.tree.find(framework, role) {
            Some(client) => client,
            None if subscribed => self.tree.get_or_insert_client(framework, role),
            None => return,
        };

        if !subscribed || !is_active && self.demands.is_stated(client) {
            self.replace_demands(client, Vec::new(), false);
        }
        if !subscribed || !is_active {
            self.limited_clients.remove(&client);
        }
        if preferences.is_none() {
            self.stop_demands(client);
        }
        self.tree.set_preferences(client, preferences);

        if !subscribed && self.tree.client_of(client).is_some_and(|client| client.agent_count == 0)
        {
            self.offer_filters.forget_client(client);
            self.tree.prune(client);
        }
    }

    fn sync_clients(&mut self, framework: &FrameworkId) {
        let state = self.frameworks.get(framework);
        let roles = state.map(|state| state.options.roles.clone()).unwrap_or_default();
        for role in &roles {
            self.sync_client(framework, role);
        }
    }

    fn forget_filters<'a>(
        &mut self,
        framework: &FrameworkId,
        roles: impl IntoIterator<Item = &'a String>,
    ) {
        let clients = roles.into_iter().filter_map(|role| self.tree.find(framework, role));
        let clients = BTreeSet::from_iter(clients);
        self.offer_filters.forget_clients(&clients);
    }

    fn set_options(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        options: FrameworkOptions,
        active: bool,
    ) {
        let has_minimum = !options.min_allocatable.is_empty();
        let filter_usage = self.filter_budgets.usage_of(&options.principal);
        let entry = Framework { options, active, filter_usage };
        let before = self.frameworks.insert(framework.clone(), entry);

        let had_minimum =
            before.as_ref().is_some_and(|state| !state.options.min_allocatable.is_empty());
        self.count_custom_minimum(had_minimum, has_minimum);

        let mut dropped_roles = before.map(|before| before.options.roles).unwrap_or_default();
        self.sync_clients(framework);
        if let Some(state) = self.frameworks.get(framework) {
            dropped_roles.retain(|role| !state.options.roles.contains(role));
        }
        self.forget_filters(framework, &dropped_roles);
        for role in &dropped_roles {
            self.sync_client(framework, role);
        }
        self.schedule_framework(now, framework);
    }

    fn count_custom_minimum(&mut self, had_minimum: bool, has_minimum: bool) {
        let had_custom_minimums = self.custom_minimum_count > 0;
        self.custom_minimum_count =
            self.custom_minimum_count + u64::from(has_minimum) - u64::from(had_minimum);
        if had_custom_minimums != (self.custom_minimum_count > 0) {
            let numbers = Vec::from_iter(self.agents.iter().map(|(number, _)| number));
            for agent in numbers {
                self.reindex(agent);
            }
        }
    }

    /// Records `resources` as allocated to the framework in `role`, without checking that they are
    /// free. The caller must call `update_free` afterwards.
    fn hold(
        &mut self,
        framework: &FrameworkId,
        role: &str,
        number: AgentIndex,
        resources: &Resources,
    ) {
        if resources.is_empty() {
            return;
        }
        let client = self.tree.get_or_insert_client(framework, role);
        let Some(agent) = self.agents.get_mut(number) else { return };
        let added = agent.share_amounts(client, resources);
        let is_first = agent.claim(client, resources);
        self.tree.charge(client, &added, is_first);
        if let Some(client_info) = self.tree.client_of(client) {
            self.quotas.charge(client_info.quota_role, &open_amounts(resources));
        }
    }

    /// Recomputes the agent's free resources. `hold` records an allocation without doing that, so
    /// call this once after a series of `hold` calls.
    fn update_free(&mut self, number: AgentIndex) {
        if let Some(agent) = self.agents.get_mut(number) {
            agent.recompute();
        }
        self.reindex(number);
    }

    fn release(
        &mut self,
        framework: &FrameworkId,
        role: &str,
        number: AgentIndex,
        resources: &Resources,
        refused_until: Option<u64>,
    ) -> Option<()> {
        let client = self.tree.find(framework, role)?;
        let agent = self.agents.get_mut(number)?;
        let is_last = agent.release(client, resources)?;
        let removed = agent.share_amounts(client, resources);

        if let Some(until) = refused_until
            && let Some(state) = self.frameworks.get(framework)
            && state.active
            && state.options.roles.contains(role)
        {
            self.offer_filters.refuse(
                client,
                number,
                resources.clone(),
                until,
                &state.filter_usage,
            );
        }

        self.record_release(client, resources, &removed, is_last);
        self.reindex(number);
        Some(())
    }

    /// Updates shares and quota consumption after the client (a framework in a role) released
    /// `resources`. `share_amounts` is subtracted from its share. `is_last` is true if the client
    /// holds nothing more on that agent.
    fn record_release(
        &mut self,
        client: NodeId,
        resources: &Resources,
        share_amounts: &Amounts,
        is_last: bool,
    ) {
        self.tree.discharge(client, share_amounts, is_last);
        let Some(client_info) = self.tree.client_of(client) else { return };
        self.quotas.discharge(client_info.quota_role, &open_amounts(resources));
        if is_last && client_info.preferences.is_none() && client_info.agent_count == 0 {
            let framework = client_info.framework.clone();
            let role = client_info.role.clone();
            self.sync_client(&framework, &role);
        }
    }
}
