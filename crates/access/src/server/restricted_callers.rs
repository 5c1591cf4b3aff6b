//! Keeps the master's relay from bypassing the master's ACLs.
//!
//! A server without ACLs allows everything, and may rely on a firewall or on loopback to keep users
//! away. The relay passes that barrier. The master therefore marks the requests of callers that its
//! own ACLs restrict, and a server without ACLs refuses marked requests. Most callers lack only the
//! container API, so that has a mark of its own.

use axum::Router;
use axum::extract::Request;
use axum::middleware::map_request;
use axum::response::IntoResponse;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use mezzo_authorization::Action;
use tonic::Status;

use crate::{Caller, OwnAgentKey, Principal, ServerKind, is_grpc};

const HEADER: &str = "mezzo-restricted";
const CONTAINER_API_HEADER: &str = "mezzo-restricted-containers";

/// A request extension that makes [`Caller::add_middleware`] deny the container API.
#[derive(Clone, Copy)]
pub(crate) struct WithoutContainerApi;

/// Marks a relayed request, unless `caller` may perform all `actions` on all objects.
pub fn mark_if_restricted(headers: &mut HeaderMap, caller: &Caller, actions: &[Action]) {
    let caller = caller.refreshed();
    for action in actions.iter().filter(|action| !caller.may_all(**action)) {
        let name = if action.is_container_api() { CONTAINER_API_HEADER } else { HEADER };
        headers.insert(name, HeaderValue::from_static("true"));
    }
}

/// Adds middleware that refuses marked requests, for a `server` that has no ACLs.
pub fn refuse_restricted(router: Router, server: ServerKind) -> Router {
    router.layer(map_request(move |mut request: Request| async move {
        if request.headers().contains_key(CONTAINER_API_HEADER) {
            request.extensions_mut().insert(WithoutContainerApi);
        }
        if !request.headers().contains_key(HEADER) {
            return Ok(request);
        }

        let message = format!(
            "the masters' ACLs restrict this principal, but the {server} has no ACLs to check the request against; \
             start the {server} with the masters' --acls"
        );
        Err(if is_grpc(request.headers()) {
            Status::permission_denied(message).into_http()
        } else {
            (StatusCode::FORBIDDEN, message).into_response()
        })
    }))
}

/// Adds middleware that denies the container API to principals that bypass the relay, for an agent
/// that has no ACLs. Every principal of the cluster can authenticate to such an agent, and only the
/// masters know its permissions.
pub fn require_relay_for_containers(router: Router, key: OwnAgentKey) -> Router {
    router.layer(map_request(move |mut request: Request| {
        let token = request.headers().get(header::AUTHORIZATION);
        if request.extensions().get::<Principal>().is_some()
            && !token.is_some_and(|token| key.is_relayed(token))
        {
            request.extensions_mut().insert(WithoutContainerApi);
        }
        std::future::ready(request)
    }))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::SchedulerKind;

    #[test]
    fn marks_caller_who_lacks_one_permission_of_a_scheduler() {
        for (action, objects, is_marked) in [
            ("resize_volumes", "roles", true),
            ("view_frameworks", "users", true),
            ("update_weights", "roles", false),
        ] {
            let rule =
                format!(r#""principals": {{"type": "NONE"}}, "{objects}": {{"type": "ANY"}}"#);
            let acls = format!(r#"{{"{action}": [{{{rule}}}]}}"#);
            let caller = Caller::new(Some(Principal::new("ann")), Arc::new(acls.parse().unwrap()));

            for kind in [SchedulerKind::APPS, SchedulerKind::SERVICES] {
                let mut headers = HeaderMap::new();
                mark_if_restricted(&mut headers, &caller, &kind.actions());
                assert_eq!(headers.contains_key(HEADER), is_marked, "{action} at the {kind}");
            }
        }
    }
}
