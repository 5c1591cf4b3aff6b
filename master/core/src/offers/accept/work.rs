//! Limits the work that the operations and tasks of one ACCEPT can cause.
//!
//! The master and the allocator scan an agent's resources several times per operation and task.
//! With thousands of reservations, one call could otherwise block the master.

use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::call;
use mezzo_types::OfferId;

use crate::agents::{Agent, Agents};
use crate::master::Master;
use crate::offers::Offer;
use crate::refusal::{Refusal, too_large};
use crate::size::{resource_bytes, resource_lists, tasks_of};

/// Maximum estimated work per ACCEPT, counted in resources scanned. This much takes about a tenth
/// of a second. It allows about 200 RESERVE or CREATE operations, 150 DESTROY operations, or 3000
/// tasks on an agent with 100 volumes. A larger call gets 413, and must be split.
const WORK_MAX: usize = 1_500_000;

/// Estimated number of times that one operation scans the agent's resources. Each resource named in
/// the operation adds one more scan.
const PASSES: usize = 64;

/// This many bytes of reservation labels take as long to scan as one additional resource.
const LABEL_BYTES: usize = 2048;

/// Minimum work of checking which volumes one task uses, counted in resources scanned.
const TASK_WORK: usize = 4;

/// In the work estimate for a launch, a resource counts as 1, plus 1 for every `LAUNCH_BYTES` of
/// its size. The value is lower than [`LABEL_BYTES`], because this estimate is not multiplied by
/// [`PASSES`].
const LAUNCH_BYTES: usize = 64;

/// Number of launches that stay within [`WORK_MAX`] on any agent, and therefore need no estimate.
const FEW_LAUNCHES: usize = 32;

impl Master {
    /// Checks that the launches and the other operations each stay within the work limit.
    pub(crate) fn check_work(&self, accept: &call::Accept) -> Result<(), Refusal> {
        self.check_launch_work(accept)?;
        self.check_operation_work(accept)
    }

    fn first_offer(&self, accept: &call::Accept) -> Option<(&Offer, &Agent)> {
        let offer = self.offers.get(&OfferId::from(accept.offer_ids.first()?))?;
        Some((offer, self.agents.get(&offer.agent)?))
    }

    /// Checks the work of the launches. Each launch copies and sorts the offered resources, even if
    /// it fails.
    fn check_launch_work(&self, accept: &call::Accept) -> Result<(), Refusal> {
        let operations = &accept.operations;
        let groups = operations.iter().filter(|operation| operation.launch_group.is_some()).count();
        let launches = count_tasks(operations) + groups;
        if launches <= FEW_LAUNCHES {
            return Ok(());
        }
        let Some((offer, agent)) = self.first_offer(accept) else { return Ok(()) };

        // The reservations of other roles count only if a task uses a shared volume. The allocator
        // then recomputes all free resources of the agent.
        let mut requested = operations.iter().flat_map(tasks_of).flat_map(|task| &task.resources);
        let scanned = if requested.any(|resource| resource.shared.is_some()) {
            agent.total().to_proto()
        } else {
            agent.total().eligible_for(&offer.role).to_proto()
        };

        let reserved = operations
            .iter()
            .flat_map(|operation| &operation.reserve)
            .flat_map(|reserve| &reserve.resources);
        let created = operations
            .iter()
            .flat_map(|operation| &operation.create)
            .flat_map(|create| &create.volumes);
        let resources = scanned.iter().chain(reserved).chain(created);

        let work_per_launch: usize = resources.map(launch_weight).sum();
        if launches * work_per_launch <= WORK_MAX {
            return Ok(());
        }

        Err(too_large!(
            "accept.operations has {launches} tasks and task groups, but the limit per call is {} \
             because the agent has many reservations and volumes; use several calls",
            FEW_LAUNCHES.max(WORK_MAX / work_per_launch)
        ))
    }

    /// Checks the work of operations such as RESERVE. A single operation is always allowed.
    fn check_operation_work(&self, accept: &call::Accept) -> Result<(), Refusal> {
        let changes =
            accept.operations.iter().filter(|operation| resource_lists(operation).next().is_some());
        let operations = changes.clone().count();
        if operations <= 1 {
            return Ok(());
        }
        let Some((_, agent)) = self.first_offer(accept) else { return Ok(()) };

        let mut resources = weight(&agent.total().to_proto());
        // Each DESTROY scans the agent's tasks, including the tasks that this call launches.
        let tasks = agent.tasks().len() + count_tasks(&accept.operations);
        let destroys = changes.clone().filter(|operation| operation.destroy.is_some()).count();
        let mut work = if destroys == 0 { 0 } else { destroys * self.destroy_work(agent, accept) };
        for operation in changes {
            let resource_count: usize = resource_lists(operation).map(<[_]>::len).sum();
            work += (PASSES + resource_count) * resources;
            // Later operations also scan the reservations and volumes that this operation adds.
            resources += operation.reserve.as_ref().map_or(0, |reserve| weight(&reserve.resources));
            resources += operation.create.as_ref().map_or(0, |create| weight(&create.volumes));
        }

        if work <= WORK_MAX {
            return Ok(());
        }
        Err(too_large!(
            "accept.operations has {operations} operations on an agent with up to {resources} resources and \
             {tasks} tasks, which is too much for one call: use several calls, or reduce the number of \
             separate reservations and volumes on the agent"
        ))
    }

    /// Estimates the work of scanning the resources of the agent's tasks and of the tasks that the
    /// call launches.
    fn destroy_work(&self, agent: &Agent, accept: &call::Accept) -> usize {
        let existing = agent.tasks().iter().filter_map(|(f, task)| self.frameworks.task(f, task));
        let existing = existing.map(|task| task.resources.iter().count());
        let launched = accept.operations.iter().flat_map(tasks_of).map(|task| task.resources.len());
        existing.chain(launched).map(|resources| resources.max(TASK_WORK)).sum()
    }
}

/// Returns whether the launches of a COMMIT, on all its agents together, stay within the work
/// limit.
pub(in crate::offers) fn is_within_launch_work(
    commit: &[call::commit::Agent],
    agents: &Agents,
) -> bool {
    if commit.iter().map(|part| count_tasks(&part.operations)).sum::<usize>() <= FEW_LAUNCHES {
        return true;
    }
    let mut work = 0;
    commit.iter().all(|part| {
        let total = agents.get(&part.agent_id.value).map(|agent| agent.total().to_proto());
        work += count_tasks(&part.operations)
            * total.iter().flatten().map(launch_weight).sum::<usize>();
        work <= WORK_MAX
    })
}

fn launch_weight(resource: &v1::Resource) -> usize {
    1 + resource_bytes(resource) / LAUNCH_BYTES
}

/// Estimates the cost of scanning `resources`. Each resource counts as 1, plus 1 for every
/// `LABEL_BYTES` of its size, which consists mostly of reservation labels.
fn weight(resources: &[v1::Resource]) -> usize {
    resources.iter().map(|resource| 1 + resource_bytes(resource) / LABEL_BYTES).sum()
}

fn count_tasks(operations: &[v1::offer::Operation]) -> usize {
    operations.iter().flat_map(tasks_of).count()
}
