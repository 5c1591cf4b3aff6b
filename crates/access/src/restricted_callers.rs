//! Keeps the master's relay from bypassing the master's ACLs.
//!
//! A server without ACLs allows everything, and may rely on a firewall or on loopback to keep users away. The relay
//! passes that barrier. The master therefore marks the requests of callers that its own ACLs restrict, and a server
//! without ACLs refuses marked requests.

use axum::Router;
use axum::extract::Request;
use axum::middleware::map_request;
use axum::response::IntoResponse;
use http::{HeaderMap, HeaderValue, StatusCode};
use mezzo_authorization::Action;
use tonic::Status;

use crate::{Caller, ServerKind, is_grpc};

const HEADER: &str = "mezzo-restricted";

/// Marks a relayed request, unless `caller` may perform all `actions` on all objects.
pub fn mark_if_restricted(headers: &mut HeaderMap, caller: &Caller, actions: &[Action]) {
    let caller = caller.refreshed();
    if !actions.iter().all(|action| caller.may_all(*action)) {
        headers.insert(HEADER, HeaderValue::from_static("true"));
    }
}

/// Adds middleware that refuses marked requests, for a `server` that has no ACLs.
pub fn refuse_restricted(router: Router, server: ServerKind) -> Router {
    router.layer(map_request(move |request: Request| async move {
        if !request.headers().contains_key(HEADER) {
            return Ok(request);
        }
        let message = format!(
            "the masters' ACLs restrict this principal, but the {server} has no ACLs to check the request against; \
             start the {server} with the masters' --acls"
        );
        Err(match is_grpc(request.headers()) {
            true => Status::permission_denied(message).into_http(),
            false => (StatusCode::FORBIDDEN, message).into_response(),
        })
    }))
}
