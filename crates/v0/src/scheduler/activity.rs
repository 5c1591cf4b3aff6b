//! Keeps a session alive after its link has closed. The last calls of a driver that exits, such as
//! TEARDOWN, travel on another connection.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

/// The wait counts ticks instead of using a deadline. A stall of the master, during which calls
/// stay unread, then counts as only one tick.
const TICK: Duration = Duration::from_millis(100);
/// Number of consecutive ticks without a call that end the wait.
const IDLE_TICKS: u32 = 10;
/// Limit of the wait for a driver that keeps calling.
const TICKS_MAX: u32 = 100;

/// The recent calls of one driver.
#[derive(Default)]
pub(super) struct Activity {
    calls_in_progress: AtomicUsize,
    has_call_ended: AtomicBool,
}

/// Marks a call as in progress until it is dropped.
pub(super) struct CallGuard<'a>(&'a Activity);

impl Activity {
    pub(super) fn begin_call(&self) -> CallGuard<'_> {
        self.calls_in_progress.fetch_add(1, Ordering::SeqCst);
        CallGuard(self)
    }

    /// Waits until no call has been in progress for a second, but for at most ten seconds.
    pub(super) async fn wait_until_idle(&self) {
        let mut idle_ticks = 0;
        for _ in 0..TICKS_MAX {
            tokio::time::sleep(TICK).await;
            let is_active = self.calls_in_progress.load(Ordering::SeqCst) > 0
                || self.has_call_ended.swap(false, Ordering::SeqCst);
            idle_ticks = if is_active { 0 } else { idle_ticks + 1 };
            if idle_ticks == IDLE_TICKS {
                return;
            }
        }
    }
}

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        self.0.has_call_ended.store(true, Ordering::SeqCst);
        self.0.calls_in_progress.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, advance};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn stall_counts_as_one_tick() {
        let activity = Activity::default();
        let stall = Duration::from_secs(60);
        let start = Instant::now();
        tokio::join!(activity.wait_until_idle(), advance(stall));
        assert_eq!(start.elapsed(), stall + TICK * (IDLE_TICKS - 1));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_call_extends_the_wait_up_to_its_limit() {
        let activity = Activity::default();
        let _call = activity.begin_call();
        let start = Instant::now();
        activity.wait_until_idle().await;
        assert_eq!(start.elapsed(), TICK * TICKS_MAX);
    }
}
