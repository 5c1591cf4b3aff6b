//! Messages between the app scheduler and the clients that show and configure routes. The routers'
//! own messages are in [`mezzo_router_protocol`].

mod overview;
mod project;
mod settings;

pub use mezzo_router_protocol::{Counts, Responses, Sample};
pub use overview::{Overview, RouteStatus, RouterStatus, TrafficHistory, TrafficSample};
pub use project::{ProjectDomain, ProjectRouting};
pub use settings::{PortRanges, PortRangesError, RESERVED_PORTS, RouterSettings};
