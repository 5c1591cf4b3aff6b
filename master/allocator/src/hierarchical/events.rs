//! The `Allocator` implementation: each event updates the state and the work queue.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{
    AgentId, Conversion, ConversionError, FrameworkId, Now, OfferId, Quantities, Resources,
    is_same_or_subrole,
};

use super::HierarchicalAllocator;
use super::amounts::{Amounts, Weight};
use super::quotas::{open_amounts, reserved_below};
use crate::{
    AgentOptions, AgentRequest, Allocation, Allocator, ClusterUsage, Conflict, Demand, Explanation,
    FILTER_DURATION_MAX, FrameworkOptions, Occupancy, OfferAnswer, Policy, Preemption, Quota,
    Rescission, Subject, Violation,
};

impl Allocator for HierarchicalAllocator {
    fn add_framework(&mut self, now: Now, framework: &FrameworkId, options: FrameworkOptions) {
        self.set_options(now, framework, options, true);
    }

    fn update_framework(&mut self, now: Now, framework: &FrameworkId, options: FrameworkOptions) {
        let Some(state) = self.frameworks.get(framework) else { return };
        let active = state.active;
        self.set_options(now, framework, options, active);
    }

    fn remove_framework(&mut self, framework: &FrameworkId) {
        let Some(state) = self.frameworks.remove(framework) else { return };
        self.count_custom_minimum(!state.options.min_allocatable.is_empty(), false);
        self.forget_filters(framework, &state.options.roles);
        for role in &state.options.roles {
            self.sync_client(framework, role);
        }
        self.recheck_quotas(Now::default());
    }

    fn activate_framework(&mut self, now: Now, framework: &FrameworkId) {
        let Some(state) = self.frameworks.get_mut(framework) else { return };
        if !std::mem::replace(&mut state.active, true) {
            self.sync_clients(framework);
            self.schedule_framework(now, framework);
        }
    }

    fn deactivate_framework(&mut self, framework: &FrameworkId) {
        let Some(state) = self.frameworks.get_mut(framework) else { return };
        state.active = false;
        state.options.constraints.clear();
        let roles = state.options.roles.clone();
        self.forget_filters(framework, &roles);
        self.sync_clients(framework);
        self.recheck_quotas(Now::default());
    }

    fn suppress(&mut self, framework: &FrameworkId, roles: &[String]) {
        let Some(state) = self.frameworks.get_mut(framework) else { return };
        let roles = state.select_roles(roles);
        state.options.suppressed.extend(roles);
        self.sync_clients(framework);
        self.recheck_quotas(Now::default());
    }

    fn revive(&mut self, now: Now, framework: &FrameworkId, roles: &[String]) {
        let Some(state) = self.frameworks.get_mut(framework) else { return };
        let roles = state.select_roles(roles);
        state.options.suppressed.retain(|role| !roles.contains(role));
        self.sync_clients(framework);

        let clients =
            Vec::from_iter(roles.iter().filter_map(|role| self.tree.find(framework, role)));
        for client in &clients {
            self.rescan_declined(*client);
        }
        self.forget_filters(framework, &roles);

        let (limited, unlimited): (Vec<_>, _) =
            clients.into_iter().partition(|client| self.is_limited(*client));
        for client in limited {
            self.start_demands(now, client);
            self.renew_limited_offers(client);
        }
        self.schedule_clients(now, unlimited);
    }

    fn limit_offers(&mut self, now: Now, framework: &FrameworkId, role: &str, is_limited: bool) {
        self.set_limited(now, framework, role, is_limited);
    }

    fn set_demands(&mut self, now: Now, framework: &FrameworkId, role: &str, demands: Vec<Demand>) {
        self.state_demands(now, framework, role, demands);
    }

