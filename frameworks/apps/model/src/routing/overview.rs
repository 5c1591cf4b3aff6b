//! The state of routes and routers, as `mezzo routes` shows it.

use mezzo_router_protocol::{BrokenPath, Overload, RouterInfo, Traffic};
use serde::{Deserialize, Serialize};

use crate::certificates::CertificateStatus;
use crate::{PathId, RouteKey};

/// The routes of the apps that the caller may view, and the routers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "RouteOverview"))]
pub struct Overview {
    pub routes: Vec<RouteStatus>,
    #[cfg_attr(test, ts(as = "Vec<crate::typescript::RouterStatusShape>"))]
    pub routers: Vec<RouterStatus>,
}

/// A route with its backends and its traffic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct RouteStatus {
    #[serde(flatten)]
    #[cfg_attr(test, ts(skip))]
    pub key: RouteKey,
    pub url: String,
    pub apps: Vec<PathId>,
    /// False if the scheduler does not give the route to the routers.
    pub published: bool,
    pub backends: Vec<String>,
    /// Number of ready instances. `backends` may also have suspect instances, and the instances of
    /// a Compose service that fail their checks.
    #[serde(default)]
    pub ready: usize,
    /// True if all apps of the route sleep.
    #[serde(default)]
    pub sleeping: bool,
    /// The traffic of all routers since the leading scheduler was elected.
    #[cfg_attr(test, ts(skip))]
    pub traffic: Traffic,
    pub certificate: Option<CertificateStatus>,
    /// True if this HTTPS route keeps serving HTTP until all routers have its first certificate.
    #[serde(default)]
    pub switching: bool,
    /// True if no router has connected to an instance since the route or its instances changed.
    /// Routers test that only for the hosts of Compose services.
    #[serde(default)]
    pub unreached: bool,
    /// True if the route will not work as defined without a remedy from `problems`.
    #[serde(default)]
    pub failed: bool,
    pub problems: Vec<String>,
}

/// A router that has reported to the leading scheduler.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RouterStatus {
    #[serde(flatten)]
    pub router: RouterInfo,
    /// False if the router has stopped reporting.
    pub connected: bool,
    /// The problems that concern no single route.
    pub problems: Vec<String>,
    /// The recent refusals and evictions, without those of apps that the caller may not view.
    #[serde(default)]
    pub overloads: Vec<Overload>,
    /// The ready instances to which the router cannot connect, of apps that the caller may view.
    #[serde(default, rename = "brokenPaths")]
    pub broken_paths: Vec<BrokenPath>,
}

/// The recent traffic of an app's routes, over all routers. A shared route counts fully for each of
/// its apps.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct TrafficHistory {
    pub interval_seconds: u64,
    /// Consecutive intervals under the current leader, up to the last complete interval.
    pub samples: Vec<TrafficSample>,
}

/// The [`Traffic`] of one interval. The latencies are `None` if no HTTP response began.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct TrafficSample {
    pub requests: u64,
    pub errors: u64,
    pub mean_ms: Option<f64>,
    /// The 95th percentile, estimated from a histogram.
    pub p95_ms: Option<f64>,
}
