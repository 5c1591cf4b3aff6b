//! Rate-limited logging of client errors.

use std::time::{Duration, Instant};

use crate::log::say;

/// Minimum time between two lines.
const PAUSE: Duration = Duration::from_secs(10);

/// Time of the last line, and the number of lines suppressed since then.
#[derive(Debug, Default)]
pub(crate) struct Complaints {
    last: Option<Instant>,
    withheld: u64,
}

impl Complaints {
    /// Logs the message, or counts it as suppressed.
    pub fn complain(&mut self, now: Instant, message: std::fmt::Arguments<'_>) {
        match self.admit(now) {
            None => {}
            Some(0) => say(message),
            Some(withheld) => say(format_args!("{message} ({withheld} similar lines suppressed)")),
        }
    }

    /// Returns the number of suppressed lines if a line may be written now.
    fn admit(&mut self, now: Instant) -> Option<u64> {
        if self.last.is_some_and(|last| now.saturating_duration_since(last) < PAUSE) {
            self.withheld += 1;
            return None;
        }
        self.last = Some(now);
        Some(std::mem::take(&mut self.withheld))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_once_per_interval_and_counts_suppressed_lines() {
        let mut complaints = Complaints::default();
        let begin = Instant::now();
        assert_eq!(complaints.admit(begin), Some(0));
        for _ in 0..1000 {
            assert_eq!(complaints.admit(begin + PAUSE / 2), None);
        }
        assert_eq!(complaints.admit(begin + PAUSE), Some(1000));
        assert_eq!(complaints.admit(begin + 3 * PAUSE), Some(0));
    }
}
