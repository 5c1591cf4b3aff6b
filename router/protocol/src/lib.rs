//! The messages between the leading app scheduler and the routers, as JSON. This crate does no I/O.
//!
//! ```text
//!  scheduler ──Update, then Checkpoint──▶ router ──Report──▶ scheduler
//! ```
//!
//! During an upgrade, the two sides run different releases. Routers also store their [`Rule`]s and
//! their [`CertificateSet`]. A new field therefore needs a default.

mod app_id;
mod certificates;
mod comparison;
mod report;
mod route;
mod stream;
mod timeout;

pub use app_id::AppId;
pub use certificates::{
    CHALLENGES_PATH, CertificateFeed, CertificateSet, CertificateUpdate, Challenge, Pem,
};
pub use comparison::{Comparison, Counts, Responses, Sample};
pub use report::{
    BrokenPath, LATENCY_BOUNDS_MS, LatencyCounts, Overload, REPORT_INTERVAL, REPORTS_PATH, Report,
    RouteProblem, RouteTraffic, RouterInfo, Traffic,
};
pub use route::{RouteKey, RouteProtocol};
pub use stream::{
    CONFIRMATION, Checkpoint, ENDPOINTS_PATH, Endpoint, Endpoints, KEEP_ALIVE, ROUTER_STREAM, Rule,
    Update, WakeState,
};
pub use timeout::Timeout;