    fn add_agent(
        &mut self,
        now: Now,
        agent: &AgentId,
        total: Resources,
        used: BTreeMap<(FrameworkId, String), Resources>,
        options: AgentOptions,
    ) {
        self.remove_agent(agent);
        let number = self.agents.insert(agent.clone(), total.unallocated(), options);
        self.agent_numbers.insert(agent.clone(), number);
        if let Some(agent_state) = self.agents.get(number) {
            self.tree.cluster.grow(&agent_state.free().amounts);
            self.quotas.reserve(agent_state.total(), &self.tree);
        }
        self.reindex(number);

        for ((framework, role), resources) in used {
            if is_on(Bug::AllocatorForgetsUse) {
                continue;
            }
            self.hold(&framework, &role, number, &resources.unallocated());
        }

        self.update_free(number);
        self.enqueue_agent(now, number);
        self.recheck_quotas(now);
    }

    fn update_agent(&mut self, now: Now, agent: &AgentId, total: Resources) {
        let Some(number) = self.agent_numbers.get(agent).copied() else { return };
        let total = self.agents.intern_total(total.unallocated());
        let Some(agent_state) = self.agents.get_mut(number) else { return };
        let before = agent_state.total().clone();
        agent_state.set_total(total.clone());

        self.tree.cluster.shrink(&Amounts::from(&before));
        self.tree.cluster.grow(&total.amounts);
        self.quotas.unreserve(&before, &self.tree);
        self.quotas.reserve(&total.resources, &self.tree);

        self.reindex(number);
        self.enqueue_agent(now, number);
        self.recheck_quotas(now);
    }

    fn set_revocable(&mut self, now: Now, agent: &AgentId, pool: Resources) {
        let Some(number) = self.agent_numbers.get(agent).copied() else { return };
        if let Some(agent_state) = self.agents.get_mut(number) {
            agent_state.set_pool(pool);
        }
        self.reindex(number);
        self.enqueue_agent(now, number);
    }

    fn set_maintenance(&mut self, agent: &AgentId, window: Option<Range<i64>>) {
        let Some(number) = self.agent_numbers.get(agent).copied() else { return };
        if let Some(agent_state) = self.agents.get_mut(number) {
            agent_state.maintenance = window;
        }
    }

    fn set_condition(&mut self, now: Now, agent: &AgentId, has_condition: bool) {
        let Some(number) = self.agent_numbers.get(agent).copied() else { return };
        let Some(state) = self.agents.get_mut(number) else { return };
        if std::mem::replace(&mut state.has_condition, has_condition) == has_condition {
            return;
        }

        let needs_pass = if has_condition {
            self.end_holds_for_condition(number)
        } else {
            self.frameworks.values().any(|state| state.options.capabilities.agent_conditions)
        };
        if needs_pass {
            self.enqueue_agent(now, number);
        }
    }

    fn remove_agent(&mut self, agent: &AgentId) {
        self.quotas.end_await(agent, &self.tree);
        if let Some(number) = self.agent_numbers.swap_remove(agent) {
            self.deactivate(number);
            self.offer_filters.forget_agent(number);
            self.quotas.forget_agent(number);
            self.hold_back.forget_agent(number);
            self.scans.offer_ended(number);
            if self.agent_numbers.len() == self.config.small_cluster_agents {
                // The limits end, so offer the agents that they have left out.
                for client in &self.limited_clients {
                    self.work_queue.start_round(*client);
                }
            }

            if let Some(removed) = self.agents.remove(number) {
                self.tree.cluster.shrink(&Amounts::from(removed.total()));
                self.quotas.unreserve(removed.total(), &self.tree);
                for (client, resources) in removed.held() {
                    self.record_release(*client, resources, &Amounts::from(resources), true);
                }
            }
        }

        // The removed agent's resources no longer count against any quota, so other agents may now
        // be offered. This method is not given the current time, so pass time zero. That schedules
        // the next allocation pass as early as possible.
        self.recheck_quotas(Now::default());
    }

    fn activate_agent(&mut self, now: Now, agent: &AgentId) {
        let Some(number) = self.agent_numbers.get(agent).copied() else { return };
        if let Some(state) = self.agents.get_mut(number) {
            state.active = true;
        }
        self.reindex(number);
        self.enqueue_agent(now, number);
        self.recheck_quotas(now);
    }

