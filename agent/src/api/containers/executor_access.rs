//! Lets an executor use its token for the containers that are nested in its own container, as in
//! Mesos.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use http::{Method, StatusCode, header};
use mezzo_access::{Caller, ConnectionPrincipal, ExecutorClaims, discard};
use mezzo_proto::v1::agent::call::Type;
use mezzo_types::{ContainerId, Principal};

use super::ContainerApi;
use crate::api::encoding::HttpError;
use crate::api::{Context, endpoint, operator};

/// Adds the middleware that takes the operator calls with an executor's token. It must run before
/// the authentication, which does not know these tokens.
pub(crate) fn accept_executor_tokens(router: Router, context: Context) -> Router {
    let context = Arc::new(context);
    router.layer(from_fn(move |request: Request, next: Next| {
        let executor = claims_of(&context, &request).map(|claims| (Arc::clone(&context), claims));
        async move {
            match executor {
                // Boxed, so that other requests do not pay for the size of this future.
                Some((context, claims)) => {
                    Box::pin(answer(Context::clone(&context), claims, request)).await
                }
                None => next.run(request).await,
            }
        }
    }))
}

fn claims_of(context: &Context, request: &Request) -> Option<ExecutorClaims> {
    let path = endpoint(request.uri().path().trim_end_matches('/'));
    if request.method() != Method::POST || path != "/api/v1" {
        return None;
    }
    context.tokens.as_ref()?.verify(request.headers().get(header::AUTHORIZATION)?)
}

async fn answer(mut context: Context, claims: ExecutorClaims, mut request: Request) -> Response {
    let container = ContainerId::from(claims.cid.as_str());
    let (Some((owner, _)), Some(api)) =
        (context.view.owner_of(&container), &mut context.containers)
    else {
        discard(request.into_body()).await;
        return (StatusCode::FORBIDDEN, "the token's executor has ended").into_response();
    };

    // The scope replaces the ACLs. The framework's principal serves the limits and the audit log.
    api.scope = Some(container);
    let caller = Caller::new(Principal::non_empty(&owner.principal), Arc::default());
    request.extensions_mut().insert(caller);
    ConnectionPrincipal::record(request.extensions(), &claims.fid);
    operator::handle(context, request).await
}

impl ContainerApi {
    /// Refuses an executor's calls that do not refer to a single container.
    #[expect(deprecated, reason = "old executors still make the deprecated calls")]
    pub(in crate::api) fn check_call_in_scope(&self, kind: Type) -> Result<(), HttpError> {
        let has_container = matches!(
            kind,
            Type::LaunchContainer
                | Type::LaunchNestedContainer
                | Type::LaunchNestedContainerSession
                | Type::WaitContainer
                | Type::WaitNestedContainer
                | Type::KillContainer
                | Type::KillNestedContainer
                | Type::RemoveContainer
                | Type::RemoveNestedContainer
                | Type::AttachContainerOutput
        );
        self.require(|_| has_container)
    }

    /// Refuses an executor's access to containers other than its own container and the descendants.
    pub(super) fn check_in_scope(&self, name: &ContainerId) -> Result<(), HttpError> {
        self.require(|scope| name.as_str().split('.').next() == Some(scope.as_str()))
    }

    fn require(&self, is_allowed: impl FnOnce(&ContainerId) -> bool) -> Result<(), HttpError> {
        if self.scope.as_ref().is_none_or(is_allowed) {
            return Ok(());
        }
        let message = "an executor's token allows only calls for its own nested containers";
        Err(HttpError::new(StatusCode::FORBIDDEN, message))
    }
}
