//! The request for an image.

use std::fmt;

use tokio::sync::watch;

use super::{Progress, PullError};
use crate::reference::Reference;

/// The argument of [`Images::pull`](crate::Images::pull).
#[derive(Clone)]
pub struct PullRequest {
    /// The image to pull.
    pub reference: Reference,
    /// Whether to ask the source for the manifest even if the reference is cached.
    pub always_pull: bool,
    /// Content of a Docker configuration file from a task's secret. Its `auths` take precedence
    /// over the agent's file, and its credential helpers are ignored. It is never stored or logged.
    pub credentials: Option<Vec<u8>>,
    /// The tenant that makes the request, such as a framework's principal. The limits on concurrent
    /// pulls and on the memory of images apply to each tenant separately.
    pub owner: String,
    /// The role that makes the request. Its top-level role gets only a part of the owner's limits.
    /// The cache serves an image that was pulled with `credentials` only to the same role.
    /// A built image must belong to this role.
    pub role: String,
    /// The agents that keep a built image, as `HOST:PORT`. They are not trusted.
    pub holders: Vec<String>,
    /// Receives progress updates, at most ten per second. No updates are sent if the image is
    /// already cached.
    pub progress: Option<watch::Sender<Progress>>,
}

impl PullRequest {
    /// Returns a request with the default settings: a cached image is accepted, and there are no
    /// task credentials, no tenant and no progress reports.
    pub fn new(reference: Reference) -> PullRequest {
        PullRequest {
            reference,
            always_pull: false,
            credentials: None,
            owner: String::new(),
            role: String::new(),
            holders: Vec::new(),
            progress: None,
        }
    }

    /// Refuses the built image of another role. This must precede every use of a cache or of a
    /// holder, because they give a built image to every request that names it.
    pub(crate) fn admit(self) -> Result<PullRequest, PullError> {
        let Some(image) = self.reference.built() else { return Ok(self) };
        if image.role() != self.role {
            return Err(PullError::ForeignImage { role: image.role().to_owned() });
        }

        // A built image never changes, so its cached form serves all requests of its role.
        Ok(PullRequest { always_pull: false, credentials: None, ..self })
    }
}

impl fmt::Debug for PullRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PullRequest")
            .field("reference", &format_args!("{}", self.reference))
            .field("always_pull", &self.always_pull)
            .field("has_credentials", &self.credentials.is_some())
            .field("owner", &self.owner)
            .field("role", &self.role)
            .field("holders", &self.holders)
            .finish_non_exhaustive()
    }
}
