//! Limits the work that the operations of one ACCEPT can cause.
//!
//! The master and the allocator scan all resources of an agent several times per operation. With thousands of
//! reservations, one call could otherwise block the master.

use mezzo_proto::v1::offer::Operation;
use mezzo_proto::v1::scheduler::call;
use mezzo_types::{OfferId, Resource};

use crate::master::Master;

/// Maximum number of resource visits per ACCEPT; about a tenth of a second.
const WORK_MAX: usize = 1_500_000;

/// Number of scans of the agent's resources per operation. Each resource in the operation adds one scan.
const PASSES: usize = 64;

/// Size of labels, in bytes, that costs as much as one resource without labels.
const LABEL_BYTES: usize = 2048;

impl Master {
    /// Checks that the operations stay within the work limit. A single operation is always allowed.
    pub(crate) fn check_work(&self, accept: &call::Accept) -> Result<(), String> {
        let named = accept.operations.iter().filter_map(named_resources);
        let (operations, passes) =
            named.fold((0, 0), |(count, passes), named| (count + 1, passes + PASSES + named));
        let offer = accept.offer_ids.first().and_then(|id| self.offers.get(&OfferId::from(id)));
        let agent = offer.and_then(|offer| self.agents.get(&offer.agent));
        let resources = agent.map_or(0, |agent| agent.total.iter().map(weight).sum());
        if operations <= 1 || passes * resources <= WORK_MAX {
            return Ok(());
        }
        Err(format!(
            "accept.operations has {operations} operations on an agent with {resources} resources, which is too much for one \
             call: use several calls, or fewer reservations with different labels"
        ))
    }
}

/// Returns the relative cost of a resource, which grows with its reservation labels.
fn weight(resource: &Resource) -> usize {
    let labels = resource.reservations.iter().flat_map(|reservation| reservation.labels.iter());
    let bytes: usize = labels.map(|(key, value)| key.len() + value.unwrap_or_default().len()).sum();
    1 + bytes / LABEL_BYTES
}

/// Returns how many resources an operation on resources names.
fn named_resources(operation: &Operation) -> Option<usize> {
    let reserve = operation.reserve.as_ref().map(|reserve| reserve.resources.len());
    let unreserve = operation.unreserve.as_ref().map(|unreserve| unreserve.resources.len());
    let create = operation.create.as_ref().map(|create| create.volumes.len());
    let destroy = operation.destroy.as_ref().map(|destroy| destroy.volumes.len());
    let resized = operation.grow_volume.is_some() || operation.shrink_volume.is_some();
    reserve.or(unreserve).or(create).or(destroy).or(resized.then_some(1))
}
