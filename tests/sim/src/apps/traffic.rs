//! The requests that clients send to each route.

use std::time::Duration;

use mezzo_apps_core::RequestLoad;

#[derive(Default)]
pub(crate) struct Traffic {
    open_requests: u64,
    since_ns: u64,
}

impl Traffic {
    pub(super) fn new(open_requests: u64, since_ns: u64) -> Self {
        Traffic { open_requests, since_ns }
    }

    /// Returns the routers' report.
    pub(super) fn load(&self, now_ns: u64) -> RequestLoad {
        let idle_ns = if self.open_requests == 0 { now_ns - self.since_ns } else { 0 };
        RequestLoad {
            concurrency: self.open_requests as f64,
            idle_for: Duration::from_nanos(idle_ns),
            is_complete: true,
        }
    }
}
