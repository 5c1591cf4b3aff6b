//! Reports to the leader, which waits for them before it finishes a deployment or stops an instance.

use std::collections::BTreeMap;
use std::convert::Infallible;

use http::Method;
use mezzo_marathon_model::RouteKey;
use mezzo_marathon_model::routing::{
    Checkpoint, REPORT_INTERVAL, REPORTS_PATH, Report, RouteTraffic, Traffic,
};
use mezzo_router::{RouteKey as TableKey, Statistics};
use mezzo_telemetry::chain;
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::timeout;
use uuid::Uuid;

use crate::leader::{Connection, FollowError, Leader};
use crate::node::Node;

/// Maximum number of problems in a report. A wrong clock can cause a problem for each host.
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
    /// The totals of each route at the previous report.
    reported: BTreeMap<TableKey, Traffic>,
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

impl Progress {
    /// Returns the traffic since the previous call.
    fn take_traffic(&mut self, totals: Vec<(TableKey, Statistics)>) -> Vec<RouteTraffic> {
        let reported = std::mem::take(&mut self.reported);
        let mut changes = Vec::new();
        for (key, Statistics { requests, errors, latency_sum, .. }) in totals {
            let total =
                Traffic { requests, errors, latency_micros: latency_sum.as_micros() as u64 };
            let traffic = reported.get(&key).and_then(|old| increase(*old, total)).unwrap_or(total);
            if traffic != Traffic::default() {
                changes.push(RouteTraffic { route: route_key(&key), traffic });
            }
            self.reported.insert(key, total);
        }
        changes
    }
}

/// Returns `None` if the counters have started again, because the route was removed in between.
fn increase(old: Traffic, new: Traffic) -> Option<Traffic> {
    Some(Traffic {
        requests: new.requests.checked_sub(old.requests)?,
        errors: new.errors.checked_sub(old.errors)?,
        latency_micros: new.latency_micros.checked_sub(old.latency_micros)?,
    })
}

fn route_key(key: &TableKey) -> RouteKey {
    match key {
        TableKey::Http { host, path } => {
            RouteKey::Http { host: host.clone(), path: path.trim_end_matches('/').to_owned() }
        }
        TableKey::Tcp { port } => RouteKey::Tcp { port: *port },
    }
}

/// Reports after each checkpoint, and at least every [`REPORT_INTERVAL`].
pub(crate) async fn keep_sending(node: &Node, leader: &Leader) -> Infallible {
    let mut connection = None;
    loop {
        let _ = timeout(REPORT_INTERVAL, node.reports.due.notified()).await;
        // A leader of an earlier release accepts no reports.
        if let Err(error) = send(leader, &mut connection, next_report(node)).await {
            tracing::debug!(error = %chain(&error), "could not report to the app scheduler");
        }
    }
}

/// Tells the leader that this process no longer uses any backend.
pub(crate) async fn send_last(node: &Node) -> Result<(), FollowError> {
    let leader = node.leader.borrow().clone().ok_or(FollowError::NoScheduler)?;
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
    let mut progress = node.reports.progress.lock();
    let busy = node.routes.lock().table.busy_backends(progress.is_draining);
    Report {
        process: node.reports.process,
        router: node.info.clone(),
        applied: progress.applied,
        draining: progress.is_draining,
        busy,
        problems,
        traffic: progress.take_traffic(node.router.statistics()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_only_increases_also_after_a_route_was_recreated() {
        let mut progress = Progress::default();
        let report = |requests| {
            let statistics = Statistics { requests, ..Statistics::default() };
            let change =
                progress.take_traffic(vec![(TableKey::http("web", "/"), statistics)]).pop()?;
            assert_eq!(
                change.route,
                RouteKey::Http { host: "web".to_owned(), path: String::new() }
            );
            Some(change.traffic.requests)
        };
        assert_eq!([5, 5, 7, 1].map(report), [Some(5), None, Some(2), Some(1)]);
    }
}
