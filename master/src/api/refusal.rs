//! Converts a [`Refusal`] to the error of each transport.

use axum::response::Response;
use http::StatusCode;
use mezzo_master_core::{Refusal, RefusalKind};
use tonic::{Code, Status};

use super::scheduler_http::refuse;

pub(super) fn to_http(refusal: Refusal) -> Response {
    let code = StatusCode::from_u16(refusal.http_code()).unwrap_or(StatusCode::BAD_REQUEST);
    refuse(code, refusal.message)
}

pub(super) fn to_grpc(refusal: Refusal) -> Status {
    let code = match refusal.kind {
        RefusalKind::Invalid => Code::InvalidArgument,
        RefusalKind::Denied => Code::PermissionDenied,
        RefusalKind::NotFound => Code::NotFound,
        RefusalKind::Conflict => Code::FailedPrecondition,
        RefusalKind::TooLarge => Code::OutOfRange,
        RefusalKind::Unsupported => Code::Unimplemented,
        RefusalKind::Unavailable => Code::Unavailable,
        RefusalKind::Internal => Code::Unknown,
    };
    Status::new(code, refusal.message)
}
