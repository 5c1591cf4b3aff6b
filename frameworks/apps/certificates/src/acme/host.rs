//! The stored certificates, order and backoff of one host.

use std::time::Duration;

use mezzo_apps_model::Timestamp;
use mezzo_router_protocol::Pem;
use serde::{Deserialize, Serialize};

use super::issued::{Issued, Revocation};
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
/// Maximum number of failures after which the next attempt is near enough to wait for.
const AWAITED_FAILURES_MAX: usize = 2;
/// Maximum length of a stored error. It may quote the response of any web server.
const ERROR_CHARS_MAX: usize = 500;
/// Maximum number of replaced certificates that a host keeps until they expire. Renewals need one
/// place, and each further authority two. Beyond the limit, the oldest certificate is forgotten,
/// and cannot be revoked.
const KEPT_MAX: usize = 16;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Host {
    /// The certificate that the host's routes serve.
    pub issued: Option<Issued>,
    /// The replaced certificates that are still valid, oldest first. They save an order after a
    /// return to their authority, and a reissue must revoke them.
    #[serde(default)]
    kept: Vec<Issued>,
    pub order: Option<Order>,
    /// The reason for the last failure, until an order succeeds.
    pub error: Option<String>,
    /// True if the last failure may pass without a remedy.
    #[serde(default)]
    is_error_temporary: bool,
    /// Number of consecutive failures, up to the number of delays.
    failures: usize,
    /// Times of the latest failures, oldest first.
    failed_at: Vec<Timestamp>,
}

impl Host {
    /// Returns the time of the next job. A certificate of another authority, or a certificate to
    /// revoke, is replaced at once.
    pub fn due(&self, directory: &str) -> Timestamp {
        let current = self.issued.as_ref().filter(|issued| issued.is_current(directory));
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
        let expiry = self.certificates().map(|issued| issued.certificate.not_after).max();
        expiry.max(self.failed_at.last().map(|last| last.plus(DELAY_MAX))).unwrap_or_default()
    }

    pub fn succeed(&mut self, now: Timestamp, certificate: Certificate, directory: String) {
        let renew_at = certificate.renewal_time(now);
        self.replace(Some(Issued { certificate, directory, renew_at, revocation: None }));
    }

    pub fn fail(&mut self, now: Timestamp, kind: FailureKind, message: &str) {
        self.error = Some(shorten(message));
        self.is_error_temporary = kind == FailureKind::Temporary;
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

    /// Returns whether the order has failed, but may soon succeed without a remedy.
    pub fn may_recover_soon(&self) -> bool {
        self.is_error_temporary && self.failed_at.len().max(self.failures) <= AWAITED_FAILURES_MAX
    }

    /// Returns the time of the last failure since the last certificate.
    pub fn last_failure(&self) -> Option<Timestamp> {
        self.failed_at.last().copied()
    }

    /// Makes the failed order and the failed revocations due.
    pub fn reset_delay(&mut self) {
        self.failures = 0;
        for kept in self.kept.iter_mut().filter(|kept| kept.revocation.is_some()) {
            kept.revocation = Some(Revocation::Requested);
        }
    }

    /// Keeps a clock that has jumped back from extending the delay.
    pub fn clamp_times(&mut self, now: Timestamp) {
        for time in &mut self.failed_at {
            *time = now.min(*time);
        }
    }

    /// Drops the order and the failures, which belong to an account.
    pub fn forget_attempts(&mut self) {
        let Host { issued, kept, .. } = std::mem::take(self);
        *self = Host { issued, kept, ..Host::default() };
    }

    pub fn certificates(&self) -> impl Iterator<Item = &Issued> {
        self.issued.iter().chain(&self.kept)
    }

    pub fn has_certificate_from(&self, directory: &str) -> bool {
        self.certificates().any(|issued| issued.directory == directory)
    }

    /// Returns the certificates that no route serves.
    pub fn kept(&self) -> &[Issued] {
        &self.kept
    }

    /// Drops the kept certificates that have expired, and returns whether there were any.
    pub fn drop_expired(&mut self, now: Timestamp) -> bool {
        self.kept.extract_if(.., |kept| kept.certificate.has_expired(now)).count() > 0
    }

    /// Serves a kept certificate of `directory` if that saves an order. Returns whether it does.
    pub fn return_to(&mut self, directory: &str) -> bool {
        if self.issued.as_ref().is_some_and(|issued| issued.is_current(directory)) {
            return false;
        }
        let Some(index) = self.kept.iter().rposition(|kept| kept.is_current(directory)) else {
            return false;
        };

        let kept = self.kept.remove(index);
        self.replace(Some(kept));
        true
    }

    /// Marks all certificates for revocation. An open order continues, because no router has seen
    /// its key.
    pub fn reissue(&mut self) {
        for issued in self.issued.iter_mut().chain(&mut self.kept) {
            issued.revocation = Some(Revocation::Requested);
        }
        self.reset_delay();
    }

    pub fn awaits_revocation(&self) -> bool {
        self.certificates().any(|issued| issued.revocation.is_some())
    }

    /// Lets the revocation start without a successor, for a host that no route needs. Returns
    /// whether a revocation was waiting.
    pub fn withdraw(&mut self) -> bool {
        let is_waiting = self.issued.as_ref().is_some_and(|issued| issued.revocation.is_some());
        if is_waiting {
            self.replace(None);
        }
        is_waiting
    }

    pub fn finish_revocation(&mut self, time: Timestamp, pem: &Pem, error: Option<&str>) {
        let Some(index) = self.kept.iter().position(|kept| kept.certificate.pem == *pem) else {
            return;
        };
        if let Some(error) = error.map(shorten) {
            self.kept[index].revocation = Some(Revocation::Failed { time, error });
        } else {
            self.kept.remove(index);
        }
    }

    fn replace(&mut self, successor: Option<Issued>) {
        self.kept.extend(std::mem::replace(&mut self.issued, successor));
        if self.kept.len() > KEPT_MAX {
            self.kept.remove(0);
        }
        self.forget_attempts();
    }
}

fn shorten(error: &str) -> String {
    error.chars().take(ERROR_CHARS_MAX).collect()
}
