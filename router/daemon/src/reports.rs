//! Reports to the leader, which waits for them before it finishes a deployment or stops an
//! instance. Their traffic wakes and scales apps, and their samples judge releases.

use std::convert::Infallible;
use std::sync::atomic::Ordering;

use http::Method;
use mezzo_router::{Activity, RouteKey as TableKey};
use mezzo_router_protocol::{
    BrokenPath, Checkpoint, Overload, REPORT_INTERVAL, REPORTS_PATH, Report, RouteKey,
    RouteTraffic, Traffic,
};
use mezzo_telemetry::chain;
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::sleep;
use uuid::Uuid;

use crate::leader::{Connection, FollowError, Leader};
use crate::node::Node;

/// Maximum number of problems in a report, and of broken paths. A wrong clock can cause a problem
/// for each host.
const PROBLEMS_MAX: usize = 100;

pub(crate) struct Reports {
    process: u64,
    progress: Mutex<Progress>,
    due: Notify,
}

#[derive(Default)]
struct Progress {
    applied: Option<Checkpoint>,
    is_draining: bool,
}

impl Reports {
    pub(crate) fn new() -> Self {
        let (process, _) = Uuid::new_v4().as_u64_pair();
        Self { process, progress: Mutex::default(), due: Notify::new() }
    }

    /// Tells the leader that the router has applied all updates before `checkpoint`.
    pub(crate) fn acknowledge(&self, checkpoint: Checkpoint) {
        self.progress.lock().applied = Some(checkpoint);
        self.due.notify_one();
    }

    pub(crate) fn start_draining(&self) {
        self.progress.lock().is_draining = true;
        self.due.notify_one();
    }
}

fn route_traffic(Activity { route, increase, concurrency }: Activity) -> RouteTraffic {
    let traffic = Traffic {
        requests: increase.requests,
        errors: increase.errors,
        latency_micros: increase.latency_sum.as_micros() as u64,
    };
    let latencies = increase.latency.map(|count| u32::try_from(count).unwrap_or(u32::MAX));
    RouteTraffic { route: route_key(&route), traffic, concurrency, latencies }
}

fn broken_path(path: mezzo_router::BrokenPath) -> BrokenPath {
    BrokenPath {
        app: (&*path.owner.app).into(),
        host: path.host,
        ports: path.ports,
        refused: path.is_refused,
        fails_clients: path.fails_clients,
    }
}

fn route_key(key: &TableKey) -> RouteKey {
    match key {
        TableKey::Http { host, path } => {
            RouteKey::Http { host: host.clone(), path: path.trim_end_matches('/').to_owned() }
        }
        TableKey::Tls { host } => RouteKey::Tls { server_name: host.clone() },
        TableKey::Tcp { port } => RouteKey::Tcp { port: *port },
    }
}

/// Reports after each checkpoint, when an app may need waking, and at least every
/// [`REPORT_INTERVAL`]. A held request appears in every report, so a new leader learns of it too.
pub(crate) async fn keep_sending(node: &Node, leader: &Leader) -> Infallible {
    let mut connection = None;
    loop {
        tokio::select! {
            () = node.reports.due.notified() => {}
            () = node.router.demanded() => {}
            () = node.comparisons.first_response() => {}
            () = sleep(REPORT_INTERVAL) => {}
        }
        if let Err(error) = send(leader, &mut connection, next_report(node)).await {
            tracing::debug!(error = %chain(&error), "could not report to the app scheduler");
        }
    }
}

/// Tells the leader that this process no longer uses any backend.
pub(crate) async fn send_last(node: &Node) -> Result<(), FollowError> {
    let leader = node.leader.borrow().clone().ok_or(FollowError::NO_SCHEDULER)?;
    send(&leader, &mut None, Report { busy: [].into(), ..next_report(node) }).await
}

async fn send(
    leader: &Leader,
    kept: &mut Option<Connection>,
    report: Report,
) -> Result<(), FollowError> {
    let mut connection = match kept.take() {
        Some(connection) if !connection.is_closed() => connection,
        _ => leader.connect().await?,
    };
    drop(
        leader.send(&mut connection, Method::POST, REPORTS_PATH, json!(report).to_string()).await?,
    );
    *kept = Some(connection);
    Ok(())
}

fn next_report(node: &Node) -> Report {
    let mut problems = node.problems();
    problems.truncate(PROBLEMS_MAX);
    let overloads = node.router.overloads().into_iter().map(|overload| Overload {
        app: overload.owner().map(|owner| (&*owner.app).into()),
        message: overload.to_string(),
    });
    let broken_paths = node.router.broken_paths().into_iter().take(PROBLEMS_MAX).map(broken_path);

    let progress = node.reports.progress.lock();
    let busy = node.routes.lock().table.busy_backends(progress.is_draining);
    let unreached = node.routes.lock().table.unreached();
    Report {
        process: node.reports.process,
        router: node.info.clone(),
        applied: progress.applied,
        draining: progress.is_draining,
        busy,
        gets_no_certificates: node.gets_no_certificates.load(Ordering::Relaxed),
        problems,
        overloads: overloads.collect(),
        broken_paths: broken_paths.collect(),
        unreached,
        traffic: node.router.take_activity().into_iter().map(route_traffic).collect(),
        samples: node.comparisons.take_samples(),
        passes_tls: true,
    }
}

#[cfg(test)]
mod tests {
    use mezzo_router::LATENCY_BOUNDS;
    use mezzo_router_protocol::LATENCY_BOUNDS_MS;

    #[test]
    fn router_counts_latencies_in_the_buckets_of_reports() {
        assert_eq!(
            LATENCY_BOUNDS.map(|bound| bound.as_millis()),
            LATENCY_BOUNDS_MS.map(u128::from)
        );
    }
}
