//! Messages between the leading app scheduler, the routers, and the clients that show routes.
//!
//! ```text
//!  scheduler ──Update, then Checkpoint──▶ router ──Report──▶ scheduler ──Overview──▶ mezzo routes
//! ```

mod overview;
mod report;
mod settings;
mod stream;

pub use overview::{Overview, RouteStatus, RouterStatus, TrafficHistory, TrafficSample};
pub use report::{
    LATENCY_BOUNDS_MS, LatencyCounts, REPORT_INTERVAL, REPORTS_PATH, Report, RouteProblem,
    RouteTraffic, RouterInfo, Traffic,
};
pub use settings::{PortRanges, PortRangesError, RESERVED_PORTS, RouterSettings};
pub use stream::{
    CONFIRMATION, Checkpoint, ENDPOINTS_PATH, Endpoint, Endpoints, GREETING, KEEP_ALIVE,
    ROUTER_STREAM, Rule, Update, WakeState,
};
