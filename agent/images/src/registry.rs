//! A client for the pull side of the OCI distribution protocol.
//!
//! - Where to ask: `hosts` (the operator's mirrors and certificates), `holders` (the agents that
//!   keep a built image), `attempts` (order and retries).
//! - Requests: `endpoint` (redirects), `download` (resumable blobs).
//! - Authentication: `challenge`, `login`, `credentials`, `helper`.

mod attempts;
mod builder_hosts;
mod challenge;
mod credentials;
mod download;
mod endpoint;
mod error;
mod helper;
mod holders;
mod hosts;
mod login;

use std::sync::Arc;
use std::time::Duration;

use mezzo_builds::BuiltImage;
use reqwest::Method;
use reqwest::header::{ACCEPT, HeaderMap, HeaderValue};

pub(crate) use builder_hosts::builder_settings;
pub(crate) use download::CHUNKS_AHEAD;
pub(crate) use endpoint::client_builder;
pub use error::{CredentialsError, HostsError, RegistryError, RegistryFault};
pub use holders::HolderError;

use crate::config::ImagesConfig;
use crate::digest::Digest;
use crate::manifest::{DOCUMENT_BYTES_MAX, Descriptor, Manifest};
use crate::pull::{PullError, Reporter};
use crate::reference::{DEFAULT_TAG, Location, Reference};
use crate::sync::blocking;
use attempts::{Attempts, RETRIES_MAX};
use credentials::Keychain;
use endpoint::Endpoint;
use hosts::Capability;

const MANIFEST_TYPES: HeaderValue = HeaderValue::from_static(
    "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
     application/vnd.docker.distribution.manifest.list.v2+json, \
     application/vnd.docker.distribution.manifest.v2+json",
);

const DIGEST_HEADER: &str = "docker-content-digest";

/// Maximum number of retries in [`resolve`], whose callers have alternatives to waiting.
const RESOLVE_RETRIES_MAX: u32 = 1;
/// Maximum number of retries at the holders of a built image. Each retry asks all holders.
const HOLDER_RETRIES_MAX: u32 = 2;
/// Maximum time for which a launch waits for [`resolve`] although its image is on the disk.
pub(crate) const RESOLVE_WAIT: Duration = Duration::from_secs(3);

/// Asks the registry for the digest of a qualified reference. Returns `None` if the reference has
/// another source than a registry.
pub(crate) async fn resolve(
    config: Arc<ImagesConfig>,
    reference: Reference,
    credentials: Option<Vec<u8>>,
) -> Result<Option<Digest>, PullError> {
    let Location::Registry { host, repository } = reference.location else { return Ok(None) };
    let open =
        move || Repository::open(config, host, &repository, credentials, Reporter::default());
    let repository = Repository { retries_max: RESOLVE_RETRIES_MAX, ..blocking(open).await? };

    if let Some(digest) = reference.digest {
        repository.head(Capability::Pull, &format!("manifests/{digest}")).await?;
        return Ok(Some(digest));
    }
    repository.digest_of(reference.tag.as_deref().unwrap_or(DEFAULT_TAG)).await.map(Some)
}

/// A client for one repository of a registry, used by a single pull. Connections and tokens are not
/// shared with other pulls.
pub(crate) struct Repository {
    config: Arc<ImagesConfig>,
    host: String,
    /// The mirrors, then the registry itself.
    endpoints: Vec<Endpoint>,
    /// True if the endpoints are instead the agents that keep a built image, in no special order.
    has_holders: bool,
    reporter: Reporter,
    retries_max: u32,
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
        let retries_max = RETRIES_MAX;
        Ok(Repository { config, host, endpoints, has_holders: false, reporter, retries_max })
    }

    /// Returns the client for the built images of `role` at `holders`. Makes no request.
    pub(crate) fn of_holders(
        config: Arc<ImagesConfig>,
        role: &str,
        holders: &[String],
        reporter: Reporter,
    ) -> Result<Repository, PullError> {
        Ok(Repository {
            endpoints: holders::endpoints(&config, role, holders)?,
            config,
            // Downloads and verified layers are shared by host, and so only within the role.
            host: format!("{}{role}", BuiltImage::SCHEME),
            has_holders: true,
            reporter,
            retries_max: HOLDER_RETRIES_MAX,
        })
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
        self.head(Capability::Pull, &blob_path(blob)).await?;
        Ok(())
    }

    /// Prefers HEAD, because registries count each GET of a manifest against their rate limits.
    async fn digest_of(&self, tag: &str) -> Result<Digest, PullError> {
        let headers = self.head(Capability::Resolve, &format!("manifests/{tag}")).await?;
        let digest = headers.get(DIGEST_HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
        if let Some(digest) = digest {
            return Ok(digest);
        }

        // Parse the body, so that the error page of a proxy does not become an image's digest.
        let manifest = self.tagged_manifest(tag).await?;
        Manifest::parse(&manifest)?;
        Ok(Digest::of(manifest))
    }

    async fn head(&self, capability: Capability, path: &str) -> Result<HeaderMap, PullError> {
        let mut attempts = Attempts::new(self, capability);
        loop {
            let endpoint = attempts.next().await?;
            match endpoint.request(Method::HEAD, path, headers_for(path)).await {
                Ok(response) => return Ok(response.headers().clone()),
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
        let mut attempts = Attempts::new(self, capability);
        loop {
            let endpoint = attempts.next().await?;
            let body = match endpoint.request(Method::GET, &path, headers_for(&path)).await {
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

fn headers_for(path: &str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if path.starts_with("manifests/") {
        headers.insert(ACCEPT, MANIFEST_TYPES);
    }
    headers
}

fn blob_path(blob: &Descriptor) -> String {
    format!("blobs/{}", blob.digest)
}
