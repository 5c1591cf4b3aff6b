//! The reasons why the scheduler gets no certificate. No message contains a key.

use std::time::Duration;

use instant_acme::Problem;
use mezzo_apps_certificates::{CopyError, FailureKind, PEM_BYTES_MAX};
use mezzo_router::InvalidCertificate;
use mezzo_sdk::OperatorError;
use mezzo_telemetry::chain;

#[derive(Debug, thiserror::Error)]
pub(crate) enum PemError {
    #[error("the chain and the key have {0} bytes; the maximum is {PEM_BYTES_MAX}")]
    TooLarge(usize),
    #[error(transparent)]
    Invalid(#[from] InvalidCertificate),
}

/// The reason why a secret cannot be used as a certificate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error("the master did not answer in time; try again")]
    Timeout,
    /// The master's description of the cause and the remedy.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Request(OperatorError),
    #[error(transparent)]
    Pem(#[from] PemError),
    #[error(transparent)]
    Unfit(#[from] CopyError),
}

impl LoadError {
    pub(crate) fn is_temporary(&self) -> bool {
        matches!(self, Self::Timeout | Self::Request(_))
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum AcmeError {
    #[error("invalid --directory '{0}': must be a URL that starts with https://")]
    Directory(String),
    #[error("invalid --directory-ca: must contain CA certificates in PEM")]
    DirectoryCa,
    #[error("could not ask the master for the state of its secrets key")]
    Master(#[from] OperatorError),
    /// The master's description of the cause and the remedy.
    #[error("the masters cannot encrypt private keys: {0}")]
    MasterKey(String),
    #[error(
        "the app scheduler's connection to the masters is not encrypted; give them certificates with `mezzo certs`"
    )]
    Plaintext,
    #[error("the certificate authority did not finish within {} s", .0.as_secs())]
    Timeout(Duration),
    #[error("the certificate authority reports: {}", .0.detail.as_deref().unwrap_or("no details"))]
    Problem(Problem),
    /// The order has failed permanently, regardless of the type of the problem.
    #[error("the validation failed: {}{}", .0.detail.as_deref().unwrap_or("no details"), remedy(.0))]
    Validation(Problem),
    #[error("could not talk to the certificate authority: {}; check --directory, and --directory-ca if the server has a private CA", chain(.0))]
    Request(instant_acme::Error),
    #[error("the certificate authority offers no HTTP-01 challenge; use --certificate SECRET")]
    NoChallenge,
    #[error("the order has expired or was cancelled")]
    InvalidOrder,
    #[error(
        "the scheduler no longer has its account at this authority; ask the authority to revoke the certificate"
    )]
    NoAccount,
    #[error("could not parse the stored certificate")]
    StoredCertificate,
    #[error("could not create the certificate request")]
    Key(#[from] rcgen::Error),
    #[error("the issued certificate is unusable")]
    Pem(#[from] PemError),
}

impl From<instant_acme::Error> for AcmeError {
    fn from(error: instant_acme::Error) -> Self {
        match error {
            instant_acme::Error::Api(problem) => Self::Problem(problem),
            error => Self::Request(error),
        }
    }
}

impl AcmeError {
    pub(super) fn kind(&self) -> FailureKind {
        match self {
            Self::Problem(problem) => match type_of(problem) {
                "rateLimited" => FailureKind::RateLimited,
                "badNonce" | "serverInternal" => FailureKind::Temporary,
                _ => FailureKind::Rejected,
            },
            Self::Validation(_) | Self::NoChallenge | Self::InvalidOrder | Self::Key(_) => {
                FailureKind::Rejected
            }
            _ => FailureKind::Temporary,
        }
    }
}

/// Returns the name of an error type in RFC 8555, section 6.7.
pub(super) fn type_of(problem: &Problem) -> &str {
    problem.r#type.as_deref().unwrap_or_default().trim_start_matches("urn:ietf:params:acme:error:")
}

fn remedy(problem: &Problem) -> &'static str {
    match type_of(problem) {
        "connection" | "dns" | "incorrectResponse" | "unauthorized" => {
            "; check that the host's DNS records lead to port 80 of the routers"
        }
        _ => "",
    }
}
