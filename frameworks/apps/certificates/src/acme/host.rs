//! The stored certificate, order and backoff of one host.

use std::time::Duration;

use mezzo_apps_model::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{Certificate, FailureKind, Order};

/// Delays after consecutive failures. The last delay repeats.
const DELAYS: [Duration; 6] = [
    Duration::from_secs(15),
    Duration::from_mins(2),
    Duration::from_mins(15),
    Duration::from_mins(45),
    Duration::from_hours(1),
    DELAY_MAX,
];
const DELAY_MAX: Duration = Duration::from_hours(3);
/// Maximum number of failures in an hour, even if an operator asks for retries. Let's Encrypt
/// allows five.
const HOURLY_FAILURES_MAX: usize = 4;
/// Maximum length of a stored error. It may quote the response of any web server.
const ERROR_CHARS_MAX: usize = 500;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Issued {
    pub certificate: Certificate,
    /// The directory of the authority that has issued the certificate.
    directory: String,
    renew_at: Timestamp,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Host {
    pub issued: Option<Issued>,
    pub order: Option<Order>,
    /// The reason for the last failure, until an order succeeds.
    pub error: Option<String>,
    /// Number of consecutive failures, up to the number of delays.
    failures: usize,
    /// Times of the latest failures, oldest first.
    failed_at: Vec<Timestamp>,
}

impl Host {
    /// Returns the time of the next job. A certificate of another authority, such as a test
    /// service, is replaced at once.
    pub fn due(&self, directory: &str) -> Timestamp {
        let current = self.issued.as_ref().filter(|issued| issued.directory == directory);
        let mut due = current.map(|issued| issued.renew_at).unwrap_or_default();
        if let Some(last) = self.failed_at.last()
            && let Some(delay) = DELAYS.iter().take(self.failures).max()
        {
            due = due.max(last.plus(*delay));
        }
        if let Some(oldest) = self.failed_at.iter().nth_back(HOURLY_FAILURES_MAX - 1) {
            due = due.max(oldest.plus(Duration::from_hours(1)));
        }
        due
    }

    /// Returns the time until which the record saves an order or enforces a delay, if its route
    /// returns.
    pub fn useful_until(&self) -> Timestamp {
        let expiry = self.issued.as_ref().map(|issued| issued.certificate.not_after);
        expiry.max(self.failed_at.last().map(|last| last.plus(DELAY_MAX))).unwrap_or_default()
    }

    pub fn succeed(&mut self, now: Timestamp, certificate: Certificate, directory: String) {
        let renew_at = certificate.renewal_time(now);
        *self =
            Host { issued: Some(Issued { certificate, directory, renew_at }), ..Host::default() };
    }

    pub fn fail(&mut self, now: Timestamp, kind: FailureKind, message: &str) {
        self.error = Some(message.chars().take(ERROR_CHARS_MAX).collect());
        self.failures = DELAYS.len().min(self.failures + 1);
        self.failed_at.push(now);
        if self.failed_at.len() > HOURLY_FAILURES_MAX {
            self.failed_at.remove(0);
        }
        match kind {
            FailureKind::Temporary => {}
            FailureKind::RateLimited => self.failures = DELAYS.len(),
            FailureKind::Rejected => self.order = None,
        }
    }

    pub fn reset_delay(&mut self) {
        self.failures = 0;
    }

    /// Keeps a clock that has jumped back from extending the delay.
    pub fn clamp_times(&mut self, now: Timestamp) {
        for time in &mut self.failed_at {
            *time = now.min(*time);
        }
    }

    /// Drops the order and the failures, which belong to an account.
    pub fn leave_account(&mut self) {
        *self = Host { issued: self.issued.take(), ..Host::default() };
    }
}
