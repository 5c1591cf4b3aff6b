//! The time for a core.

use std::time::{Duration, UNIX_EPOCH};

use mezzo_types::Now;
use tokio::time::Instant;

/// The origin of a core's monotonic time.
#[derive(Clone, Copy, Debug)]
pub struct Clock(Instant);

impl Clock {
    pub fn start() -> Self {
        Self(Instant::now())
    }

    pub fn now(self) -> Now {
        Now {
            mono_ns: self.0.elapsed().as_nanos().try_into().unwrap_or(u64::MAX),
            unix_ns: UNIX_EPOCH
                .elapsed()
                .unwrap_or_default()
                .as_nanos()
                .try_into()
                .unwrap_or(i64::MAX),
        }
    }

    /// Converts a deadline of the core.
    pub fn instant(self, mono_ns: u64) -> Instant {
        self.0 + Duration::from_nanos(mono_ns)
    }
}
