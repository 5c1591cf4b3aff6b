//! The minimum speed of a download.

use std::time::Duration;

use crate::error::FetchFault;

/// Checks the speed of a connection over consecutive periods.
///
/// Only time spent waiting for the server counts, so a slow disk is not blamed on the server.
/// Timing starts with the first bytes of the response, so the server may take time to prepare it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SpeedCheck {
    period: Duration,
    /// Minimum speed, in bytes per second.
    minimum: u64,
    waited: Duration,
    received: u64,
}

impl SpeedCheck {
    pub(crate) fn new(period: Duration, minimum: u64) -> SpeedCheck {
        SpeedCheck { period, minimum, waited: Duration::ZERO, received: 0 }
    }

    /// Starts a new measurement period.
    pub(crate) fn restart(&mut self) {
        self.waited = Duration::ZERO;
        self.received = 0;
    }

    /// Records that `bytes` arrived after a wait of `waited`. Fails if the download is below the
    /// minimum speed.
    pub(crate) fn record(&mut self, waited: Duration, bytes: u64) -> Result<(), FetchFault> {
        if self.received > 0 {
            self.waited += waited;
        }
        self.received += bytes;
        if self.waited < self.period {
            return Ok(());
        }

        let SpeedCheck { minimum, waited, received, .. } = *self;
        let speed = (received as f64 / waited.as_secs_f64()) as u64;
        if speed < minimum {
            return Err(FetchFault::TooSlow { received, seconds: waited.as_secs(), minimum });
        }
        self.restart();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn refuses_a_server_that_sends_single_bytes() {
        let mut speed_check = SpeedCheck::new(60 * SECOND, 1024);
        for _ in 0..3 {
            speed_check
                .record(20 * SECOND, 1)
                .expect("a minute has not passed since the first byte");
        }
        let message = speed_check.record(20 * SECOND, 1).expect_err("too slow").to_string();
        assert_eq!(
            message,
            "the server sent 4 bytes in 60 seconds, and downloads slower than 1024 bytes per second are aborted; use a faster server"
        );
    }

    #[test]
    fn accepts_the_minimum_speed_late_answers_and_pauses() {
        let mut speed_check = SpeedCheck::new(60 * SECOND, 1024);
        speed_check.record(59 * SECOND, 1).expect("a late answer");
        for _ in 0..600 {
            speed_check.record(SECOND, 1024).expect("the minimum speed");
        }
        for _ in 0..10 {
            speed_check.record(50 * SECOND, 60 << 10).expect("the minimum speed on average");
        }

        // A fast period does not make up for a later slow period.
        speed_check.record(SECOND, 1 << 40).expect("fast");
        let is_too_slow = (0..10).any(|_| speed_check.record(59 * SECOND, 1).is_err());
        assert!(is_too_slow);
    }
}
