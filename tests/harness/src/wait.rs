//! Waits for something that another process makes true: [`Wait::until`], and its shorthands.

use std::fmt::Debug;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::timeouts::scaled_timeout;

/// Covers several elections or restarts on a busy machine.
const TIMEOUT_S: u64 = 120;
/// Most conditions hold within a few milliseconds.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// Many probes start a process, and take the processors from the daemons. The benchmarks of
/// recovery measure with this resolution.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The limits of a wait. The defaults suit most tests.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    pub timeout: Duration,
    /// The longest pause between two probes. Lower it to measure the time of the wait.
    pub pause_max: Duration,
}

impl Default for Wait {
    fn default() -> Self {
        Self { timeout: scaled_timeout(TIMEOUT_S), pause_max: PAUSE_MAX }
    }
}

impl Wait {
    /// Calls `probe` until it succeeds, and returns its value. To give up early, let the probe
    /// succeed with an inner error.
    ///
    /// # Errors
    /// Fails after the timeout, with `description` and the last error of the probe.
    pub fn until<T>(self, description: &str, mut probe: impl FnMut() -> Result<T>) -> Result<T> {
        let start = Instant::now();
        loop {
            // Read the clock first, so that a stall of this process is followed by another probe.
            let is_last = start.elapsed() >= self.timeout;
            match probe() {
                Ok(value) => return Ok(value),
                Err(error) if is_last => {
                    let seconds = self.timeout.as_secs();
                    return Err(error.context(format!("waited {seconds} s for {description}")));
                }
                Err(_) => std::thread::sleep(self.pause_after(start.elapsed())),
            }
        }
    }

    /// Returns a pause that grows with the wait, and prolongs the wait by at most a quarter.
    fn pause_after(self, waited: Duration) -> Duration {
        (waited / 4).max(PAUSE_MIN).min(self.pause_max)
    }
}

/// Runs [`Wait::until`] with the default limits.
pub fn retry<T>(description: &str, probe: impl FnMut() -> Result<T>) -> Result<T> {
    Wait::default().until(description, probe)
}

/// Like [`retry`], for a probe that returns `None` until the condition holds.
pub fn eventually<T>(description: &str, mut probe: impl FnMut() -> Option<T>) -> Result<T> {
    retry(description, || probe().context("the condition does not hold"))
}

/// Waits until `probe` returns `expected`.
///
/// # Panics
/// Panics after the default timeout, with the last value.
#[track_caller]
pub fn assert_becomes<T: PartialEq<E> + Debug, E: Debug>(
    description: &str,
    expected: E,
    probe: impl FnMut() -> T,
) {
    if let Err(error) = until_equal(Wait::default(), description, expected, probe) {
        panic!("{error:#}");
    }
}

fn until_equal<T: PartialEq<E> + Debug, E: Debug>(
    wait: Wait,
    description: &str,
    expected: E,
    mut probe: impl FnMut() -> T,
) -> Result<()> {
    wait.until(&format!("{description} to be {expected:?}"), || {
        let value = probe();
        ensure!(value == expected, "the last value was {value:?}");
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    const EXPIRED: Wait = Wait { timeout: Duration::ZERO, pause_max: PAUSE_MAX };

    #[test]
    fn returns_first_value_of_probe() {
        let mut results = [None, None, Some(3), Some(4)].into_iter();
        assert_eq!(eventually("a number", || results.next()?).unwrap(), 3);
    }

    #[test]
    fn probes_once_more_after_timeout() {
        assert_eq!(EXPIRED.until("a number", || Ok(1)).unwrap(), 1);
    }

    #[test]
    fn timeout_names_description_and_last_error() {
        let wait = Wait { timeout: 4 * PAUSE_MIN, ..Wait::default() };
        let mut probes = 0;
        let result: Result<()> = wait.until("the leader", || {
            probes += 1;
            bail!("probe {probes} failed")
        });

        let expected = format!("waited 0 s for the leader: probe {probes} failed");
        assert_eq!(format!("{:#}", result.unwrap_err()), expected);
    }

    #[test]
    fn timeout_names_expected_and_last_value() {
        let error = until_equal(EXPIRED, "the count", 2, || 1).unwrap_err();
        let expected = "waited 0 s for the count to be 2: the last value was 1";
        assert_eq!(format!("{error:#}"), expected);
    }

    #[test]
    fn assertion_passes_over_other_values() {
        let mut values = 0..5;
        assert_becomes("the count", Some(2), || values.next());
        assert_eq!(values.next(), Some(3));
    }

    #[test]
    fn pause_grows_up_to_its_maximum() {
        let pause = |waited_ms| Wait::default().pause_after(Duration::from_millis(waited_ms));
        assert_eq!([0, 200, 60_000].map(pause), [PAUSE_MIN, Duration::from_millis(50), PAUSE_MAX]);
    }
}
