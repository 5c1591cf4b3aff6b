//! Detects missing heartbeats from a server.

use std::time::Duration;

use tokio::time::Instant;

/// Number of missed heartbeats after which a stream counts as dead, as Mesos recommends.
const MISSED_HEARTBEATS: u32 = 5;

/// Longest heartbeat interval that the client uses. If a server announces a longer interval, this
/// value applies instead.
const LONGEST_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Detects that a server has stopped sending heartbeats on one stream. Some servers send no
/// heartbeats and rely on gRPC keep-alive pings. The timeout therefore starts only once the server
/// announces a heartbeat interval or sends a heartbeat.
#[derive(Debug)]
pub(crate) struct Watchdog {
    /// Heartbeat interval to assume if the server does not announce it.
    default_interval: Duration,
    interval: Option<Duration>,
    deadline: Option<Instant>,
}

impl Watchdog {
    pub(crate) fn new(default_interval: Duration) -> Self {
        Watchdog { default_interval, interval: None, deadline: None }
    }

    /// Records the heartbeat interval that the server announced. `None` or zero disables the
    /// timeout until a heartbeat arrives.
    pub(crate) fn announced(&mut self, interval: Option<Duration>, now: Instant) {
        self.interval = interval.filter(|interval| !interval.is_zero());
        self.received(now);
    }

    /// Records a heartbeat.
    pub(crate) fn record_heartbeat(&mut self, now: Instant) {
        self.interval.get_or_insert(self.default_interval);
        self.received(now);
    }

    /// Extends the deadline after any message.
    pub(crate) fn received(&mut self, now: Instant) {
        self.deadline = self
            .interval
            .map(|interval| now + interval.min(LONGEST_INTERVAL).saturating_mul(MISSED_HEARTBEATS));
    }

    /// Returns the time at which the stream counts as dead unless a message arrives.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadline_counts_from_last_message() {
        let start = Instant::now();
        let at = |seconds| Some(start + Duration::from_secs(seconds));
        let mut watchdog = Watchdog::new(Duration::from_secs(15));
        watchdog.received(start);
        assert_eq!(watchdog.deadline(), None, "no interval was announced");

        watchdog.record_heartbeat(start);
        assert_eq!(watchdog.deadline(), at(75));

        watchdog.announced(Some(Duration::from_secs(2)), start);
        assert_eq!(watchdog.deadline(), at(10));
        watchdog.received(start + Duration::from_secs(9));
        assert_eq!(watchdog.deadline(), at(19));

        watchdog.announced(Some(Duration::ZERO), start);
        assert_eq!(watchdog.deadline(), None);
    }
}
