//! The order in which a request tries mirrors, and its retries.

use std::collections::VecDeque;

use tokio::time::sleep;

use super::endpoint::Endpoint;
use super::hosts::Capability;
use super::{RegistryError, RegistryFault, Repository};
use crate::pull::PullError;

/// Maximum number of consecutive retries of a request. The count starts again when an attempt
/// receives new data.
pub(super) const RETRIES_MAX: u32 = 5;

/// The attempts of one request. A *round* tries each mirror and then the registry. Another round
/// follows if the last endpoint had a transient failure, or if any holder of a built image had one.
pub(super) struct Attempts<'a> {
    repository: &'a Repository,
    capability: Capability,
    /// The endpoints that this round has not tried yet.
    untried: VecDeque<&'a Endpoint>,
    retries: u32,
    /// The failure that decides on the next round, and that the requester sees.
    last_error: RegistryError,
    has_round_failed: bool,
    has_reported_retry: bool,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(repository: &'a Repository, capability: Capability) -> Attempts<'a> {
        let host = repository.host.clone();
        let mut attempts = Attempts {
            repository,
            capability,
            untried: VecDeque::new(),
            retries: 0,
            last_error: RegistryError { host, fault: RegistryFault::NoCapableHost },
            has_round_failed: false,
            has_reported_retry: false,
        };
        attempts.start_round();

        // Skip mirrors that were unreachable earlier in this pull, so that they do not delay every
        // request. Always keep the last endpoint, which is normally the registry itself.
        let last = attempts.untried.pop_back();
        attempts.untried.retain(|mirror| !mirror.is_unreachable());
        attempts.untried.extend(last);
        attempts
    }

    /// Returns the next endpoint, after a delay if it starts a new round. Fails if no attempt is
    /// left.
    pub(super) async fn next(&mut self) -> Result<&'a Endpoint, PullError> {
        if self.untried.is_empty()
            && self.last_error.fault.is_transient()
            && self.retries < self.repository.retries_max
        {
            self.repository.reporter.set_retrying(Some(self.error().to_string()));
            self.has_reported_retry = true;
            sleep(self.repository.config.retry_delay.saturating_mul(1 << self.retries)).await;
            self.retries += 1;
            self.start_round();
        }
        self.untried.pop_front().ok_or_else(|| self.error())
    }

    pub(super) fn record_failure(&mut self, endpoint: &Endpoint, fault: RegistryFault) {
        if matches!(fault, RegistryFault::Network(_) | RegistryFault::Stalled(_)) {
            endpoint.set_unreachable();
        }
        let error = RegistryError { host: endpoint.host().to_owned(), fault };
        tracing::info!(%error, "a request to an image registry failed");

        let is_outweighed = self.repository.has_holders
            && self.has_round_failed
            && weight(&error.fault) < weight(&self.last_error.fault);
        if !is_outweighed {
            self.last_error = error;
        }
        self.has_round_failed = true;
    }

    /// Resets the retry count after an attempt received new data, so that a long download survives
    /// any number of interruptions.
    pub(super) fn made_progress(&mut self) {
        self.retries = 0;
    }

    fn error(&self) -> PullError {
        let error = self.last_error.clone();
        if self.repository.has_holders {
            return PullError::Holder(error.into());
        }
        PullError::Registry(error)
    }

    fn start_round(&mut self) {
        self.has_round_failed = false;
        let endpoints = self.repository.endpoints.iter();
        self.untried =
            endpoints.filter(|endpoint| endpoint.has_capability(self.capability)).collect();
    }
}

impl Drop for Attempts<'_> {
    fn drop(&mut self) {
        if self.has_reported_retry {
            self.repository.reporter.set_retrying(None);
        }
    }
}

/// Ranks the failures of holders. An image counts as missing only if each holder says so.
fn weight(fault: &RegistryFault) -> u8 {
    match fault {
        RegistryFault::NotFound { .. } | RegistryFault::DigestNotFound { .. } => 0,
        fault if fault.is_transient() => 2,
        _ => 1,
    }
}
