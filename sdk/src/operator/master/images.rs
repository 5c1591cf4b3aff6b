//! Lets agents resolve and download images, and check a launch beforehand. A Mezzo extension that
//! requires gRPC.

use std::time::Duration;

use mezzo_access::AuthChannel;
use mezzo_types::AgentId;
use tokio::time::timeout;
use tonic::Code;

use super::Master;
use super::leader::OnFailover;
use crate::error::OperatorError;
use crate::v1;
use crate::v1::master::images_client::ImagesClient;
use crate::v1::master::prepare_image_response::Outcome;
use crate::v1::master::{ImageDetails, LaunchCheck, PrepareImageRequest, PrepareImageResponse};

const CALL: &str = "PrepareImage";

/// Maximum durations of the calls. They exceed the master's own limits, whose errors say more.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);
const PULL_TIMEOUT: Duration = Duration::from_secs(31 * 60);

/// Maximum number of preferred agents to send. The master uses the first three that it can ask.
const PREFERRED_MAX: usize = 64;

/// The reason why an image could not be resolved or pulled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImageError {
    /// The name is invalid, or the registry denies the login or lacks the tag or digest.
    #[error("{0}")]
    Refused(String),
    /// A connection, the registry, the download or the pull secret failed, or the role has too many
    /// unfinished calls. A later call may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The master denies the call, or no agent has resolved the tag.
    #[error("{0}")]
    NoAnswer(String),
}

/// The answer of [`Master::inspect_image`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct InspectedImage {
    /// `None` if the image has another source than a registry.
    pub digest: Option<String>,
    /// The image's `VOLUME`, `EXPOSE` and `HEALTHCHECK`. Paths need not be absolute or normalized.
    pub details: ImageDetails,
}

impl Master {
    /// Returns the digest (`sha256:…`) that a task of `role` would get from the registry now. For a
    /// multi-platform image, it is the digest of the index. Returns `None` if the agent takes the
    /// image from another source than a registry.
    ///
    /// Up to three agents are asked, the `preferred` agents first. The call ends within 10 s.
    ///
    /// # Errors
    /// See [`ImageError`].
    pub async fn resolve_image(
        &self,
        role: &str,
        image: &v1::Image,
        preferred: &[AgentId],
    ) -> Result<Option<String>, ImageError> {
        let request = request(role, image, preferred);
        let digest = self.prepare_image(request, RESOLVE_TIMEOUT).await?.digest;
        Ok((!digest.is_empty()).then_some(digest))
    }

    /// Describes the image that a task of `role` would run. The agents are asked as by
    /// [`resolve_image`](Self::resolve_image), but answer from their stored image unless
    /// `image.cached` is false.
    ///
    /// # Errors
    /// See [`ImageError`].
    pub async fn inspect_image(
        &self,
        role: &str,
        image: &v1::Image,
        preferred: &[AgentId],
    ) -> Result<InspectedImage, ImageError> {
        let request = PrepareImageRequest { inspect: true, ..request(role, image, preferred) };
        let PrepareImageResponse { digest, details, .. } =
            self.prepare_image(request, RESOLVE_TIMEOUT).await?;

        let Some(details) = details else {
            let message = "the master or the agent cannot inspect images; finish the upgrade";
            return Err(ImageError::NoAnswer(message.to_owned()));
        };
        Ok(InspectedImage { digest: (!digest.is_empty()).then_some(digest), details })
    }

    /// Has `agent` obtain the image as for a task of `role`, so that the launch needs no registry.
    /// Returns at once if the image is stored, unless `image.cached` is false.
    ///
    /// A download may take 30 minutes, and goes on if the future is dropped.
    ///
    /// # Errors
    /// See [`ImageError`]. The next call resumes an interrupted download.
    pub async fn pull_image(
        &self,
        role: &str,
        image: &v1::Image,
        agent: &AgentId,
    ) -> Result<(), ImageError> {
        let request = PrepareImageRequest {
            download: true,
            ..request(role, image, std::slice::from_ref(agent))
        };
        self.prepare_image(request, PULL_TIMEOUT).await?;
        Ok(())
    }

    /// Returns the reason why `agent` would now refuse a launch in `role`, if it knows one. The
    /// call ends within 10 s.
    ///
    /// # Errors
    /// The agent has not answered the question.
    pub async fn check_launch(
        &self,
        role: &str,
        launch: LaunchCheck,
        agent: &AgentId,
    ) -> Result<Option<String>, ImageError> {
        let request = PrepareImageRequest {
            role: role.to_owned(),
            agent_ids: vec![agent.to_string()],
            launch: Some(launch),
            ..PrepareImageRequest::default()
        };
        let refusal = self.prepare_image(request, RESOLVE_TIMEOUT).await?.refusal;
        Ok((!refusal.is_empty()).then_some(refusal))
    }

    /// Returns the response if its outcome is DONE.
    async fn prepare_image(
        &self,
        request: PrepareImageRequest,
        limit: Duration,
    ) -> Result<PrepareImageResponse, ImageError> {
        let no_answer = |error: OperatorError| ImageError::NoAnswer(error.to_string());
        let send = |channel: AuthChannel| {
            let request = request.clone();
            async move { ImagesClient::new(channel).prepare(request).await }
        };
        let call = Box::pin(self.grpc(CALL).map_err(no_answer)?.call(OnFailover::Repeat, send));

        let response = match timeout(limit, call).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status))
                if matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated) =>
            {
                return Err(no_answer(self.status_error(CALL, status)));
            }
            Ok(Err(status)) => {
                return Err(ImageError::Unavailable(self.status_error(CALL, status).to_string()));
            }
            Err(_elapsed) => {
                let message = format!("no master answered within {limit:?}; run `mezzo status`");
                return Err(ImageError::Unavailable(message));
            }
        };

        match response.outcome() {
            Outcome::Done => Ok(response),
            Outcome::Refused => Err(ImageError::Refused(response.message)),
            Outcome::Unavailable => Err(ImageError::Unavailable(response.message)),
            Outcome::NoAnswer => Err(ImageError::NoAnswer(response.message)),
        }
    }
}

fn request(role: &str, image: &v1::Image, agents: &[AgentId]) -> PrepareImageRequest {
    PrepareImageRequest {
        role: role.to_owned(),
        image: Some(image.clone()),
        agent_ids: agents.iter().take(PREFERRED_MAX).map(AgentId::to_string).collect(),
        ..PrepareImageRequest::default()
    }
}
