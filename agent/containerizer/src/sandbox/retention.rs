//! The schedule for garbage collection of sandboxes.
//!
//! A sandbox is kept for some time after its run has ended. That time shrinks as the disk fills.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_types::Now;

/// The retention policy for sandboxes of ended runs.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Retention {
    /// Retention time if the disk is empty and `headroom` is 0.
    pub delay: Duration,
    /// Fraction of the disk to keep free, from 0 to 1.
    pub headroom: f64,
}

impl Retention {
    /// Returns the maximum age of a sandbox: `delay · max(0, 1 − headroom − disk_usage)` (Mesos,
    /// `docs/apps/containers.md`). `disk_usage` ranges from 0 to 1. A non-finite value counts
    /// as an empty disk, so a failed measurement deletes nothing early.
    pub fn allowed_age(&self, disk_usage: f64) -> Duration {
        let usage = if disk_usage.is_finite() { disk_usage.clamp(0.0, 1.0) } else { 0.0 };
        let fraction = (1.0 - self.headroom - usage).clamp(0.0, 1.0);
        Duration::try_from_secs_f64(self.delay.as_secs_f64() * fraction).unwrap_or(Duration::MAX)
    }
}

/// Ended runs, ordered by their end time. The collection has an entry for each sandbox on disk.
#[derive(Clone, Debug)]
pub struct Collection<K> {
    /// End times in monotonic nanoseconds, so that setting the wall clock does not age a sandbox.
    /// Runs that ended before this process started have negative times.
    ended: BTreeMap<K, i64>,
    by_time: BTreeSet<(i64, K)>,
}

impl<K> Default for Collection<K> {
    fn default() -> Self {
        Collection { ended: BTreeMap::new(), by_time: BTreeSet::new() }
    }
}

impl<K: Ord + Clone> Collection<K> {
    /// Adds a run that ended at `ended_unix_ns`. A time in the future counts as now. If a run is
    /// added twice, the later time wins.
    pub fn add(&mut self, now: Now, run: K, ended_unix_ns: i64) {
        let age = now.unix_ns.saturating_sub(ended_unix_ns).max(0);
        let mut end_time = monotonic(now).saturating_sub(age);
        if let Some(previous) = self.ended.get(&run) {
            self.by_time.remove(&(*previous, run.clone()));
            end_time = end_time.max(*previous);
        }
        self.by_time.insert((end_time, run.clone()));
        self.ended.insert(run, end_time);
    }

    /// Makes a run due for removal at any allowed age.
    pub fn expire(&mut self, run: K) {
        if let Some(previous) = self.ended.insert(run.clone(), i64::MIN) {
            self.by_time.remove(&(previous, run.clone()));
        }
        self.by_time.insert((i64::MIN, run));
    }

    /// Returns the number of sandboxes awaiting collection.
    pub fn len(&self) -> usize {
        self.ended.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ended.is_empty()
    }

    /// Removes and returns the oldest run if it is older than `allowed_age`.
    pub fn take_older(&mut self, now: Now, allowed_age: Duration) -> Option<K> {
        let (end_time, _) = self.by_time.first()?;
        if monotonic(now) < end_time.saturating_add(nanos(allowed_age)) {
            return None;
        }
        let (_, run) = self.by_time.pop_first()?;
        self.ended.remove(&run);
        Some(run)
    }

    /// Returns the monotonic time, in nanoseconds, at which the oldest run's sandbox becomes due
    /// for removal.
    pub fn poll_timeout(&self, allowed_age: Duration) -> Option<u64> {
        let (end_time, _) = self.by_time.first()?;
        Some(u64::try_from(end_time.saturating_add(nanos(allowed_age))).unwrap_or(0))
    }
}

fn monotonic(now: Now) -> i64 {
    i64::try_from(now.mono_ns).unwrap_or(i64::MAX)
}

fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);
    const MESOS: Retention = Retention { delay: WEEK, headroom: 0.1 };

    fn at(mono_s: u64, unix_s: i64) -> Now {
        Now { mono_ns: mono_s * 1_000_000_000, unix_ns: unix_s * 1_000_000_000 }
    }

    #[test]
    fn allowed_age_shrinks_as_disk_fills() {
        let share = |usage| MESOS.allowed_age(usage).as_secs_f64() / WEEK.as_secs_f64();
        for (usage, expected) in [(0.0, 0.9), (0.5, 0.4), (0.89, 0.01), (0.9, 0.0), (1.0, 0.0)] {
            assert!((share(usage) - expected).abs() < 1e-9, "{usage}: {}", share(usage));
        }
        // A failed measurement deletes nothing early.
        assert!((share(f64::NAN) - 0.9).abs() < 1e-9);
        let forever = Retention { delay: Duration::MAX, headroom: 0.0 };
        assert_eq!(forever.allowed_age(0.0), Duration::MAX);
    }

    #[test]
    fn takes_oldest_run_once_it_expires() {
        let mut runs = Collection::default();
        // `at(10, 1010)` is 10 s on the monotonic clock and 1010 s on the wall clock. The three
        // runs ended 5 s ago, 610 s ago and in the future.
        runs.add(at(10, 1010), "new", 1_005_000_000_000);
        runs.add(at(10, 1010), "old", 400_000_000_000);
        runs.add(at(10, 1010), "future", 9_999_000_000_000);

        let allowed_age = Duration::from_secs(100);
        assert_eq!(runs.poll_timeout(allowed_age), Some(0), "the oldest run should be overdue");
        assert_eq!(runs.take_older(at(10, 1010), allowed_age), Some("old"));
        assert_eq!(
            runs.take_older(at(104, 0), allowed_age),
            None,
            "the wall clock does not matter"
        );

        assert_eq!(runs.poll_timeout(allowed_age), Some(105_000_000_000));
        assert_eq!(runs.take_older(at(105, 0), allowed_age), Some("new"));
        assert_eq!(runs.take_older(at(105, 0), allowed_age), None);
        assert_eq!(
            runs.take_older(at(110, 0), allowed_age),
            Some("future"),
            "the age should count from the time the run was added"
        );
        assert!(runs.is_empty() && runs.poll_timeout(allowed_age).is_none());
    }

    #[test]
    fn keeps_latest_end_time_of_run_added_twice() {
        let mut runs = Collection::default();
        runs.add(at(10, 1010), "run", 500_000_000_000);
        runs.add(at(10, 1010), "run", 1_010_000_000_000);
        runs.add(at(10, 1010), "run", 500_000_000_000);
        assert_eq!(runs.len(), 1);
        assert_eq!(runs.poll_timeout(Duration::ZERO), Some(10_000_000_000));
    }

    proptest! {
        /// A fuller disk or a larger headroom never increases the allowed age.
        #[test]
        fn allowed_age_follows_mesos_formula(
            delay_s in 0u64..100_000_000,
            headroom in 0.0f64..=1.0,
            usage in 0.0f64..=1.0,
            other_fraction in 0.0f64..=1.0,
        ) {
            let delay = Duration::from_secs(delay_s);
            let age = Retention { delay, headroom }.allowed_age(usage);
            let expected = delay_s as f64 * (1.0 - headroom - usage).max(0.0);
            prop_assert!((age.as_secs_f64() - expected).abs() <= 1e-6 + expected * 1e-9);
            prop_assert!(age <= delay);
            let fuller = Retention { delay, headroom }.allowed_age(usage.max(other_fraction));
            let more_headroom =
                Retention { delay, headroom: headroom.max(other_fraction) }.allowed_age(usage);
            prop_assert!(fuller <= age && more_headroom <= age);
        }

        /// `take_older` returns each expired run exactly once, oldest first.
        #[test]
        fn takes_exactly_the_expired_runs(
            ends in proptest::collection::vec(0i64..1000, 0..40),
            elapsed_s in 0u64..2000,
            allowed_s in 0u64..1500,
        ) {
            let mut runs = Collection::default();
            for (run, end) in ends.iter().enumerate() {
                runs.add(at(0, 1000), run, end * 1_000_000_000);
            }

            let now = at(elapsed_s, -5);
            let mut taken = Vec::new();
            while let Some(run) = runs.take_older(now, Duration::from_secs(allowed_s)) {
                taken.push(run);
            }

            let is_expired = |end: &i64| 1000 + elapsed_s as i64 - end >= allowed_s as i64;
            let mut expected: Vec<usize> =
                (0..ends.len()).filter(|run| is_expired(&ends[*run])).collect();
            expected.sort_by_key(|run| (ends[*run], *run));
            prop_assert_eq!(&taken, &expected);
            prop_assert_eq!(runs.len(), ends.len() - taken.len());

            let next = runs.poll_timeout(Duration::from_secs(allowed_s));
            prop_assert!(next.is_none_or(|next| next > now.mono_ns));
        }
    }
}
