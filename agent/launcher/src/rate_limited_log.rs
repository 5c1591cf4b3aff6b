//! Rate-limited logging of client errors.

use std::time::{Duration, Instant};

use crate::log::log_line;

/// Minimum time between two lines.
const INTERVAL: Duration = Duration::from_secs(10);

/// Time of the last line, and the number of lines suppressed since then.
#[derive(Debug, Default)]
pub(crate) struct RateLimitedLog {
    last_logged_at: Option<Instant>,
    suppressed: u64,
}

impl RateLimitedLog {
    /// Logs the message, or counts it as suppressed.
    pub fn log_limited(&mut self, now: Instant, message: std::fmt::Arguments<'_>) {
        match self.admit(now) {
            None => {}
            Some(0) => log_line(message),
            Some(suppressed) => {
                log_line(format_args!("{message} ({suppressed} similar lines suppressed)"));
            }
        }
    }

    /// Returns `None` if a line must be suppressed at `now`. Otherwise returns the number of lines
    /// suppressed since the last written line.
    fn admit(&mut self, now: Instant) -> Option<u64> {
        if self.last_logged_at.is_some_and(|last| now.saturating_duration_since(last) < INTERVAL) {
            self.suppressed += 1;
            return None;
        }
        self.last_logged_at = Some(now);
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_once_per_interval_and_counts_suppressed_lines() {
        let mut rate_limited_log = RateLimitedLog::default();
        let begin = Instant::now();
        assert_eq!(rate_limited_log.admit(begin), Some(0));
        for _ in 0..1000 {
            assert_eq!(rate_limited_log.admit(begin + INTERVAL / 2), None);
        }
        assert_eq!(rate_limited_log.admit(begin + INTERVAL), Some(1000));
        assert_eq!(rate_limited_log.admit(begin + 3 * INTERVAL), Some(0));
    }
}
