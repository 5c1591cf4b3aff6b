//! Refusals of requests, with Marathon's status codes and bodies.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::ALLOW;
use mezzo_apps_certificates::{Harm, NothingToReissue, OrderObstacle, SecretId, SettingsError};
use mezzo_apps_core::{DomainError, Error, ImageError, ImageQuery, OperationError, SecretQuery};
use mezzo_apps_model::project::ReleaseId;
use mezzo_apps_model::{Detail, Invalid, PathId, TimestampError};
use mezzo_apps_notifications::TargetError;
use mezzo_authorization::AccessDenied;
use mezzo_http_server::BodyError;
use mezzo_scheduler_shell::DispatchError;
use mezzo_telemetry::chain;
use serde::Serialize;

use super::breakage::Breakage;
use super::response;
use super::secrets::LookupError;
use super::selector::SelectorError;
use super::unkept_volumes::DeclarationQuery;
use crate::notifications::WebhookError;
use crate::tls::{AcmeError, LoadError, Registration};
use crate::view::DeploymentRef;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ApiError {
    #[error(transparent)]
    Core(#[from] Error),
    #[error(transparent)]
    Denied(#[from] AccessDenied),
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error("Invalid JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Selector(#[from] SelectorError),
    #[error(transparent)]
    Version(#[from] TimestampError),
    #[error(
        "scale and wipe exclude each other; wipe the instances first, which deletes their volumes, and then scale the app"
    )]
    ScaleAndWipe,
    #[error("the masters store all apps; use `mezzo log backup` and `mezzo log restore` instead")]
    Backup,
    // Scripts look for Marathon's wording of this error.
    #[error("An app with id [{0}] already exists.")]
    AppExists(PathId),
    #[error("Group '{0}' already exists; change it with PUT")]
    GroupExists(PathId),
    #[error("Task '{0}' does not exist")]
    UnknownTask(String),
    #[error("Deployment '{0}' does not exist")]
    UnknownDeployment(String),
    #[error(
        "the app scheduler has no such endpoint; check the path, and that the client is not newer than the scheduler"
    )]
    UnknownEndpoint,
    #[error("Pod '{0}' does not exist")]
    UnknownPod(PathId),
    #[error("the path names '{path}', but the definition has the id '{body}'")]
    DifferentIds { path: PathId, body: PathId },
    #[error("this endpoint accepts only {allowed}")]
    Method { allowed: String },
    #[error("this principal has too many open event streams; close a stream first")]
    TooManyStreams,
    #[error("only a router may use this endpoint; its principal must begin with 'router/'")]
    NotRouter,
    #[error("this router's release is too old; install the masters' release on its machine")]
    RouterTooOld,
    #[error("the routes may be incomplete after the restore of the masters; adopt the held apps")]
    Recovering,
    /// Reaches the client only if each plan needs further tags.
    #[error("the apps changed while their images were looked up; try again")]
    ImagesNeeded(ImageQuery),
    /// Reaches the client only if the query differs after each lookup.
    #[error("other requests kept changing the secrets of these apps; try again")]
    SecretsNeeded(SecretQuery),
    #[error("could not use the stored secrets, so nothing was changed: {0}")]
    Secrets(Arc<LookupError>),
    /// Never reaches the client.
    #[error("the images are not inspected yet")]
    DeclarationsNeeded(DeclarationQuery),
    /// Never reaches the client.
    #[error("the agents are not listed yet")]
    ListingNeeded,
    #[error("could not list the agents, so nothing was changed: {0}; try again")]
    NoListing(String),
    #[error("{0}; to make the change anyway, use --force")]
    Breakage(Box<Breakage>),
    /// Reaches the client only if the secrets differ after each lookup.
    #[error("other requests kept changing the certificates of these routes; try again")]
    CertificatesNeeded(BTreeSet<SecretId>),
    #[error("could not use the certificate '{secret}', so no route was changed: {}", chain(.cause))]
    Certificate { secret: String, cause: Box<LoadError> },
    #[error("no route of this role uses the secret; name the secret with --certificate")]
    UnusedCertificate,
    #[error(transparent)]
    CertificateStorage(#[from] OrderObstacle),
    /// Never reaches the client.
    #[error("the ACME account is not registered yet")]
    AccountNeeded(Box<Registration>),
    #[error(transparent)]
    AcmeSettings(#[from] SettingsError),
    #[error(transparent)]
    AcmeHarm(#[from] Harm),
    #[error(transparent)]
    Reissue(#[from] NothingToReissue),
    #[error("could not change the ACME settings: {}", chain(.0))]
    Acme(#[from] Box<AcmeError>),
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error("name the target's owner with either role=ROLE or cluster=true")]
    TargetOwner,
    #[error(
        "invalid target: needs `url`, and may have `on` (failures or all), `heartbeat` and `template`"
    )]
    TargetFields,
    #[error("could not use the {field}: {cause}")]
    TargetUrl { field: &'static str, cause: WebhookError },
    #[error("could not deliver the sample: {0}")]
    TargetTest(WebhookError),
    #[error(transparent)]
    Dispatch(#[from] DispatchError),
}

impl From<Invalid> for ApiError {
    fn from(invalid: Invalid) -> Self {
        Self::Core(Error::Invalid(invalid))
    }
}

impl From<ImageError> for ApiError {
    fn from(error: ImageError) -> Self {
        Self::Core(Error::Image(error))
    }
}

impl ApiError {
    fn status(&self) -> StatusCode {
        match self {
            Self::Core(error) => core_status(error),
            Self::Body(error) => error.status(),
            Self::Denied(_) | Self::NotRouter => StatusCode::FORBIDDEN,
            Self::Json(_)
            | Self::Version(_)
            | Self::ScaleAndWipe
            | Self::Backup
            | Self::DifferentIds { .. } => StatusCode::BAD_REQUEST,
            Self::Selector(_) | Self::Breakage(_) => StatusCode::UNPROCESSABLE_ENTITY,
            Self::AppExists(_) | Self::GroupExists(_) => StatusCode::CONFLICT,
            Self::UnknownTask(_)
            | Self::UnknownDeployment(_)
            | Self::UnknownEndpoint
            | Self::UnknownPod(_) => StatusCode::NOT_FOUND,
            Self::Method { .. } => StatusCode::METHOD_NOT_ALLOWED,
            Self::RouterTooOld => StatusCode::BAD_REQUEST,
            Self::TooManyStreams => StatusCode::TOO_MANY_REQUESTS,
            Self::Recovering
            | Self::ImagesNeeded(_)
            | Self::SecretsNeeded(_)
            | Self::DeclarationsNeeded(_)
            | Self::ListingNeeded
            | Self::NoListing(_)
            | Self::Secrets(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::CertificatesNeeded(_) | Self::CertificateStorage(_) | Self::AccountNeeded(_) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Self::Certificate { cause, .. } if cause.is_temporary() => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Self::Certificate { .. }
            | Self::UnusedCertificate
            | Self::AcmeSettings(_)
            | Self::AcmeHarm(_)
            | Self::Reissue(_)
            | Self::Acme(_) => StatusCode::UNPROCESSABLE_ENTITY,
            Self::TargetOwner | Self::TargetFields => StatusCode::BAD_REQUEST,
            Self::Target(TargetError::Unknown(_)) => StatusCode::NOT_FOUND,
            Self::Target(TargetError::Exists(_)) => StatusCode::CONFLICT,
            Self::Target(TargetError::TooManyTests) => StatusCode::TOO_MANY_REQUESTS,
            Self::Target(_) | Self::TargetUrl { .. } | Self::TargetTest(_) => {
                StatusCode::UNPROCESSABLE_ENTITY
            }
            Self::Dispatch(error) => error.status(),
        }
    }
}

fn core_status(error: &Error) -> StatusCode {
    match error {
        Error::UnknownApp(_)
        | Error::UnknownGroup(_)
        | Error::UnknownVersion(..)
        | Error::UnknownDeployment(_)
        | Error::NoKeptVolumes(_)
        | Error::Operation(OperationError::Unknown(_))
        | Error::Domain(DomainError::Unassigned(_) | DomainError::Unclaimed(_))
        | Error::UnknownInstance(_) => StatusCode::NOT_FOUND,
        Error::Domain(DomainError::InUse { .. } | DomainError::Displaces { .. }) => {
            StatusCode::CONFLICT
        }
        Error::Domain(_) => StatusCode::BAD_REQUEST,
        Error::Image(error) => image_status(error),
        Error::Locked(_)
        | Error::Held(_)
        | Error::NotHeld(_)
        | Error::Defined(_)
        | Error::Undefined(_)
        | Error::NotAdoptable(..)
        | Error::NotReplaceable { .. }
        | Error::Volume(_)
        | Error::Choice(_)
        | Error::Operation(_)
        | Error::NotRebalanceable(..)
        | Error::NothingToPromote(_)
        | Error::NothingToRollBack(_)
        | Error::RollingBack(_)
        | Error::Releasing { .. }
        | Error::Unconfirmed(_)
        | Error::NoEarlierRelease(_)
        | Error::UnknownRelease(_)
        | Error::UnprovenRelease(_)
        | Error::AllAppsStay(_)
        | Error::ReturnConflict { .. }
        | Error::DataTakenOver { .. }
        | Error::ReleaseIsGone(..)
        | Error::NotAJob(_)
        | Error::InactiveRun(..)
        | Error::GaveUp(_)
        | Error::TooManyRuns(_) => StatusCode::CONFLICT,
        Error::TooManyDeployments(_) => StatusCode::FORBIDDEN,
        Error::Invalid(_)
        | Error::NoImage { .. }
        | Error::PullTarget { .. }
        | Error::TooLarge(..)
        | Error::TooManyPorts { .. }
        | Error::TooManyRoles(_) => StatusCode::UNPROCESSABLE_ENTITY,
        Error::StoreFull { .. } => StatusCode::INSUFFICIENT_STORAGE,
    }
}

/// An agent's failure is no 5xx, because clients take those for a failover, and repeat the request.
fn image_status(error: &ImageError) -> StatusCode {
    match error {
        ImageError::Unknown(_) => StatusCode::NOT_FOUND,
        ImageError::InvalidName(_) | ImageError::InvalidSourceHash(_) => {
            StatusCode::UNPROCESSABLE_ENTITY
        }
        ImageError::TooManyBuilds { .. } => StatusCode::TOO_MANY_REQUESTS,
        _ => StatusCode::CONFLICT,
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let headers = match &self {
            Self::Method { allowed } => Some([(ALLOW, allowed.clone())]),
            _ => None,
        };
        (self.status(), headers, response::json(&ErrorBody::new(&self))).into_response()
    }
}

/// The JSON of a refusal.
#[derive(Serialize)]
#[serde(untagged)]
enum ErrorBody<'a> {
    /// A definition breaks the rules in `details`.
    Invalid { message: &'static str, details: &'a [Detail] },
    /// Running deployments have locked an app.
    Locked { message: String, deployments: Vec<DeploymentRef> },
    /// A numbered release of the project is still running, in these deployments.
    Releasing { message: String, release: &'a ReleaseId, deployments: Vec<DeploymentRef> },
    /// The request does not confirm these harms.
    Harmful { message: String, harms: &'a [mezzo_harms::Harm] },
    /// All other errors.
    Plain { message: String },
}

impl<'a> ErrorBody<'a> {
    fn new(error: &'a ApiError) -> Self {
        match error {
            ApiError::Core(Error::Invalid(invalid)) => {
                Self::Invalid { message: "Object is not valid", details: &invalid.details }
            }
            ApiError::Core(Error::Locked(ids)) => Self::Locked {
                message: error.to_string(),
                deployments: ids.iter().copied().map(DeploymentRef::new).collect(),
            },
            ApiError::Core(Error::Releasing { release, deployments, .. }) => Self::Releasing {
                message: error.to_string(),
                release,
                deployments: deployments.iter().copied().map(DeploymentRef::new).collect(),
            },
            ApiError::Core(Error::Unconfirmed(unconfirmed)) => {
                Self::Harmful { message: error.to_string(), harms: &unconfirmed.0 }
            }
            _ => Self::Plain { message: error.to_string() },
        }
    }
}
