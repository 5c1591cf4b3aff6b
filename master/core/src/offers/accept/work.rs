//! Limits the work that the operations of one ACCEPT can cause.
//!
//! The master and the allocator scan all resources of an agent several times per operation. With thousands of
//! reservations, one call could otherwise block the master.

use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::call;
use mezzo_types::OfferId;

use super::transaction::count_tasks;
use crate::master::Master;
use crate::size::{resource_bytes, resource_lists};

/// Maximum estimated work per ACCEPT, counted in resources scanned. This much takes about a tenth of a second.
const WORK_MAX: usize = 1_500_000;

/// Estimated number of times that one operation scans the agent's resources. Each resource named in the operation adds
/// one more scan.
const PASSES: usize = 64;

/// This many bytes of reservation labels take as long to scan as one additional resource.
const LABEL_BYTES: usize = 2048;

/// Estimated work of checking which volumes one task uses, counted in resources scanned.
const TASK_WORK: usize = 4;

impl Master {
    /// Checks that the operations stay within the work limit. A single operation is always allowed.
    pub(crate) fn check_work(&self, accept: &call::Accept) -> Result<(), String> {
        let changes = accept.operations.iter().filter(|of| resource_lists(of).next().is_some());
        let operations = changes.clone().count();
        if operations <= 1 {
            return Ok(());
        }
        let offer = accept.offer_ids.first().and_then(|id| self.offers.get(&OfferId::from(id)));
        let agent = offer.and_then(|offer| self.agents.get(&offer.agent));
        let Some(agent) = agent else { return Ok(()) };
        let mut resources = weight(&agent.total().to_proto());
        // Each DESTROY scans the agent's tasks, including the tasks that this call launches.
        let tasks = agent.tasks().len() + count_tasks(&accept.operations);
        let destroys = changes.clone().filter(|of| of.destroy.is_some()).count();
        let mut work = destroys * tasks * TASK_WORK;
        for operation in changes {
            let named: usize = resource_lists(operation).map(<[_]>::len).sum();
            work += (PASSES + named) * resources;
            // Later operations also scan the reservations and volumes that this operation adds.
            resources += operation.reserve.as_ref().map_or(0, |reserve| weight(&reserve.resources));
            resources += operation.create.as_ref().map_or(0, |create| weight(&create.volumes));
        }
        if work <= WORK_MAX {
            return Ok(());
        }
        Err(format!(
            "accept.operations has {operations} operations on an agent with up to {resources} resources and \
             {tasks} tasks, which is too much for one call: use several calls, or reduce the number of \
             separate reservations and volumes on the agent"
        ))
    }
}

/// Estimates the cost of scanning `resources`. Each resource counts as 1, plus 1 for every `LABEL_BYTES` of its size,
/// which consists mostly of reservation labels.
fn weight(resources: &[v1::Resource]) -> usize {
    resources.iter().map(|resource| 1 + resource_bytes(resource) / LABEL_BYTES).sum()
}
