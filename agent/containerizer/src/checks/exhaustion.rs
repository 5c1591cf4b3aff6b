//! Keeps a task from failing its health check because other tasks have used up a shared resource.
//!
//! Such a failure neither counts nor resets the count of failures. The resources are the shared
//! process limit, unless the task has reached its own limit, and the ephemeral ports of a task on
//! the machine's network.

use std::sync::Arc;

use mezzo_agent_container::CheckOutcome;

use super::{Target, network};
use crate::blocking;
use crate::cgroups::RefusedForks;

/// Reads the counts of refused forks, so that [`excuse_failure`] considers only later refusals.
pub(crate) async fn record_baseline(target: &Target, forks: Arc<RefusedForks>) {
    lacks_processes(target, forks).await;
}

/// Turns the failure of a health check into `Unavailable` if a resource that all tasks share is
/// exhausted. Does no I/O for any other outcome.
pub(crate) async fn excuse_failure(
    outcome: CheckOutcome,
    target: &Target,
    forks: Arc<RefusedForks>,
) -> CheckOutcome {
    let Some(Err(failure)) = outcome.verdict() else { return outcome };
    let resource = if lacks_processes(target, forks).await {
        "the process ids that all tasks share"
    } else if network::lacks_ports(target).await {
        "the machine's ephemeral ports"
    } else {
        return outcome;
    };
    CheckOutcome::Unavailable(format!("{resource} were used up: {failure}"))
}

/// Returns whether the process limit that all tasks share is reached, or has refused a fork since
/// the previous call. Returns `false` if the cgroup cannot be read, for example because the agent
/// runs without the `pids` isolator.
async fn lacks_processes(target: &Target, forks: Arc<RefusedForks>) -> bool {
    let Some(cgroup) = target.cgroup.clone() else { return false };
    let reading = blocking::spawn(move || forks.has_hit_shared_limit(&cgroup));
    matches!(reading.await, Ok(Ok(true)))
}
