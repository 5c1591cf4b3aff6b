//! Limits the CPU time of all measurements together.

use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mezzo_clock::Clock;
use mezzo_limits::{Rate, TokenBucket};
use parking_lot::Mutex;

/// Number of files, descriptors and mappings to visit. A cached file takes a few microseconds.
const VISITS: Rate =
    Rate { per_second: NonZeroU64::new(25_000).expect("is not zero"), burst: 250_000 };
/// Number of visits that are paid for at once, and afterwards. So small sandboxes never wait behind
/// large sandboxes.
const BATCH: u64 = 512;
/// Pause of a measurement that finds the budget used up.
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Pace {
    clock: Clock,
    bucket: Mutex<TokenBucket>,
    is_urgent: AtomicBool,
}

impl Pace {
    pub(super) fn new() -> Self {
        Pace { clock: Clock::start(), bucket: Mutex::default(), is_urgent: AtomicBool::new(false) }
    }

    /// Lifts or restores the limit.
    pub(super) fn set_urgent(&self, is_urgent: bool) {
        self.is_urgent.store(is_urgent, Ordering::Relaxed);
    }

    /// Returns the function that one measurement calls before each visit. That function may sleep.
    pub(super) fn throttle(&self) -> impl FnMut() {
        let mut visits = 0;
        move || {
            visits += 1;
            while visits % BATCH == 0 && !self.pay() {
                std::thread::sleep(PAUSE);
            }
        }
    }

    fn pay(&self) -> bool {
        self.is_urgent.load(Ordering::Relaxed)
            || self.bucket.lock().try_take(self.clock.now().mono_ns, VISITS, BATCH)
    }
}
