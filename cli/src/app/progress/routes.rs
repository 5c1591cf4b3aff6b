//! The end of `--wait`: the first certificates and connections, and the addresses of the apps.
//!
//! The wait for a certificate fails at once if ACME is off or an order fails, and after the third
//! attempt if the failure is temporary. The wait for connections ends with the service's
//! `progressDeadline`, and tests no TCP route.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use mezzo_apps_model::api::{AppRoute, AppStatus, PREFIX};
use mezzo_apps_model::certificates::CertificateState;
use mezzo_apps_model::routing::{Overview, RouteStatus};

use super::{statuses, watch};
use crate::app::client::{Client, RequestError};
use crate::output::failure::{Failure, note, warn};

/// Time in which the routers probe a new instance and report the result. An instance gets at least
/// this time, and a shorter wait is not worth a line.
const PROBE_TIME: Duration = Duration::from_secs(3);

/// Prints the addresses of the deployed apps, once their routes work or have failed.
pub(super) async fn finish(client: &Client, mut apps: Vec<AppStatus>) -> Result<(), Failure> {
    let mut failed_urls = Vec::new();
    if apps.iter().flat_map(|status| &status.routes).any(|route| route.problem.is_some()) {
        let ids = Vec::from_iter(apps.iter().map(|status| status.app.id.clone()));
        failed_urls = wait_for_routes(client, &apps).await?;
        apps = statuses(client, &ids).await?;
    }
    report_routes(&apps, &failed_urls)
}

/// Waits until each route of the apps has its certificate on all routers and reaches an instance,
/// or has failed. Prints each reason for waiting once, and returns the URLs of the failed routes.
async fn wait_for_routes(client: &Client, apps: &[AppStatus]) -> Result<Vec<String>, Failure> {
    let ids = BTreeSet::from_iter(apps.iter().map(|status| &status.app.id));
    let start = Instant::now();
    let mut printed = BTreeSet::new();
    watch(client, async |client| {
        let Overview { mut routes, routers } = overview(client).await?;
        routes.retain(|route| route.apps.iter().any(|app| ids.contains(app)));
        let has_router = routers.iter().any(|router| router.connected);
        let waited = start.elapsed();

        let mut is_waiting = false;
        for route in routes.iter().filter(|route| !route.failed) {
            let lacks_certificate = awaits_certificate(route, has_router);
            let lacks_instance = route.unreached && waited < time_to_listen(route, apps);
            is_waiting |= lacks_certificate || lacks_instance;

            let line = format!("waiting for {}: {}", route.url, route.problems.join("; "));
            let is_notable = lacks_certificate || (lacks_instance && waited >= PROBE_TIME);
            if is_notable && printed.insert(line.clone()) {
                note(&line);
            }
        }
        if is_waiting {
            return Ok(None);
        }

        let failed = routes.into_iter().filter(|route| route.failed || route.unreached);
        Ok(Some(failed.map(|route| route.url).collect()))
    })
    .await
}

/// A new leader knows no router yet. It delays its answer until the routers have reported, so the
/// second answer lists them.
async fn overview(client: &Client) -> Result<Overview, RequestError> {
    let path = format!("{PREFIX}/routes");
    let first: Overview = client.get(&path).await?;
    if first.routers.is_empty() { client.get(&path).await } else { Ok(first) }
}

/// Returns the progress deadline of a route's apps.
fn time_to_listen(route: &RouteStatus, apps: &[AppStatus]) -> Duration {
    let own = apps.iter().filter(|status| route.apps.contains(&status.app.id));
    let deadline = own.filter_map(|status| status.app.mezzo.progress_deadline).max();
    PROBE_TIME.max(deadline.unwrap_or_default().0)
}

fn awaits_certificate(route: &RouteStatus, has_router: bool) -> bool {
    let state = route.certificate.as_ref().map(|certificate| certificate.state);
    let is_ordered = state == Some(CertificateState::Pending);
    is_ordered || (route.switching && has_router)
}

/// Prints the addresses of the running and the sleeping apps. Fails if a route has failed.
fn report_routes(statuses: &[AppStatus], failed_urls: &[String]) -> Result<(), Failure> {
    let mut unserved = Vec::new();
    for status in statuses.iter().filter(|status| status.target > 0 || status.autoscale.is_some()) {
        let id = &status.app.id;
        for AppRoute { url, problem, failed } in status.routes.clone() {
            let has_failed = failed || failed_urls.contains(&url);
            match problem {
                None if has_failed => unserved.push(format!("{id} at {url}")),
                None => note(&format!("{id} answers at {url}")),
                Some(problem) if has_failed => unserved.push(format!("{id} at {url}: {problem}")),
                Some(problem) => warn(&format!("{id} at {url}: {problem}")),
            }
        }
    }

    if unserved.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!(
        "the deployment has ended, but the routers cannot serve {}",
        unserved.join("; ")
    ))
    .hint(
        "remove the cause, or change --route, and repeat the command; `mezzo routes` shows all routes",
    ))
}
