//! Detects and reports slow syncs.

use std::fmt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Duration from which a sync counts as slow. A healthy disk takes milliseconds.
const SLOW_SYNC: Duration = Duration::from_secs(1);

/// Time for which the disk still counts as slow after a slow sync has ended, unless a fast sync
/// follows sooner. This is also the minimum interval between warnings about a slow disk.
const SLOWNESS_WINDOW: Duration = Duration::from_secs(60);

/// Details of a slow disk, displayed as a message for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Slowness {
    pub dir: PathBuf,
    /// Duration of the sync, or its elapsed time if it is still running.
    pub duration: Duration,
    /// True if the sync is still running.
    pub is_running: bool,
}

impl fmt::Display for Slowness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dir = self.dir.display();
        let seconds = self.duration.as_secs_f64();
        if self.is_running {
            write!(f, "the disk of {dir} is slow: a sync has been running for {seconds:.1} s")?;
        } else {
            write!(f, "the disk of {dir} is slow: its latest sync took {seconds:.1} s")?;
        }
        f.write_str("; writes are delayed, nothing is lost, no restart is needed")
    }
}

/// Tracks the sync durations of one store. The caller supplies the time.
#[derive(Debug, Default)]
pub(crate) struct SyncLatency {
    /// Start times of the running syncs, at most one per thread.
    running: Vec<Instant>,
    /// End time and duration of the latest sync.
    latest: Option<(Instant, Duration)>,
    last_warning: Option<Instant>,
    /// True if a slow-disk warning was logged and the disk's recovery has not been logged yet.
    recovery_unreported: bool,
}

impl SyncLatency {
    pub fn begin(&mut self, now: Instant) {
        self.running.push(now);
    }

    /// Records the end of the sync that started at `began`. Returns whether to log that the disk
    /// has recovered.
    pub fn end(&mut self, began: Instant, now: Instant) -> bool {
        if let Some(index) = self.running.iter().position(|other| *other == began) {
            self.running.swap_remove(index);
        }
        self.latest = Some((now, now.saturating_duration_since(began)));
        let recovered = self.recovery_unreported && self.slowness(now).is_none();
        self.recovery_unreported &= !recovered;
        recovered
    }

    /// Returns the elapsed time of the oldest running sync, if any.
    pub fn longest_running(&self, now: Instant) -> Option<Duration> {
        self.running.iter().min().map(|began| now.saturating_duration_since(*began))
    }

    /// Returns the duration of a current or recent slow sync, and whether it is still running.
    pub fn slowness(&self, now: Instant) -> Option<(Duration, bool)> {
        let is_slow = |duration: &Duration| *duration >= SLOW_SYNC;
        if let Some(duration) = self.longest_running(now).filter(is_slow) {
            return Some((duration, true));
        }
        let (ended, duration) = self.latest?;
        let is_recently_slow =
            is_slow(&duration) && now.saturating_duration_since(ended) < SLOWNESS_WINDOW;
        is_recently_slow.then_some((duration, false))
    }

    /// Returns whether to log a slow-disk warning now.
    pub fn should_warn(&mut self, now: Instant) -> bool {
        let warned_recently = self
            .last_warning
            .is_some_and(|warned| now.saturating_duration_since(warned) < SLOWNESS_WINDOW);
        if warned_recently || self.slowness(now).is_none() {
            return false;
        }
        self.last_warning = Some(now);
        self.recovery_unreported = true;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(began: Instant, seconds: f64) -> Instant {
        began + Duration::from_secs_f64(seconds)
    }

    #[test]
    fn running_sync_counts_as_slow_until_fast_sync_follows() {
        let mut latency = SyncLatency::default();
        let zero = Instant::now();
        latency.begin(zero);
        assert_eq!(latency.slowness(at(zero, 0.9)), None);
        assert!(!latency.should_warn(at(zero, 0.9)));

        assert_eq!(latency.slowness(at(zero, 3.0)), Some((Duration::from_secs(3), true)));
        assert!(latency.should_warn(at(zero, 3.0)));
        assert!(!latency.should_warn(at(zero, 4.0)), "a warning was logged recently");

        assert!(!latency.end(zero, at(zero, 5.0)), "a slow sync is no recovery");
        assert_eq!(latency.slowness(at(zero, 6.0)), Some((Duration::from_secs(5), false)));

        latency.begin(at(zero, 6.0));
        assert!(latency.end(at(zero, 6.0), at(zero, 6.1)), "the disk has recovered");
        assert_eq!(latency.slowness(at(zero, 6.1)), None);

        latency.begin(at(zero, 7.0));
        assert!(!latency.end(at(zero, 7.0), at(zero, 7.1)), "the recovery is logged only once");
    }

    #[test]
    fn slowness_and_warning_limit_expire_after_a_minute() {
        let mut latency = SyncLatency::default();
        let zero = Instant::now();
        latency.begin(zero);
        latency.end(zero, at(zero, 2.0));
        assert!(latency.should_warn(at(zero, 2.0)));
        assert!(latency.slowness(at(zero, 61.9)).is_some());
        assert_eq!(latency.slowness(at(zero, 62.1)), None);
        latency.begin(at(zero, 70.0));
        assert!(latency.should_warn(at(zero, 72.0)));
    }

    #[test]
    fn the_oldest_of_several_syncs_counts() {
        let mut latency = SyncLatency::default();
        let zero = Instant::now();
        latency.begin(zero);
        latency.begin(at(zero, 1.0));
        assert_eq!(latency.longest_running(at(zero, 2.0)), Some(Duration::from_secs(2)));
        latency.end(zero, at(zero, 2.0));
        assert_eq!(latency.longest_running(at(zero, 2.0)), Some(Duration::from_secs(1)));
    }

    #[test]
    fn message_names_directory_duration_and_effect() {
        let slow = Slowness {
            dir: "/data/store".into(),
            duration: Duration::from_millis(3240),
            is_running: true,
        };
        assert_eq!(
            slow.to_string(),
            "the disk of /data/store is slow: a sync has been running for 3.2 s; writes are \
             delayed, nothing is lost, no restart is needed"
        );

        let ended = Slowness { is_running: false, ..slow };
        assert!(
            ended.to_string().contains("is slow: its latest sync took 3.2 s; writes"),
            "{ended}"
        );
    }
}
