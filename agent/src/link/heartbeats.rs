//! Notices overdue heartbeats of the master, and asks the other masters for a new leader only then.
//!
//! Permanent long polls would give each follower a connection to every agent.

use std::future::pending;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

/// Time by which a heartbeat must be late. An election takes longer, so the long poll is open when
/// it ends.
const GRACE: Duration = Duration::from_millis(500);
/// Time in which a master normally answers a registration, also when many agents register after an
/// election.
const REGISTRATION_GRACE: Duration = Duration::from_secs(2);
/// Upper limit for the interval that a master announces. The connection's keepalive notices a
/// longer silence.
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Interval at which the agent decides whether it still needs the long poll. A busy leader's
/// heartbeats are often late, and each new poll costs the followers a TLS handshake.
const POLL_DURATION: Duration = Duration::from_secs(20);

/// The time at which the next heartbeat of one link is overdue.
#[derive(Debug)]
pub(super) struct Heartbeats {
    /// `None` if the master sends no heartbeats.
    deadline: watch::Sender<Option<Deadline>>,
}

#[derive(Debug, Clone, Copy)]
struct Deadline {
    last_message: Instant,
    silence_max: Duration,
}

impl Deadline {
    fn after(silence_max: Duration) -> Self {
        Self { last_message: Instant::now(), silence_max }
    }
}

impl Heartbeats {
    /// Starts the timer for a new link, because the master can also fail before it answers the
    /// registration.
    pub(super) fn new() -> Self {
        Self { deadline: watch::Sender::new(Some(Deadline::after(REGISTRATION_GRACE))) }
    }

    /// Records the time until the next heartbeat. 0 means that no heartbeat follows.
    pub(super) fn expect_in(&self, interval_ms: u64) {
        let interval = Duration::from_millis(interval_ms).min(INTERVAL_MAX);
        self.deadline.send_replace((interval_ms > 0).then(|| Deadline::after(interval + GRACE)));
    }

    /// Restarts the timer, because the master omits heartbeats while other messages flow.
    pub(super) fn message_received(&self) {
        self.deadline.send_modify(|deadline| {
            if let Some(deadline) = deadline {
                deadline.last_message = Instant::now();
            }
        });
    }

    /// Runs `poll` whenever a heartbeat is overdue, and returns its first result. Cancel-safe.
    pub(super) async fn when_overdue<F: Future>(&self, poll: impl Fn() -> F) -> F::Output {
        loop {
            self.overdue().await;
            if let Ok(output) = timeout(POLL_DURATION, poll()).await {
                return output;
            }
        }
    }

    async fn overdue(&self) {
        let mut deadlines = self.deadline.subscribe();
        loop {
            let Some(deadline) = *deadlines.borrow_and_update() else { return pending().await };
            let due = deadline.last_message + deadline.silence_max;
            if timeout_at(due, deadlines.changed()).await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn polls_only_after_a_heartbeat_is_overdue() {
        let heartbeats = Heartbeats::new();
        heartbeats.expect_in(u64::MAX);
        let mut polled = std::pin::pin!(heartbeats.when_overdue(|| ready(Instant::now())));
        assert_eq!(polled.as_mut().now_or_never(), None);
        let last_heartbeat = Instant::now();
        heartbeats.expect_in(1);
        assert!(polled.await > last_heartbeat + GRACE);

        let last_message = Instant::now();
        heartbeats.message_received();
        assert!(heartbeats.when_overdue(|| ready(Instant::now())).await > last_message + GRACE);
    }
}
