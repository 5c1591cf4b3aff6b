//! A client for the pull side of the OCI distribution protocol.
//!
//! - Where to ask: `hosts` (the operator's mirrors and certificates), `attempts` (order and
//!   retries).
//! - Requests: `endpoint` (redirects), `download` (resumable blobs).
//! - Authentication: `challenge`, `login`, `credentials`, `helper`.

mod attempts;
mod challenge;
mod credentials;
mod download;
mod endpoint;
mod error;
mod helper;
mod hosts;
mod login;

use std::sync::Arc;

use reqwest::Method;
use reqwest::header::{ACCEPT, HeaderMap, HeaderValue};

pub(crate) use download::CHUNKS_AHEAD;
pub(crate) use endpoint::client_builder;
pub use error::{CredentialsError, HostsError, RegistryError, RegistryFault};

use crate::config::ImagesConfig;
use crate::digest::Digest;
use crate::manifest::{DOCUMENT_BYTES_MAX, Descriptor};
use crate::pull::{PullError, Reporter};
use attempts::Attempts;
use credentials::Keychain;
use endpoint::Endpoint;
use hosts::Capability;

const MANIFEST_TYPES: HeaderValue = HeaderValue::from_static(
    "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
     application/vnd.docker.distribution.manifest.list.v2+json, \
     application/vnd.docker.distribution.manifest.v2+json",
);

/// A client for one repository of a registry, used by a single pull. Connections and tokens are not
/// shared with other pulls.
pub(crate) struct Repository {
    config: Arc<ImagesConfig>,
    host: String,
    /// The mirrors, then the registry itself.
    endpoints: Vec<Endpoint>,
    reporter: Reporter,
}

impl Repository {
    /// Reads the operator's settings for `host`. Blocks, but makes no request.
    pub(crate) fn open(
        config: Arc<ImagesConfig>,
        host: String,
        name: &str,
        task_credentials: Option<Vec<u8>>,
        reporter: Reporter,
    ) -> Result<Repository, HostsError> {
        let keychain = Arc::new(Keychain::new(task_credentials, config.docker_config.clone()));
        let endpoint = |settings| Endpoint::new(settings, name, &keychain, config.stall_timeout);
        let endpoints = hosts::load(&config, &host)?.into_iter().map(endpoint);
        let endpoints = endpoints.collect::<Result<_, _>>()?;
        Ok(Repository { config, host, endpoints, reporter })
    }

    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    pub(crate) async fn tagged_manifest(&self, tag: &str) -> Result<Vec<u8>, PullError> {
        self.read(Capability::Resolve, format!("manifests/{tag}"), |_| true).await
    }

    pub(crate) async fn manifest(&self, digest: Digest) -> Result<Vec<u8>, PullError> {
        let is_valid = move |bytes: &[u8]| Digest::of(bytes) == digest;
        self.read(Capability::Pull, format!("manifests/{digest}"), is_valid).await
    }

    /// Reads a small blob into memory.
    pub(crate) async fn document(&self, blob: &Descriptor) -> Result<Vec<u8>, PullError> {
        self.read(Capability::Pull, blob_path(blob), |bytes| blob.matches_content(bytes)).await
    }

    /// Checks that the registry would deliver the blob to this requester.
    pub(crate) async fn check_access(&self, blob: &Descriptor) -> Result<(), PullError> {
        let mut attempts = Attempts::new(self, Capability::Pull);
        loop {
            let endpoint = attempts.next().await?;
            match endpoint.request(Method::HEAD, &blob_path(blob), HeaderMap::new()).await {
                Ok(_) => return Ok(()),
                Err(fault) => attempts.record_failure(endpoint, fault),
            }
        }
    }

    async fn read(
        &self,
        capability: Capability,
        path: String,
        is_valid: impl Fn(&[u8]) -> bool,
    ) -> Result<Vec<u8>, PullError> {
        let mut headers = HeaderMap::new();
        if path.starts_with("manifests/") {
            headers.insert(ACCEPT, MANIFEST_TYPES);
        }

        let mut attempts = Attempts::new(self, capability);
        loop {
            let endpoint = attempts.next().await?;
            let body = match endpoint.request(Method::GET, &path, headers.clone()).await {
                Ok(response) => endpoint.body(response, DOCUMENT_BYTES_MAX).await,
                Err(fault) => Err(fault),
            };
            match body {
                Ok(bytes) if is_valid(&bytes) => return Ok(bytes),
                Ok(_) => attempts
                    .record_failure(endpoint, RegistryFault::WrongContent { path: path.clone() }),
                Err(fault) => attempts.record_failure(endpoint, fault),
            }
        }
    }
}

fn blob_path(blob: &Descriptor) -> String {
    format!("blobs/{}", blob.digest)
}
