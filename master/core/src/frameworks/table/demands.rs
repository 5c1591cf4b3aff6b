//! The cost of a framework's demands in the budgets of its principal.

use mezzo_limits::fits_share;
use mezzo_master_allocator::Demand;
use mezzo_proto::memory_of;
use mezzo_proto::v1::scheduler::call;
use mezzo_types::{FrameworkId, top_level_role};

use super::{Framework, Frameworks};
use crate::refusal::{Refusal, too_large};

/// Memory of a demand's history in the allocator, which includes a list of declined agents.
const HISTORY_BYTES: usize = 8 << 10;

/// The memory and the allocator work of a framework's demands in one role.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct DemandCost {
    pub(super) bytes: usize,
    pub(super) work: usize,
}

impl DemandCost {
    pub(crate) fn new(call: &call::Demands, demands: &[Demand]) -> Self {
        let mut cost = DemandCost::default();
        for (message, demand) in call.demands.iter().zip(demands) {
            let constraints = demand.constraints.as_ref().map_or(0, |parsed| parsed.bytes());
            cost.bytes += HISTORY_BYTES + memory_of(message) + constraints;
            cost.work += demand.work();
        }
        cost
    }
}

impl Framework {
    /// Checks that the demands of a top-level role leave a part of the `free` allocator work to the
    /// other roles.
    fn check_work_share(&self, role: &str, extra: usize, free: usize) -> Result<(), Refusal> {
        if extra == 0 || self.roles.len() == 1 {
            return Ok(());
        }

        let role = top_level_role(role);
        let costs = self.demand_costs.iter().filter(|(other, _)| top_level_role(other) == role);
        let held = costs.map(|(_, cost)| cost.work).sum();
        if fits_share(held, extra, free) {
            return Ok(());
        }

        Err(too_large!(
            "the framework's demands in role '{role}' and its sub-roles would need {} checks per \
             agent, which exceeds the role's share; state fewer demands, or simpler constraints",
            held + extra
        ))
    }
}

impl Frameworks {
    /// Replaces the cost of the framework's demands in `role`.
    ///
    /// # Errors
    /// Fails without changes if the cost grows beyond a budget of the framework's principal, or the
    /// role's share.
    pub(crate) fn charge_demands(
        &mut self,
        id: &FrameworkId,
        role: &str,
        cost: DemandCost,
    ) -> Result<(), Refusal> {
        let Some(framework) = self.by_id.get_mut(id) else { return Ok(()) };
        let before = framework.demand_costs.get(role).copied().unwrap_or_default();
        let extra = cost.work.saturating_sub(before.work);
        self.budgets.check_work(&framework.principal, extra)?;
        framework.check_work_share(role, extra, self.budgets.free_work(&framework.principal))?;
        if cost.bytes > before.bytes {
            self.budgets.check(&framework.principal, cost.bytes - before.bytes)?;
        }
        framework.demand_costs.insert(role.to_owned(), cost);
        self.budgets.replace_demands(framework, before, cost);
        Ok(())
    }

    /// Releases the cost of the demands that have ended: all demands of a disconnected framework,
    /// and those in the roles that the framework has left.
    pub(super) fn release_ended_demands(&mut self, id: &FrameworkId) {
        let Some(framework) = self.by_id.get_mut(id) else { return };
        for (role, cost) in std::mem::take(&mut framework.demand_costs) {
            if framework.stream.is_some() && framework.roles.contains(&role) {
                framework.demand_costs.insert(role, cost);
            } else {
                self.budgets.replace_demands(framework, cost, DemandCost::default());
            }
        }
    }
}
