//! The minimum rate of a client. No I/O.

use std::time::Duration;

use tokio::time::Instant;

use crate::limits::BYTES_PER_SECOND_MIN;

/// The time by which a client lags behind the minimum rate. The lag grows only while the router
/// waits for the client, so a slow app does not count. Each byte reduces the lag, but earns no
/// credit for later.
#[derive(Clone, Copy)]
pub(crate) enum Pace {
    /// The router waits for the app.
    Paused { lag: Duration },
    /// The lag is as long as if the client had been silent since this time.
    Waiting { since: Instant },
}

impl Pace {
    pub(crate) const ON_TIME: Pace = Pace::Paused { lag: Duration::ZERO };

    /// Starts or ends a wait for the client. Calls `now` only if that is a change.
    pub(crate) fn with_waiting(self, is_waiting: bool, now: impl FnOnce() -> Instant) -> Pace {
        match self {
            Pace::Paused { lag } if is_waiting => Pace::Waiting { since: now() - lag },
            Pace::Waiting { since } if !is_waiting => Pace::Paused { lag: now() - since },
            unchanged => unchanged,
        }
    }

    pub(crate) fn with_bytes(self, bytes: usize, now: Instant) -> Pace {
        let earned = Duration::from_millis(bytes as u64 * 1000 / BYTES_PER_SECOND_MIN);
        match self {
            Pace::Paused { lag } => Pace::Paused { lag: lag.saturating_sub(earned) },
            Pace::Waiting { since } => Pace::Waiting { since: now.min(since + earned) },
        }
    }

    pub(crate) fn waiting_since(self) -> Option<Instant> {
        match self {
            Pace::Paused { .. } => None,
            Pace::Waiting { since } => Some(since),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_grows_only_during_waits_and_a_burst_earns_no_credit() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);

        let pace = Pace::ON_TIME.with_waiting(true, || at(0));
        let pace = pace.with_bytes(BYTES_PER_SECOND_MIN as usize, at(10));
        assert_eq!(pace.waiting_since(), Some(at(1)));

        let pace = pace.with_waiting(false, || at(10)).with_waiting(true, || at(100));
        assert_eq!(pace.waiting_since(), Some(at(91)));
        assert_eq!(pace.with_bytes(1 << 20, at(101)).waiting_since(), Some(at(101)));
    }
}