    fn deactivate_agent(&mut self, agent: &AgentId) {
        if let Some(number) = self.agent_numbers.get(agent).copied() {
            self.deactivate(number);
        }
    }

    fn set_weight(&mut self, _now: Now, role: &str, weight: f64) {
        // A weight changes only the order in which frameworks get offers, so no allocation pass is
        // needed.
        if let Some(weight) = Weight::from_f64(weight) {
            self.tree.set_weight(role, weight);
        }
    }

    fn set_policy(&mut self, now: Now, policy: Policy) {
        self.begin_policy(now, policy);
    }

    fn usage(&self) -> ClusterUsage {
        self.cluster_usage()
    }

    fn set_quota(&mut self, now: Now, role: &str, quota: Quota) {
        let node = self.tree.find_role(role).filter(|node| self.quotas.get(*node).is_some());
        if quota != Quota::default() {
            let consumed = node.and_then(|node| self.quotas.consumed(node)).cloned();
            let consumed = consumed.unwrap_or_else(|| {
                let mut consumed = self.consumed(role);
                consumed.add(&self.quotas.awaited(role));
                consumed
            });
            self.quotas.set(role, quota, consumed, &mut self.tree);
        } else if let Some(node) = node {
            let unused = self.quotas.remove(node);
            self.apply_quota_changes();
            for node in unused {
                self.tree.unpin(node);
            }
        }

        self.work_queue.add_all();
        self.schedule(now);
    }

    fn quota_consumption(&self, role: &str) -> Quantities {
        let consumed = self.tree.find_role(role).and_then(|node| self.quotas.consumed(node));
        consumed.map(Quantities::from).unwrap_or_default()
    }

    fn quota_headroom(&self) -> Quantities {
        Quantities::from(self.quotas.free())
    }

    fn available(&self, agent: &AgentId) -> Option<Resources> {
        let agent_state = self.agents.get(*self.agent_numbers.get(agent)?)?;
        Some(agent_state.free().resources.clone())
    }

    fn await_agent(&mut self, agent: &AgentId, total: Resources) {
        if self.agent_numbers.contains_key(agent) {
            return;
        }
        self.quotas.await_agent(agent.clone(), total.unallocated(), &self.tree);
    }

    fn charge_awaited(&mut self, agent: &AgentId, role: &str, resources: &Resources) {
        self.quotas.charge_awaited(agent, role, resources, &self.tree);
    }

    fn recover_awaited(&mut self, agent: &AgentId, role: &str, resources: &Resources) {
        self.quotas.discharge_awaited(agent, role, resources, &self.tree);
    }

    fn charge(&mut self, framework: &FrameworkId, agent: &AgentId, resources: &Resources) {
        let Some(number) = self.agent_numbers.get(agent).copied() else { return };
        for (role, part) in self.offer_cache.by_role(resources) {
            self.hold(framework, &role, number, &part);
        }
        self.update_free(number);
    }

    fn recover(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        agent: &AgentId,
        resources: &Resources,
        refuse_for: Option<Duration>,
    ) {
        let Some(number) = self.agent_numbers.get(agent).copied() else { return };
        let mut until = refuse_for.map(|requested| {
            let longest = self.frameworks.get(framework).map_or(FILTER_DURATION_MAX, |state| {
                self.filter_budgets.longest_filter(&state.filter_usage)
            });
            now.plus(requested.max(self.config.min_filter_duration).min(longest))
        });
        if is_on(Bug::AllocatorKeepsFilters) {
            until = until.map(|_| u64::MAX);
        }

        for (role, part) in self.offer_cache.by_role(resources) {
            if self.release(framework, &role, number, &part, until).is_none() {
                self.fault.get_or_insert_with(|| Violation {
                    name: "recovered-was-allocated",
                    detail: format!(
                        "cannot release {part} on agent {agent}: framework {framework} does not \
                         hold these resources in role {role}"
                    ),
                });
            }
        }

        self.enqueue_agent(now, number);
        self.recheck_quotas(now);
    }

