//! The metrics of a router; `catalog.tsv` describes them.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use mezzo_router::{AccessLog, LATENCY_BOUNDS, Statistics};
use mezzo_telemetry::{Families, Labels, Metrics};

use crate::node::Node;

const STATUS_CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];

pub(crate) fn register(metrics: &Metrics, node: Arc<Node>, access_log: Option<AccessLog>) {
    metrics.family_source(move |families| {
        add_totals(families, &node);
        if let Some(log) = &access_log {
            let dropped = log.dropped() as f64;
            families.counter("router_access_log_dropped_lines", &Labels::default(), dropped);
        }

        for (key, statistics) in node.router.statistics() {
            add_route(families, &Labels::new([("route", key.to_string().as_str())]), &statistics);
        }

        for (host, expiry) in node.certificates.expiries() {
            let labels = Labels::new([("host", host.as_str())]);
            let seconds = expiry.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
            families.gauge("router_certificate_expiry_timestamp_seconds", &labels, seconds);
        }
    });
}

fn add_totals(families: &mut Families, node: &Node) {
    let none = &Labels::default();
    let totals = node.router.totals();
    families.gauge("router_routes", none, node.routes.lock().table.count() as f64);
    families.gauge("router_routes_age_seconds", none, node.router.table_age().as_secs_f64());
    families.gauge("router_problems", none, node.problems().len() as f64);
    families.gauge("router_connections", none, totals.connections as f64);
    families.gauge("router_connections_limit", none, node.limits.connections as f64);
    families.counter("router_refused_connections", none, totals.refused_connections as f64);
    families.counter("router_evicted_connections", none, totals.evicted_connections as f64);
    families.counter("router_refused_requests", none, totals.refused_requests as f64);
    families.counter("router_evicted_requests", none, totals.evicted_requests as f64);
    families.gauge("router_overloads", none, node.router.overloads().len() as f64);
    families.gauge("router_broken_paths", none, node.router.broken_paths().len() as f64);
    families.counter("router_failed_handshakes", none, totals.failed_handshakes as f64);
    families.counter("router_unrouted_requests", none, totals.unrouted_requests as f64);
}

fn add_route(families: &mut Families, labels: &Labels, statistics: &Statistics) {
    families.counter("router_requests", labels, statistics.requests as f64);
    families.counter("router_errors", labels, statistics.errors as f64);
    families.gauge("router_requests_in_flight", labels, statistics.in_flight as f64);
    for (class, count) in STATUS_CLASSES.into_iter().zip(statistics.responses) {
        families.counter("router_responses", &labels.with([("class", class)]), count as f64);
    }
    let bounds = LATENCY_BOUNDS.iter().map(Duration::as_secs_f64).chain([f64::INFINITY]);
    let buckets = bounds.zip(statistics.latency).collect();
    let sum = statistics.latency_sum.as_secs_f64();
    families.histogram("router_latency_seconds", labels, sum, buckets);
}
