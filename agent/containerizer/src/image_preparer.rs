//! Resolves tags and downloads images for schedulers, before any task needs them.

use std::time::Duration;

use mezzo_agent_container::{Tenant, short_principal};
use mezzo_agent_images::{
    HealthConfig, Image, ImageConfig, Images, PullError, PullRequest, ReferenceError,
};
use mezzo_proto::internal::v1::PrepareImage;
use mezzo_proto::v1;
use mezzo_proto::v1::master::prepare_image_response::Outcome;
use mezzo_proto::v1::master::{ImageDetails, ImageHealthCheck, PrepareImageResponse};
use mezzo_telemetry::chain;
use mezzo_types::{ContainerError, FrameworkId, ImageRequest};
use tokio::task::JoinError;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::blocking;
use crate::launch_limits::FetchSlots;
use crate::secrets::{Recipient, SecretError, Secrets};

/// Time for the lookup of a stored image. A scheduler waits 10 s for the check of a launch.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(3);

/// Executes the master's `PrepareImage`. Clones share their limits.
#[derive(Clone, Debug)]
pub struct ImagePreparer {
    images: Images,
    secrets: Secrets,
    /// Limits the lookups of pull secrets. Downloads can hold the slots of launches for hours.
    secret_slots: FetchSlots,
}

#[derive(Debug, thiserror::Error)]
enum PrepareError {
    #[error("an agent without root cannot run images; start it with sudo")]
    Rootless,
    #[error(transparent)]
    Message(#[from] ContainerError),
    #[error(transparent)]
    Name(#[from] ReferenceError),
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error("the lookup of the pull secret ended unexpectedly; see the agent's log")]
    Interrupted(#[from] JoinError),
    #[error(transparent)]
    Pull(#[from] PullError),
    #[error(
        "the request to the registry took more than {0:.0?}; check the registry and the network"
    )]
    TimedOut(Duration),
}

impl PrepareError {
    fn outcome(&self) -> Outcome {
        match self {
            Self::Rootless => Outcome::NoAnswer,
            Self::Message(_) | Self::Name(_) => Outcome::Refused,
            Self::Pull(error) if error.is_refusal() => Outcome::Refused,
            Self::Secret(_) | Self::Interrupted(_) | Self::Pull(_) | Self::TimedOut(_) => {
                Outcome::Unavailable
            }
        }
    }
}

impl ImagePreparer {
    /// Creates a preparer. `secrets` has the pull secrets that the masters do not store.
    pub fn new(images: Images, secrets: Secrets) -> Self {
        Self { images, secrets, secret_slots: FetchSlots::default() }
    }

    /// Answers within the request's timeout. Dropping the future cancels the work.
    pub async fn prepare(&self, request: PrepareImage) -> PrepareImageResponse {
        let limit = Duration::from_millis(request.timeout_ms);
        let result = timeout(limit, self.execute(request)).await;

        match result.unwrap_or(Err(PrepareError::TimedOut(limit))) {
            Ok((digest, details)) => PrepareImageResponse {
                outcome: Outcome::Done.into(),
                digest: digest.unwrap_or_default(),
                details,
                ..PrepareImageResponse::default()
            },
            Err(error) => PrepareImageResponse {
                outcome: error.outcome().into(),
                message: chain(&error).to_string(),
                ..PrepareImageResponse::default()
            },
        }
    }

    /// Returns the digest unless the request is for a download or the image is in no registry, and
    /// the details if the request asks for them.
    async fn execute(
        &self,
        request: PrepareImage,
    ) -> Result<(Option<String>, Option<ImageDetails>), PrepareError> {
        if mezzo_agent_sys::is_rootless() {
            return Err(PrepareError::Rootless);
        }

        let PrepareImage { principal, role, image, download, inspect, .. } = request;
        let image = ImageRequest::parse(&image.unwrap_or_default())?;
        let pull = self.pull_request(image, principal, role).await?;

        if download {
            self.images.pull(pull).await?;
            return Ok((None, None));
        }
        if inspect {
            let (digest, config) = self.images.inspect(pull).await?;
            return Ok((digest, Some(details_of(config))));
        }
        Ok((self.images.resolve(&pull).await?, None))
    }

    /// Returns an image that the agent has, or can get at once.
    pub(crate) async fn stored(
        &self,
        image: ImageRequest,
        principal: String,
        role: String,
    ) -> Option<Image> {
        let image = ImageRequest { always_pull: false, ..image };
        let lookup = async {
            let pull = self.pull_request(image, principal, role).await.ok()?;
            self.images.pull(pull).await.ok()
        };
        timeout(LOOKUP_TIME_MAX, lookup).await.ok()?
    }

    async fn pull_request(
        &self,
        image: ImageRequest,
        principal: String,
        role: String,
    ) -> Result<PullRequest, PrepareError> {
        let credentials = match image.credentials {
            Some(secret) => Some(self.read_secret(secret, &principal, &role).await?),
            None => None,
        };
        Ok(PullRequest {
            reference: image.name.parse()?,
            always_pull: image.always_pull,
            credentials,
            owner: principal,
            role,
            holders: image.holders,
            progress: None,
        })
    }

    async fn read_secret(
        &self,
        secret: v1::Secret,
        principal: &str,
        role: &str,
    ) -> Result<Vec<u8>, PrepareError> {
        // The call belongs to no framework, so each principal counts as one framework.
        let framework =
            v1::FrameworkInfo { principal: Some(principal.to_owned()), ..Default::default() };
        let tenant = Tenant { principal: short_principal(&framework), role: role.to_owned() };
        let _slot = self.secret_slots.acquire(&FrameworkId::from(principal), &tenant).await;

        let secrets = self.secrets.clone();
        let cancellation = CancellationToken::new();
        let _cancel_on_drop = cancellation.clone().drop_guard();
        let value = blocking::spawn(move || {
            let recipient = Recipient { framework: &framework, role: &tenant.role };
            secrets.resolve(&secret, recipient, &cancellation)
        });
        Ok(value.await??)
    }
}

fn details_of(config: ImageConfig) -> ImageDetails {
    ImageDetails {
        volumes: config.volumes,
        tcp_ports: config.tcp_ports.into_iter().map(u32::from).collect(),
        health_check: config.health_check.map(health_check_of),
    }
}

fn health_check_of(check: HealthConfig) -> ImageHealthCheck {
    let unsigned = |number: Option<i64>| u64::try_from(number.unwrap_or(0)).unwrap_or(0);
    ImageHealthCheck {
        test: check.test.unwrap_or_default(),
        interval_ns: unsigned(check.interval),
        timeout_ns: unsigned(check.timeout),
        start_period_ns: unsigned(check.start_period),
        start_interval_ns: unsigned(check.start_interval),
        retries: u32::try_from(unsigned(check.retries)).unwrap_or(u32::MAX),
    }
}
