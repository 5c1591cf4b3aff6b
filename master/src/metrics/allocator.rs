//! Measures the timing of allocation runs. A wrapper does this, because the allocator does no I/O
//! and so reads no clock.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use mezzo_master_allocator::{
    AgentOptions, AgentRequest, Allocation, Allocator, ClusterUsage, Conflict, Demand, Explanation,
    FrameworkOptions, HierarchicalAllocator, Occupancy, OfferAnswer, Policy, Preemption, Quota,
    Rescission, Subject, Violation,
};
use mezzo_telemetry::{Counter, Metrics, Timer};
use mezzo_types::{
    AgentId, Conversion, ConversionError, FrameworkId, Now, OfferId, Quantities, Resources,
};

/// Allocator wrapper that measures how long each allocation run takes, and how long after its due
/// time the run starts.
pub(crate) struct TimedAllocator {
    inner: HierarchicalAllocator,
    runs: Counter,
    run_timer: Timer,
    latency: Timer,
}

impl TimedAllocator {
    pub(crate) fn new(inner: HierarchicalAllocator, metrics: &Metrics) -> Self {
        Self {
            inner,
            runs: metrics.counter("allocator/mesos/allocation_runs"),
            run_timer: metrics.timer("allocator/mesos/allocation_run_ms"),
            latency: metrics.timer("allocator/mesos/allocation_run_latency_ms"),
        }
    }
}

impl Allocator for TimedAllocator {
    fn allocate(&mut self, now: Now) -> Vec<Allocation> {
        if let Some(delay_ns) =
            self.inner.poll_timeout().and_then(|due| now.mono_ns.checked_sub(due))
        {
            self.latency.observe(Duration::from_nanos(delay_ns));
        }
        self.runs.inc();
        let _timing = self.run_timer.start();
        self.inner.allocate(now)
    }

    fn add_framework(&mut self, now: Now, framework: &FrameworkId, options: FrameworkOptions) {
        self.inner.add_framework(now, framework, options);
    }

    fn update_framework(&mut self, now: Now, framework: &FrameworkId, options: FrameworkOptions) {
        self.inner.update_framework(now, framework, options);
    }

    fn remove_framework(&mut self, framework: &FrameworkId) {
        self.inner.remove_framework(framework);
    }

    fn activate_framework(&mut self, now: Now, framework: &FrameworkId) {
        self.inner.activate_framework(now, framework);
    }

    fn deactivate_framework(&mut self, framework: &FrameworkId) {
        self.inner.deactivate_framework(framework);
    }

    fn suppress(&mut self, framework: &FrameworkId, roles: &[String]) {
        self.inner.suppress(framework, roles);
    }

    fn revive(&mut self, now: Now, framework: &FrameworkId, roles: &[String]) {
        self.inner.revive(now, framework, roles);
    }

    fn add_agent(
        &mut self,
        now: Now,
        agent: &AgentId,
        total: Resources,
        used: BTreeMap<(FrameworkId, String), Resources>,
        options: AgentOptions,
    ) {
        self.inner.add_agent(now, agent, total, used, options);
    }

    fn update_agent(&mut self, now: Now, agent: &AgentId, total: Resources) {
        self.inner.update_agent(now, agent, total);
    }

    fn set_revocable(&mut self, now: Now, agent: &AgentId, pool: Resources) {
        self.inner.set_revocable(now, agent, pool);
    }

    fn limit_offers(&mut self, now: Now, framework: &FrameworkId, role: &str, is_limited: bool) {
        self.inner.limit_offers(now, framework, role, is_limited);
    }

    fn set_demands(&mut self, now: Now, framework: &FrameworkId, role: &str, demands: Vec<Demand>) {
        self.inner.set_demands(now, framework, role, demands);
    }

    fn set_condition(&mut self, now: Now, agent: &AgentId, has_condition: bool) {
        self.inner.set_condition(now, agent, has_condition);
    }

    fn set_maintenance(&mut self, agent: &AgentId, window: Option<Range<i64>>) {
        self.inner.set_maintenance(agent, window);
    }

    fn offer_answered(&mut self, now: Now, framework: &FrameworkId, answer: &OfferAnswer<'_>) {
        self.inner.offer_answered(now, framework, answer);
    }

    fn rescind(&mut self, now: Now, occupancy: &dyn Occupancy) -> Option<Rescission> {
        self.inner.rescind(now, occupancy)
    }

