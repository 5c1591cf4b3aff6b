//! The agents that keep a built image, which answer like mirrors of a registry.
//!
//! A task chooses their addresses, and each request carries this agent's certificate. So the path
//! of a request names only the task's role, and the client neither follows redirects nor logs in.
//! Otherwise a hostile holder could direct the agent to another role's blobs.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use mezzo_tls::BoundedServerVerifier;
use reqwest::header::HeaderMap;
use reqwest::redirect::Policy;
use reqwest::{Client, Url};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::endpoint::{Endpoint, client_builder};
use super::error::{RegistryError, RegistryFault};
use super::hosts::{Capability, HostSettings};
use crate::config::ImagesConfig;
use crate::kept::BlobId;
use crate::manifest::quote;
use crate::reference::is_host;

/// Time for connecting and for the TLS handshake. It is short, because a holder is near, and
/// another holder can take the place of a dead holder.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time without any data after which another holder is asked.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// No holder has delivered a built image. Names the failure that is most worth fixing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HolderError {
    #[error(
        "this agent has no copy of the image, and the request names no agent that has a copy; \
         check `mezzo images ls`, or build the image again"
    )]
    NoHolders,

    #[error("invalid holder '{0}' of the image: it must be HOST:PORT")]
    Address(String),

    #[error("could not set up the client for other agents; check the agent's TLS flags")]
    Client,

    #[error("the agents that should keep the image do not have it; build the image again")]
    Missing,

    #[error(
        "could not reach the agent at {holder}, which keeps the image: {reason}; check that this \
         agent runs, and that the firewall lets agents connect to each other's port"
    )]
    Unreachable { holder: String, reason: String },

    #[error(
        "the agent at {holder} refused to deliver the image; agents authenticate to each other \
         only with certificates, so give each agent a certificate (--tls-cert) whose principal has \
         the permission register_agents"
    )]
    Denied { holder: String },

    #[error(
        "the TLS handshake with the agent at {holder} failed: {reason}; all agents need \
         certificates of the same CA that name their hosts"
    )]
    Tls { holder: String, reason: String },

    #[error("the agent at {holder} has a damaged copy of the image; build the image again")]
    Damaged { holder: String },

    #[error("the agent at {holder} could not deliver the image; see its log, or try again later")]
    Failed { holder: String },
}

impl HolderError {
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, HolderError::Unreachable { .. } | HolderError::Failed { .. })
    }
}

impl From<RegistryError> for HolderError {
    fn from(RegistryError { host: holder, fault }: RegistryError) -> HolderError {
        match fault {
            RegistryFault::NoCapableHost => HolderError::NoHolders,
            RegistryFault::NotFound { .. } | RegistryFault::DigestNotFound { .. } => {
                HolderError::Missing
            }
            RegistryFault::Network(reason) => HolderError::Unreachable { holder, reason },
            RegistryFault::Stalled(_) => {
                HolderError::Unreachable { holder, reason: "no answer in time".to_owned() }
            }
            RegistryFault::LoginRequired => HolderError::Denied { holder },
            RegistryFault::UnknownCa(reason) | RegistryFault::Tls(reason) => {
                HolderError::Tls { holder, reason }
            }
            RegistryFault::PlainHttp => {
                HolderError::Tls { holder, reason: "that agent does not use TLS".to_owned() }
            }
            RegistryFault::WrongContent { .. } => HolderError::Damaged { holder },
            _ => HolderError::Failed { holder },
        }
    }
}

/// Returns the endpoints for the blobs of `role`. Their order is random, so that the pulls of many
/// agents spread over all holders.
pub(super) fn endpoints(
    config: &ImagesConfig,
    role: &str,
    holders: &[String],
) -> Result<Vec<Endpoint>, HolderError> {
    let mut holders = Vec::from_iter(holders);
    let order = RandomState::new();
    holders.sort_by_cached_key(|holder| order.hash_one(holder));

    let tls = config.identity.client_config();
    let scheme = if tls.is_some() { "https" } else { "http" };
    let tls = tls.or_else(distrustful_tls).ok_or(HolderError::Client)?;
    let stall_timeout = config.stall_timeout.min(STALL_TIMEOUT);
    let repository = BlobId::repository(role);

    let mut endpoints = Vec::new();
    for holder in holders {
        let settings = settings(scheme, holder)?;
        let client = client(&settings.url, tls.clone(), stall_timeout)?;
        endpoints.push(Endpoint::of_holder(settings, &repository, client, stall_timeout));
    }
    Ok(endpoints)
}

fn settings(scheme: &str, holder: &str) -> Result<HostSettings, HolderError> {
    let url = match Url::parse(&format!("{scheme}://{holder}/v2")) {
        Ok(url) if is_host(holder) => url,
        _ => return Err(HolderError::Address(quote([holder]))),
    };
    Ok(HostSettings {
        url,
        host: holder.to_owned(),
        namespace: None,
        may_use_http: false,
        capabilities: vec![Capability::Pull],
        certificates: Vec::new(),
        identity_pem: None,
        skip_verify: false,
        headers: HeaderMap::new(),
        token_services: Vec::new(),
    })
}

fn client(url: &Url, tls: ClientConfig, stall_timeout: Duration) -> Result<Client, HolderError> {
    client_builder(url, stall_timeout)
        .connect_timeout(CONNECT_TIMEOUT)
        .redirect(Policy::none())
        .no_proxy()
        .tls_backend_preconfigured(tls)
        .build()
        .map_err(|_| HolderError::Client)
}

/// Returns TLS settings that trust no server. reqwest needs settings even for plain HTTP.
fn distrustful_tls() -> Option<ClientConfig> {
    let provider = mezzo_tls::crypto_provider();
    let verifier = BoundedServerVerifier::new(Arc::new(RootCertStore::empty()), &provider);

    let builder = ClientConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().ok()?.dangerous();
    Some(builder.with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth())
}
