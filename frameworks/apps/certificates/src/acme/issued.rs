//! A certificate from an authority, until it expires or is revoked.

use std::time::Duration;

use mezzo_apps_model::Timestamp;
use serde::{Deserialize, Serialize};

use crate::Certificate;

/// Pause after a failed revocation.
const REVOCATION_PAUSE: Duration = Duration::from_mins(15);

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Issued {
    pub certificate: Certificate,
    /// The directory of the authority that has issued the certificate.
    pub directory: String,
    pub renew_at: Timestamp,
    /// Set by a reissue. The certificate is revoked as soon as it no longer serves.
    #[serde(default)]
    pub revocation: Option<Revocation>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Revocation {
    Requested,
    Failed { time: Timestamp, error: String },
}

impl Issued {
    /// Returns whether the certificate may serve until its renewal, while `directory` is selected.
    pub fn is_current(&self, directory: &str) -> bool {
        self.directory == directory && self.revocation.is_none()
    }

    pub fn is_revocation_due(&self, now: Timestamp) -> bool {
        match self.revocation {
            None => false,
            Some(Revocation::Requested) => true,
            Some(Revocation::Failed { time, .. }) => {
                !(time..time.plus(REVOCATION_PAUSE)).contains(&now)
            }
        }
    }

    /// Returns the time of the last failed revocation.
    pub fn failed_at(&self) -> Option<Timestamp> {
        match self.revocation {
            Some(Revocation::Failed { time, .. }) => Some(time),
            _ => None,
        }
    }

    pub fn revocation_failure(&self) -> Option<String> {
        let Some(Revocation::Failed { time, error }) = &self.revocation else { return None };
        Some(format!(
            "could not revoke an earlier certificate at {}: {error}; the next attempt is after {}, or after `mezzo cluster acme --retry`",
            self.directory,
            time.plus(REVOCATION_PAUSE)
        ))
    }
}
