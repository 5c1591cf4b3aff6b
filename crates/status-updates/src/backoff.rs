//! Retry delays for unacknowledged updates.

use std::time::Duration;

/// Bounds of the retry timer. The timer is needed only for updates that are lost while the
/// connection stays up: after a reconnect, updates are resent immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// Delay before the first retry.
    pub first: Duration,
    /// Maximum delay. The delay doubles after each retry.
    pub longest: Duration,
}

impl Default for Backoff {
    /// Mesos' values: 10 seconds to 10 minutes.
    fn default() -> Self {
        Backoff { first: Duration::from_secs(10), longest: Duration::from_secs(600) }
    }
}

impl Backoff {
    pub(crate) fn next_delay(&self, wait: Duration) -> Duration {
        wait.saturating_mul(2).min(self.longest)
    }
}
