//! The pools of revocable resources that agents lend. The registry does not store them.

use mezzo_proto::internal::v1::RevocableTotal;
use mezzo_types::{OfferId, Resource, ResourceName, Resources, Scalar, Value};

use super::Agent;
use crate::frameworks::Frameworks;
use crate::offers::Offers;

impl Agent {
    /// Replaces the agent's pool. An agent cannot lend more than it has.
    pub(super) fn set_pool(&mut self, reported: RevocableTotal) {
        let revocable = |name: ResourceName, thousandths: u64| {
            let total = self.total.scalar(&name).unwrap_or_default().thousandths();
            let amount =
                Scalar::from_thousandths(total.min(thousandths.try_into().unwrap_or(i64::MAX)));
            Resource { revocable: true, ..Resource::new(name, Value::Scalar(amount)) }
        };
        self.pool = Resources::from_iter([
            revocable(ResourceName::CPUS, reported.cpus_thousandths),
            revocable(ResourceName::MEM, reported.mem_mb.saturating_mul(1000)),
        ]);
    }

    /// Returns the offers whose revocable resources no longer fit into the pool.
    pub(super) fn offers_beyond_pool(
        &self,
        offers: &Offers,
        frameworks: &Frameworks,
    ) -> Vec<OfferId> {
        let borrowing =
            self.offers.iter().filter_map(|id| Some((id, offers.get(id)?.resources.revocable())));
        let borrowing = Vec::from_iter(borrowing.filter(|(_, borrowed)| !borrowed.is_empty()));
        if borrowing.is_empty() {
            return Vec::new();
        }

        let tasks =
            self.tasks().iter().filter_map(|(framework, id)| frameworks.task(framework, id));
        let tasks = tasks.filter(|task| task.holds_resources).map(|task| &task.resources);
        let executors = self.executors.values().map(|executor| &executor.resources);
        let mut left = self.pool.quantities();
        for used in tasks.chain(executors).chain(self.ending_resources()) {
            left.subtract_all(&used.revocable().quantities());
        }

        let mut beyond = Vec::new();
        for (id, borrowed) in borrowing {
            match borrowed.quantities() {
                borrowed if left.contains(&borrowed) => left.subtract_all(&borrowed),
                _ => beyond.push(id.clone()),
            }
        }
        beyond
    }
}
