//! The DEMAND call. The allocator keeps the demands, and the master charges them to the principal's
//! budgets.

use mezzo_proto::v1::scheduler::call;
use mezzo_types::{FrameworkId, Now};

use super::table::DemandCost;
use crate::master::Master;
use crate::refusal::Refusal;
use crate::validation;

impl Master {
    /// Replaces the framework's demands in one role. A refused call leaves the earlier demands in
    /// place. They may lack a waiting task, so they no longer limit the offers.
    pub(super) fn state_demands(
        &mut self,
        now: Now,
        id: &FrameworkId,
        call: &call::Demands,
    ) -> Result<(), Refusal> {
        let outcome = self.replace_demands(now, id, call);
        self.allocator.limit_offers(now, id, &call.role, outcome.is_ok() && call.limit_offers());
        outcome
    }

    fn replace_demands(
        &mut self,
        now: Now,
        id: &FrameworkId,
        call: &call::Demands,
    ) -> Result<(), Refusal> {
        let demands = validation::demands(call)?;
        if !self.is_subscribed_to(id, std::slice::from_ref(&call.role)) {
            return Ok(());
        }
        let cost = DemandCost::new(call, &demands);
        self.frameworks.charge_demands(id, &call.role, cost)?;
        self.allocator.set_demands(now, id, &call.role, demands);
        Ok(())
    }
}
