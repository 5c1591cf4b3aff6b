//! Resource conversions, which result from offer operations.
//!
//! Conversions preserve quantities, so shares do not change.

use mezzo_types::{AgentId, Conversion, ConversionError, FrameworkId, Now, Resources};

use super::HierarchicalAllocator;
use super::agents::AgentIndex;
use super::quotas::open_amounts;

impl HierarchicalAllocator {
    pub(super) fn convert_held(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        agent: &AgentId,
        steps: &[Conversion],
    ) -> Result<(), ConversionError> {
        let Some(number) = self.agent_numbers.get(agent).copied() else { return Ok(()) };
        let role = steps.iter().find_map(|step| {
            let resources = step.consumed.iter().chain(step.converted.iter());
            resources.filter_map(|resource| resource.allocation_role.clone()).next()
        });
        let Some(role) = role else { return Ok(()) };

        let unallocated = Vec::from_iter(steps.iter().map(Conversion::unallocated));
        let client = self.tree.find(framework, &role);
        match (client, self.agents.get_mut(number)) {
            (Some(client), Some(agent_state)) => agent_state.convert_held(client, &unallocated)?,
            _ => {
                Resources::new().convert(&unallocated)?;
            }
        }

        let quota_role = self.tree.quota_role(&role);
        for step in &unallocated {
            self.quotas.discharge(quota_role, &open_amounts(&step.consumed));
            self.quotas.charge(quota_role, &open_amounts(&step.converted));
        }
        self.recount_reserved(&unallocated);
        self.requeue_agent(now, number);
        Ok(())
    }

    pub(super) fn convert_free(
        &mut self,
        now: Now,
        agent: &AgentId,
        steps: &[Conversion],
    ) -> Result<(), ConversionError> {
        let Some(number) = self.agent_numbers.get(agent).copied() else { return Ok(()) };
        let unallocated = Vec::from_iter(steps.iter().map(Conversion::unallocated));
        if let Some(agent_state) = self.agents.get_mut(number) {
            agent_state.convert_free(&unallocated)?;
        }
        self.recount_reserved(&unallocated);
        self.requeue_agent(now, number);
        Ok(())
    }

    pub(super) fn unmark_shared_offered(
        &mut self,
        now: Now,
        agent: &AgentId,
        resources: &Resources,
    ) {
        let Some(number) = self.agent_numbers.get(agent).copied() else { return };
        let shared = resources.shared().unallocated();
        if shared.is_empty() {
            return;
        }

        let Some(agent_state) = self.agents.get_mut(number) else { return };
        if agent_state.unmark_shared_offered(&shared) {
            self.requeue_agent(now, number);
        }
    }

    /// Updates quota consumption for the reservations that `steps` add or remove.
    fn recount_reserved(&mut self, steps: &[Conversion]) {
        for step in steps {
            self.quotas.unreserve(&step.consumed, &self.tree);
            self.quotas.reserve(&step.converted, &self.tree);
        }
    }

    fn requeue_agent(&mut self, now: Now, number: AgentIndex) {
        self.reindex(number);
        self.enqueue_agent(now, number);
        self.recheck_quotas(now);
    }
}