    fn poll_rescission(&self, occupancy: &dyn Occupancy) -> Option<u64> {
        self.inner.poll_rescission(occupancy)
    }

    fn preempt(&mut self, now: Now, occupancy: &dyn Occupancy) -> Option<Preemption> {
        self.inner.preempt(now, occupancy)
    }

    fn poll_preemption(&self) -> Option<u64> {
        self.inner.poll_preemption()
    }

    fn remove_agent(&mut self, agent: &AgentId) {
        self.inner.remove_agent(agent);
    }

    fn activate_agent(&mut self, now: Now, agent: &AgentId) {
        self.inner.activate_agent(now, agent);
    }

    fn deactivate_agent(&mut self, agent: &AgentId) {
        self.inner.deactivate_agent(agent);
    }

    fn set_weight(&mut self, now: Now, role: &str, weight: f64) {
        self.inner.set_weight(now, role, weight);
    }

    fn set_policy(&mut self, now: Now, policy: Policy) {
        self.inner.set_policy(now, policy);
    }

    fn usage(&self) -> ClusterUsage {
        self.inner.usage()
    }

    fn set_quota(&mut self, now: Now, role: &str, quota: Quota) {
        self.inner.set_quota(now, role, quota);
    }

    fn quota_consumption(&self, role: &str) -> Quantities {
        self.inner.quota_consumption(role)
    }

    fn quota_headroom(&self) -> Quantities {
        self.inner.quota_headroom()
    }

    fn available(&self, agent: &AgentId) -> Option<Resources> {
        self.inner.available(agent)
    }

    fn await_agent(&mut self, agent: &AgentId, total: Resources) {
        self.inner.await_agent(agent, total);
    }

    fn charge_awaited(&mut self, agent: &AgentId, role: &str, resources: &Resources) {
        self.inner.charge_awaited(agent, role, resources);
    }

    fn recover_awaited(&mut self, agent: &AgentId, role: &str, resources: &Resources) {
        self.inner.recover_awaited(agent, role, resources);
    }

    fn charge(&mut self, framework: &FrameworkId, agent: &AgentId, resources: &Resources) {
        self.inner.charge(framework, agent, resources);
    }

    fn recover(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        agent: &AgentId,
        resources: &Resources,
        refuse_for: Option<Duration>,
    ) {
        self.inner.recover(now, framework, agent, resources, refuse_for);
    }

    fn convert_allocated(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        agent: &AgentId,
        steps: &[Conversion],
    ) -> Result<(), ConversionError> {
        self.inner.convert_allocated(now, framework, agent, steps)
    }

    fn convert_available(
        &mut self,
        now: Now,
        agent: &AgentId,
        steps: &[Conversion],
    ) -> Result<(), ConversionError> {
        self.inner.convert_available(now, agent, steps)
    }

    fn offer_ended(&mut self, now: Now, agent: &AgentId, resources: &Resources) {
        self.inner.offer_ended(now, agent, resources);
    }

    fn allocate_agents(&mut self, now: Now, agents: &[&AgentId]) -> Vec<Allocation> {
        self.inner.allocate_agents(now, agents)
    }

    fn can_allocate(
        &self,
        framework: &FrameworkId,
        role: &str,
        requests: &[AgentRequest<'_>],
    ) -> Result<Vec<OfferId>, Vec<(AgentId, Conflict)>> {
        self.inner.can_allocate(framework, role, requests)
    }

    fn usable(
        &self,
        framework: &FrameworkId,
        agent: &AgentId,
        resources: &Resources,
    ) -> Option<Resources> {
        self.inner.usable(framework, agent, resources)
    }

    fn is_active(&self, agent: &AgentId) -> bool {
        self.inner.is_active(agent)
    }

    fn take_changed_agents(&mut self, keep_tracking: bool) -> BTreeSet<AgentId> {
        self.inner.take_changed_agents(keep_tracking)
    }

    fn poll_timeout(&self) -> Option<u64> {
        self.inner.poll_timeout()
    }

    fn explain(&self, subject: &Subject) -> Option<Explanation> {
        self.inner.explain(subject)
    }

    fn add_offer_holders(
        &self,
        now: Now,
        explanation: &mut Explanation,
        occupancy: &dyn Occupancy,
    ) {
        self.inner.add_offer_holders(now, explanation, occupancy);
    }

    fn check_invariants(&self) -> Result<(), Violation> {
        self.inner.check_invariants()
    }
}
