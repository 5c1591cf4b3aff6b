//! The HTTP method and content type that gRPC requires.
//!
//! tonic checks neither. A program that fetches URLs for other users, such as the agent's fetcher,
//! could therefore be made to call a gRPC method with its own privileges.

use axum::response::{IntoResponse, Response};
use http::{Method, Request, StatusCode, header};
use mezzo_access::is_grpc;

/// Returns whether `path` names a gRPC method of a master or an agent.
pub(crate) fn is_grpc_path(path: &str) -> bool {
    path.starts_with("/mezzo.") || path.starts_with("/grpc.")
}

/// Returns an error response if `request` names a gRPC method of a master or an agent, but is not a
/// gRPC request.
pub(crate) fn grpc_refusal<B>(request: &Request<B>) -> Option<Response> {
    const RULE: &str = "a gRPC method requires POST with Content-Type: application/grpc\n";
    if !is_grpc_path(request.uri().path()) {
        return None;
    }
    if request.method() != Method::POST {
        let allow = [(header::ALLOW, "POST")];
        return Some((StatusCode::METHOD_NOT_ALLOWED, allow, RULE).into_response());
    }
    let is_other_type = !is_grpc(request.headers());
    is_other_type.then(|| (StatusCode::UNSUPPORTED_MEDIA_TYPE, RULE).into_response())
}