    fn convert_allocated(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        agent: &AgentId,
        steps: &[Conversion],
    ) -> Result<(), ConversionError> {
        self.convert_held(now, framework, agent, steps)
    }

    fn convert_available(
        &mut self,
        now: Now,
        agent: &AgentId,
        steps: &[Conversion],
    ) -> Result<(), ConversionError> {
        self.convert_free(now, agent, steps)
    }

    fn offer_ended(&mut self, now: Now, agent: &AgentId, resources: &Resources) {
        if let Some(changed) = &mut self.changed_agents {
            changed.insert(agent.clone());
        }
        self.unmark_shared_offered(now, agent, resources);

        if let Some(number) = self.agent_numbers.get(agent) {
            self.scans.offer_ended(*number);
            self.schedule(now);
        }
    }

    fn offer_answered(&mut self, now: Now, framework: &FrameworkId, answer: &OfferAnswer<'_>) {
        self.record_answer(now, framework, answer);
    }

    fn allocate(&mut self, now: Now) -> Vec<Allocation> {
        self.expire_policy(now);
        self.pass(now)
    }

    fn rescind(&mut self, now: Now, occupancy: &dyn Occupancy) -> Option<Rescission> {
        self.next_rescission(now, occupancy)
    }

    fn poll_rescission(&self, occupancy: &dyn Occupancy) -> Option<u64> {
        self.next_rescission_due(occupancy)
    }

    fn preempt(&mut self, now: Now, occupancy: &dyn Occupancy) -> Option<Preemption> {
        self.next_preemption(now, occupancy)
    }

    fn poll_preemption(&self) -> Option<u64> {
        self.next_preemption_due()
    }

    fn allocate_agents(&mut self, now: Now, agents: &[&AgentId]) -> Vec<Allocation> {
        self.partial_pass(now, agents)
    }

    fn can_allocate(
        &self,
        framework: &FrameworkId,
        role: &str,
        requests: &[AgentRequest<'_>],
    ) -> Result<Vec<OfferId>, Vec<(AgentId, Conflict)>> {
        self.try_requests(framework, role, requests)
    }

    fn usable(
        &self,
        framework: &FrameworkId,
        agent: &AgentId,
        resources: &Resources,
    ) -> Option<Resources> {
        self.usable_part(framework, agent, resources)
    }

    fn is_active(&self, agent: &AgentId) -> bool {
        let agent = self.agent_numbers.get(agent).and_then(|number| self.agents.get(*number));
        agent.is_some_and(|agent| agent.active)
    }

    fn take_changed_agents(&mut self, keep_tracking: bool) -> BTreeSet<AgentId> {
        std::mem::replace(&mut self.changed_agents, keep_tracking.then(BTreeSet::new))
            .unwrap_or_default()
    }

    fn poll_timeout(&self) -> Option<u64> {
        let deadlines = [
            self.due,
            self.offer_filters.next_expiry(),
            self.hold_back.next_expiry(),
            self.policy_period.map(|period| period.until_ns),
        ];
        deadlines.into_iter().flatten().min()
    }

    fn explain(&self, subject: &Subject) -> Option<Explanation> {
        self.explanation(subject)
    }

    fn add_offer_holders(
        &self,
        now: Now,
        explanation: &mut Explanation,
        occupancy: &dyn Occupancy,
    ) {
        self.find_offer_holders(now, explanation, occupancy);
    }

    fn check_invariants(&self) -> Result<(), Violation> {
        self.check()
    }
}

impl HierarchicalAllocator {
    /// Computes from scratch the consumption of a role on the registered agents.
    pub(super) fn consumed(&self, role: &str) -> Amounts {
        let mut consumed = Amounts::default();
        for (_, agent) in self.agents.iter() {
            consumed.add(&reserved_below(role, agent.total()));
            for (client, held) in agent.held() {
                if self
                    .tree
                    .client_of(*client)
                    .is_some_and(|client_info| is_same_or_subrole(&client_info.role, role))
                {
                    consumed.add(&open_amounts(held));
                }
            }
        }
        consumed
    }
}
