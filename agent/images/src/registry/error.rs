//! Errors of registries. They never quote a response body: a registry can redirect the agent to any
//! internal server, whose answer must not reach the requester.

use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use reqwest::StatusCode;
use tokio_rustls::rustls;
use tokio_rustls::rustls::CertificateError::{BadSignature, UnknownIssuer};

/// Maximum length of the reason in a network or TLS error. A TLS error quotes names from the peer's
/// certificate, which can be long.
const REASON_CHARS_MAX: usize = 200;

/// A registry request that failed on all mirrors and after all retries. Holds the last failure.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("could not pull from image registry {host}: {fault}")]
pub struct RegistryError {
    /// The host of the registry or mirror.
    pub host: String,
    /// The reason of the failure.
    pub fault: RegistryFault,
}

/// The reason why a request to a registry failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RegistryFault {
    #[error("the registry could not be reached: {0}; check the address and the network")]
    Network(String),

    #[error("the registry sent no data for {0:?}; check the registry and the network")]
    Stalled(Duration),

    #[error(
        "the registry failed the TLS handshake: {0}; add its CA certificate to the agent's hosts.toml"
    )]
    UnknownCa(String),

    #[error(
        "the registry failed the TLS handshake: {0}; check the registry's certificate chain and TLS settings"
    )]
    Tls(String),

    #[error("the registry does not use TLS; allow plain HTTP for it in the agent's hosts.toml")]
    PlainHttp,

    #[error("the registry has no {path} (HTTP 404); check the name and the tag of the image")]
    NotFound { path: String },

    #[error(
        "the registry has no {repository}@{digest} (HTTP 404); it may have deleted this version \
         of the image; push that version again, or deploy the current version of the tag"
    )]
    DigestNotFound { repository: String, digest: String },

    #[error(
        "the registry denied access to a request without credentials; check the name of the image, \
         or store credentials with `mezzo secret login REGISTRY`"
    )]
    LoginRequired,

    #[error(
        "the registry denied access with the given credentials; check the credentials and the name of the image"
    )]
    Denied,

    #[error(
        "the registry uses the token service {service} in another domain, so the agent did not send it the \
         credentials; if you trust that service, list it under token_services in the agent's \
         hosts.toml"
    )]
    ForeignTokenService { service: String },

    #[error(
        "the registry uses the token service {service}, which is in another domain and does not use TLS; if you \
         trust that service, list it under token_services in the agent's hosts.toml"
    )]
    PlainTokenService { service: String },

    #[error(
        "no host that the agent's hosts.toml lists for this registry has the capability that the \
         request needs; add 'pull' and 'resolve' to the capabilities of one of these hosts"
    )]
    NoCapableHost,

    #[error("the registry requires a login, but the credentials could not be read: {0}")]
    Credentials(CredentialsError),

    #[error(
        "the registry answered with HTTP status {0}; see the registry's log, or try again later"
    )]
    Status(u16),

    #[error(
        "the registry sent content for {path} that does not match its digest or size; push the image again"
    )]
    WrongContent { path: String },

    #[error("the registry could not resume the download of {path}; try again")]
    NotResumed { path: String },

    #[error(
        "the registry could not be used: {0}; check that the address belongs to an image registry"
    )]
    Protocol(&'static str),
}

impl RegistryFault {
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Network(_) | Self::Stalled(_) | Self::NotResumed { .. } => true,
            Self::Status(status) => matches!(status, 408 | 429 | 500 | 502..=504),
            _ => false,
        }
    }

    pub(super) fn not_found(repository: &str, path: &str) -> RegistryFault {
        match path.strip_prefix("manifests/") {
            // A tag has no colon.
            Some(digest) if digest.contains(':') => RegistryFault::DigestNotFound {
                repository: repository.to_owned(),
                digest: digest.to_owned(),
            },
            _ => RegistryFault::NotFound { path: format!("{repository}/{path}") },
        }
    }

    pub(super) fn status(status: StatusCode) -> RegistryFault {
        RegistryFault::Status(status.as_u16())
    }

    /// Classifies a client error by its innermost cause. The outer errors repeat the URL, which may
    /// contain a token.
    pub(super) fn transport(error: &reqwest::Error, stall_timeout: Duration) -> RegistryFault {
        if error.is_timeout() {
            return RegistryFault::Stalled(stall_timeout);
        }

        let mut cause: &(dyn Error + 'static) = error;
        while let Some(inner) = inner_error(cause) {
            cause = inner;
        }
        let reason = || {
            let reason = cause.to_string();
            reason.chars().filter(|c| !c.is_control()).take(REASON_CHARS_MAX).collect()
        };

        match cause.downcast_ref() {
            Some(rustls::Error::InvalidMessage(_)) => RegistryFault::PlainHttp,
            // `BadSignature` results if a trusted CA has the same name as the registry's CA.
            Some(rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature)) => {
                RegistryFault::UnknownCa(reason())
            }
            // `mezzo_tls` reports an exceeded limit as `General`, which rustls displays as an
            // "unexpected error".
            Some(rustls::Error::General(message)) => RegistryFault::Tls(message.clone()),
            Some(_) => RegistryFault::Tls(reason()),
            None => RegistryFault::Network(reason()),
        }
    }
}

/// Returns the cause of an error. Unlike [`Error::source`], does not skip the error that an
/// [`io::Error`] wraps.
fn inner_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>() {
        Some(error) => Some(error.get_ref()?),
        None => error.source(),
    }
}

/// Credentials that cannot be read. The messages never quote the credentials.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CredentialsError {
    #[error("the task's secret is not a valid Docker configuration; create it with `docker login`")]
    Task,

    #[error("the agent's Docker configuration {path} {what_is_wrong}; correct that file")]
    Agent { path: PathBuf, what_is_wrong: String },

    #[error(
        "the credential helper {program} {what_went_wrong}; check its installation on the agent"
    )]
    Helper { program: String, what_went_wrong: String },
}

/// Error for invalid settings of a registry host.
#[derive(Debug, Clone, thiserror::Error)]
#[error("invalid settings for registry {host}: {fault}; correct the agent's hosts.toml")]
pub struct HostsError {
    pub(super) host: String,
    pub(super) fault: Arc<HostsFault>,
}

/// The invalid part of a host's settings. Each message includes its cause.
#[derive(Debug, thiserror::Error)]
pub(super) enum HostsFault {
    #[error("{path}: {error}")]
    Read { path: PathBuf, error: io::Error },
    /// Keeps only the parser's message. The full error quotes the line, which may contain a secret
    /// header.
    #[error("{path}: {message}")]
    Syntax { path: PathBuf, message: String },
    #[error("{address}: {error}")]
    Mirror { address: String, error: Box<toml::de::Error> },
    #[error("{0:?} is not an HTTP or HTTPS address")]
    Address(String),
    #[error("{0} has no PEM certificate")]
    NoCertificate(PathBuf),
    #[error("`client` must name a PEM certificate and its key")]
    Identity,
    #[error("the name or a value of the HTTP header {0:?} is invalid")]
    Header(String),
    #[error("could not set up TLS with the configured certificates")]
    Tls,
}
