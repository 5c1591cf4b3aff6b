//! Work for the shell, and its results.

use mezzo_router_protocol::{Challenge, Pem};
use serde::{Deserialize, Serialize};

use crate::{Account, Certificate, SecretCopy, SecretId};

/// A request to another server. The shell must answer each job with one [`JobOutcome`] within a
/// bounded time.
#[derive(Debug)]
pub enum CertificateJob {
    /// Creates an order and a private key, but does not start the validation.
    Open { host: String, account: Account },
    /// Takes an order from any of its states to the certificate.
    Finish { host: String, account: Account, order: Order },
    /// Revokes the first certificate in `pem`. The account may be missing, because old records have
    /// no account at a former authority.
    Revoke { host: String, account: Option<Account>, pem: Pem },
    /// Reads a secret from the masters.
    Load(SecretId),
}

impl CertificateJob {
    /// Returns the host whose record must be stored before the job starts.
    pub(crate) fn host(&self) -> Option<&str> {
        match self {
            CertificateJob::Open { host, .. }
            | CertificateJob::Finish { host, .. }
            | CertificateJob::Revoke { host, .. } => Some(host),
            CertificateJob::Load(_) => None,
        }
    }
}

/// An open order. It is stored before the validation starts, so that the next leader can finish it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Order {
    pub url: String,
    /// The private key of the future certificate.
    pub key: Pem,
    /// `None` if the authority remembers an earlier validation.
    pub challenge: Option<Challenge>,
}

/// The result of a [`CertificateJob`].
#[derive(Debug)]
pub enum JobOutcome {
    Opened { host: String, order: Order },
    Issued { host: String, certificate: Certificate },
    OrderFailed { host: String, kind: FailureKind, message: String },
    Revoked { host: String, pem: Pem },
    RevocationFailed { host: String, pem: Pem, message: String },
    Loaded { id: SecretId, copy: SecretCopy },
    LoadFailed { id: SecretId, message: String },
}

/// The effect of a failure on the next attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The next attempt continues the order, for which the authority may already have issued a
    /// certificate.
    Temporary,
    /// Like `Temporary`, with the longest delay.
    RateLimited,
    /// The next attempt needs a new order.
    Rejected,
}
