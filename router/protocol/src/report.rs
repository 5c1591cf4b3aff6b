//! The reports that routers send to the leading scheduler.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{AppId, Checkpoint, RouteKey, Sample};

/// Path to which a router posts its [`Report`]s, one at a time.
pub const REPORTS_PATH: &str = "/mezzo/v1/router/reports";

/// Maximum time between two reports. A router also reports after each checkpoint, to wake an app,
/// and when a release has answered its first `GET`.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Inclusive upper bounds of the buckets of [`LatencyCounts`]. They must be the same in all
/// releases.
pub const LATENCY_BOUNDS_MS: [u32; 14] =
    [1, 2, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 60_000];

/// Numbers of HTTP responses by the time until they began; not cumulative. The last bucket has no
/// upper bound.
pub type LatencyCounts = [u32; LATENCY_BOUNDS_MS.len() + 1];

/// The state of a router's process. It replaces the previous report of that process.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// A random number for each process. During a restart, two processes of a router report.
    pub process: u64,
    pub router: RouterInfo,
    /// The last checkpoint whose updates the router has applied.
    pub applied: Option<Checkpoint>,
    /// True if the process accepts no more connections, and only finishes its requests.
    pub draining: bool,
    /// The backends that have left the routes, but still have requests or connections. A draining
    /// process lists all backends that it still uses.
    pub busy: BTreeSet<String>,
    /// True if the leader withholds certificates, because the router's connection is not private.
    pub gets_no_certificates: bool,
    pub problems: Vec<RouteProblem>,
    /// The recent refusals and evictions, gravest first.
    pub overloads: Vec<Overload>,
    /// The ready instances to which the router cannot connect, gravest first.
    pub broken_paths: Vec<BrokenPath>,
    /// The routes of hosts whose apps [listen late](crate::Endpoints::listens_late), and whose
    /// backends have accepted no connection since the route last changed.
    pub unreached: BTreeSet<RouteKey>,
    /// The traffic since the previous report, without the idle routes. Each entry wakes the apps of
    /// its route.
    pub traffic: Vec<RouteTraffic>,
    /// The responses of the apps whose releases are [compared](crate::Endpoints::comparison).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub samples: Vec<Sample>,
    /// True for each router that a leader accepts.
    pub passes_tls: bool,
}

/// The name and ports of a router.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RouterInfo {
    /// The host name or IP address under which clients reach the router.
    pub name: String,
    /// The port for URLs comes first.
    pub http_ports: Vec<u16>,
    pub https_port: Option<u16>,
    /// True if the router runs in the process of `mezzo app-scheduler`, whose restarts interrupt
    /// its traffic.
    pub embedded: bool,
    /// The `host:port` of the router's metrics, if other machines can reach them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_address: Option<String>,
}

/// A fault of a router, such as a port that it could not bind.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RouteProblem {
    /// `None` if the problem concerns the whole router.
    pub route: Option<RouteKey>,
    pub message: String,
}

/// A lack of room in a router. Unlike a [`RouteProblem`], it fails no deployment, because the
/// deployment may be the cure.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Overload {
    /// The app that the message names; `None` if all apps are affected.
    pub app: Option<AppId>,
    /// A text that continues "The router …".
    pub message: String,
}

/// The ports of an app on one machine, to which a router cannot connect. The text continues "The
/// router …".
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BrokenPath {
    pub app: AppId,
    pub host: String,
    pub ports: BTreeSet<u16>,
    /// True if the connects are refused, and false if they get no answer.
    pub refused: bool,
    /// True if the router reaches no other instance of the route.
    pub fails_clients: bool,
}

impl BrokenPath {
    /// Returns the next step for an operator.
    pub fn remedy(&self) -> String {
        let Self { app, host, .. } = self;
        if self.refused {
            format!("make {app} listen on its port at all addresses, or correct that port")
        } else {
            format!(
                "allow TCP from the routers to the task ports of {host} (31000-32000 by default); \
                 if they are open, {app} is too busy to accept connections"
            )
        }
    }
}

impl fmt::Display for BrokenPath {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { app, host, .. } = self;
        let noun = if self.ports.len() == 1 { "port" } else { "ports" };
        let ports = Vec::from_iter(self.ports.iter().map(u16::to_string)).join(", ");
        let outcome = if self.refused { "refused" } else { "no answer" };
        write!(formatter, "cannot connect to {app} at {host}, TCP {noun} {ports} ({outcome})")
    }
}

/// The traffic of one route.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RouteTraffic {
    pub route: RouteKey,
    pub traffic: Traffic,
    /// Mean number of requests in progress during about a second, including held requests and
    /// WebSockets.
    #[serde(default)]
    pub concurrency: f64,
    #[serde(default)]
    pub latencies: LatencyCounts,
}

/// Counters of requests. For a TCP route, each connection counts as a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Traffic {
    pub requests: u64,
    /// Number of responses with a status from 500, and of TCP connections that reached no backend.
    pub errors: u64,
    /// Sum of the times until the responses began, in microseconds.
    pub latency_micros: u64,
}

impl Traffic {
    /// Adds the counters of `other`.
    pub fn merge(&mut self, other: Traffic) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        self.latency_micros = self.latency_micros.saturating_add(other.latency_micros);
    }

    /// Returns the mean time until a response began, or `None` without requests.
    pub fn mean_latency(&self) -> Option<Duration> {
        self.latency_micros.checked_div(self.requests).map(Duration::from_micros)
    }
}
