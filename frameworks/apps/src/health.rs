//! Reads the facts for the checks of `mezzo-health` beside the leader's loop, and reports lasting
//! faults to the journal. A survey without news starts no round, unless projects have volumes.
//!
//! The permission set `scheduler` allows all checks. Other rules must grant `view_roles`,
//! `view_frameworks`, `view_services`, and `get_endpoints` for `/metrics/snapshot`. A check that
//! cannot run is logged at the level `debug`.

mod cluster;
mod disks;
mod drained_agents;
mod masters_backup;
mod pace;
mod routes;
mod services;
mod volumes;

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mezzo_apps_core::Input;
use mezzo_health::{Debounce, Survey};
use mezzo_journal::Entry;
use mezzo_scheduler_shell::DispatchError;
use mezzo_telemetry::chain;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use self::cluster::ClusterChecks;
pub(crate) use self::drained_agents::DrainedAgents;
pub(crate) use self::masters_backup::MastersBackupRecord;
use self::pace::Pace;
use self::routes::RouteChecks;
pub(crate) use self::routes::{failing_route, route_errors};
use self::services::ServiceChecks;
use self::volumes::VolumeChecks;
use crate::leader::{Handle, State};
use crate::server::Node;

/// Time limit for one request, so that a hung server does not stop the other checks.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Checks whose facts are read together.
trait CheckGroup: Send {
    /// Notes its size in `pace`. Returns `None` if no check could run.
    fn survey(
        &mut self,
        node: &Node,
        leader: &Handle,
        pace: &mut Pace,
    ) -> impl Future<Output = Option<Survey>> + Send;
}

/// Starts the checks of a term. Each group has its own pace, so that neither the calls to thousands
/// of agents nor a hung service scheduler delay the news of a lost machine.
pub(crate) fn spawn(tasks: &mut JoinSet<()>, node: &Arc<Node>, leader: &Arc<Handle>) {
    tasks.spawn(repeat(ClusterChecks::new(), Arc::clone(node), Arc::clone(leader)));
    tasks.spawn(repeat(RouteChecks::default(), Arc::clone(node), Arc::clone(leader)));
    tasks.spawn(repeat(ServiceChecks, Arc::clone(node), Arc::clone(leader)));
    tasks.spawn(repeat(VolumeChecks, Arc::clone(node), Arc::clone(leader)));
}

async fn repeat(mut checks: impl CheckGroup, node: Arc<Node>, leader: Arc<Handle>) {
    let mut pace = Pace::default();
    let mut debounce = Debounce::default();
    loop {
        sleep(pace.pause()).await;
        let survey = checks.survey(&node, &leader, &mut pace).await.unwrap_or_default();

        // The next survey repeats the reports that the journal lacks.
        if let Err(error) = report(&leader, &mut debounce, &survey).await {
            tracing::debug!(error = %chain(&error), "could not report the cluster's health");
        }
    }
}

async fn report(
    leader: &Handle,
    debounce: &mut Debounce,
    survey: &Survey,
) -> Result<(), DispatchError> {
    let open = leader.read(open_keys).await?;
    let reports = debounce.observe(Instant::now(), survey, &open);
    if reports.is_empty() {
        return Ok(());
    }

    // Unlike `write`, this also reports that the masters' disk is full.
    let reporting = leader.in_round(|state| {
        for report in reports {
            state.core.handle(state.now(), Input::Journal(report));
        }
    });
    reporting.await
}

fn open_keys(state: &State) -> BTreeSet<String> {
    state.core.journal().open_problems().filter_map(Entry::key).map(str::to_owned).collect()
}

/// Waits for the data of a check.
async fn fetch<T, E: Error>(request: impl Future<Output = Result<T, E>>) -> Option<T> {
    let error = match timeout(REQUEST_TIMEOUT, request).await {
        Ok(Ok(answer)) => return Some(answer),
        Ok(Err(error)) => chain(&error).to_string(),
        Err(elapsed) => elapsed.to_string(),
    };
    tracing::debug!(error, "skipping a check of the cluster's health");
    None
}
