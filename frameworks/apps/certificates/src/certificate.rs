//! The facts about a certificate that decisions depend on.

use std::time::Duration;

use mezzo_apps_model::Timestamp;
use mezzo_router_protocol::Pem;
use mezzo_types::certificate_name_matches;
use serde::{Deserialize, Serialize};

/// Maximum size of a chain with its key.
pub const PEM_BYTES_MAX: usize = 16 << 10;

/// Maximum time before its expiry from which a certificate is reported.
const WARNING_PERIOD_MAX: Duration = Duration::from_hours(30 * 24);

/// A chain and key that the shell has parsed and checked.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Certificate {
    pub pem: Pem,
    /// Host names, and wildcards such as `*.example.org`.
    pub names: Vec<String>,
    /// `None` if the certificate names no issuer, or if its record is old.
    #[serde(default)]
    pub issuer: Option<String>,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
}

impl Certificate {
    pub(crate) fn covers(&self, host: &str) -> bool {
        self.names.iter().any(|name| certificate_name_matches(name, host))
    }

    /// Returns the time after two thirds of the lifetime. The lower bound keeps a backdated
    /// certificate, or a wrong clock, from causing one order after another.
    pub(crate) fn renewal_time(&self, received: Timestamp) -> Timestamp {
        let regular = self.not_before.plus(self.lifetime() * 2 / 3);
        regular.max(received.plus(self.not_after.since(received) / 2))
    }

    /// Returns whether half of the time for a renewal has passed, and at most a month is left.
    pub(crate) fn is_expiring(&self, now: Timestamp) -> bool {
        self.not_after.since(now) < WARNING_PERIOD_MAX.min(self.lifetime() / 6)
    }

    pub(crate) fn has_expired(&self, now: Timestamp) -> bool {
        self.not_after < now
    }

    fn lifetime(&self) -> Duration {
        self.not_after.since(self.not_before)
    }
}
