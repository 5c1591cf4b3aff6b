//! A timer that a loop reuses.

use std::future::pending;
use std::pin::Pin;

use tokio::time::{Instant, Sleep, sleep_until};

/// A timer that stays registered with the runtime between waits.
///
/// A new [`Sleep`] takes the lock of tokio's timer wheel twice, and may wake another thread.
/// Keeping or postponing the deadline of a registered timer does neither.
#[derive(Debug, Default)]
pub struct Timer(Option<Pin<Box<Sleep>>>);

impl Timer {
    /// Waits until `deadline`, or for ever without a deadline. Cancel-safe.
    pub async fn until(&mut self, deadline: Option<Instant>) {
        let Some(deadline) = deadline else { return pending().await };
        let sleep = self.0.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        if sleep.deadline() != deadline {
            sleep.as_mut().reset(deadline);
        }
        sleep.await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn timer_follows_its_latest_deadline() {
        let mut timer = Timer::default();
        let now = Instant::now();
        let later = Some(now + Duration::from_secs(3600));
        for deadline in [later, None, later] {
            timeout(Duration::ZERO, timer.until(deadline)).await.unwrap_err();
            timer.until(Some(now)).await;
        }
    }
}
