//! Refusals of requests.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use mezzo_authorization::AccessDenied;
use mezzo_harms::{Harm, Unconfirmed};
use mezzo_http_server::BodyError;
use mezzo_scheduler_shell::{DispatchError, refusal};
use mezzo_sdk::OperatorError;
use mezzo_services_core::Error;
use mezzo_telemetry::chain;
use serde::Serialize;

use super::secrets::SecretError;
use crate::storages::StorageError;

#[derive(Debug, thiserror::Error)]
pub(super) enum ApiError {
    #[error(transparent)]
    Core(#[from] Error),
    #[error(transparent)]
    Denied(#[from] AccessDenied),
    #[error(transparent)]
    Unconfirmed(#[from] Unconfirmed),
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error(transparent)]
    Dispatch(#[from] DispatchError),
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error("{}", chain(.0))]
    Storage(#[from] StorageError),
    #[error("could not list the pods on the master: {0}")]
    Master(#[from] OperatorError),
    #[error("services cannot be changed, because their passwords cannot be encrypted: {0}")]
    WrongKey(String),
    #[error("invalid request: {0}")]
    Json(#[from] serde_json::Error),
    #[error("invalid query parameter '{0}': must be true or false")]
    Flag(&'static str),
    #[error("unknown query parameter '{0}'; available: after, confirm, data, dry_run, force, plan")]
    UnknownQuery(String),
    #[error(
        "the service scheduler has no such method and path; GET /v1/services lists the services"
    )]
    UnknownEndpoint,
}

/// The JSON of [`ApiError::Unconfirmed`].
#[derive(Serialize)]
struct Harmful<'a> {
    message: String,
    harms: &'a [Harm],
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = match &self {
            Self::Unconfirmed(Unconfirmed(harms)) => {
                let body = super::json(&Harmful { message: self.to_string(), harms });
                return (StatusCode::CONFLICT, body).into_response();
            }
            Self::Core(Error::UnknownService(_)) | Self::UnknownEndpoint => StatusCode::NOT_FOUND,
            Self::Core(
                Error::Exists(_)
                | Error::Deleted(_)
                | Error::InUse { .. }
                | Error::Adoption(_)
                | Error::Password(_)
                | Error::Held(_)
                | Error::DeletionHeld(_)
                | Error::Cancelled(_)
                | Error::Unmanaged(_)
                | Error::NoRelease(_)
                | Error::Unreadable(_)
                | Error::Undecryptable(_)
                | Error::PlanExists(_)
                | Error::NotStopped,
            ) => StatusCode::CONFLICT,
            Self::WrongKey(_) => StatusCode::CONFLICT,
            Self::Core(_)
            | Self::Storage(StorageError::Missing(_))
            | Self::Secret(SecretError::Missing { .. } | SecretError::MissingVersion { .. }) => {
                StatusCode::UNPROCESSABLE_ENTITY
            }
            Self::Master(_) | Self::Secret(_) | Self::Storage(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Denied(_) => StatusCode::FORBIDDEN,
            Self::Body(error) => error.status(),
            Self::Dispatch(error) => error.status(),
            Self::Json(_) | Self::Flag(_) | Self::UnknownQuery(_) => StatusCode::BAD_REQUEST,
        };
        refusal(status, &self)
    }
}
