//! Refuses the other users of the machine; see [`Limits::single_user`](crate::Limits::single_user).

use axum::Router;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use mezzo_access::{SocketAddresses, SocketOwner, TrustedUsers, discard, is_grpc};

const REFUSAL: &str = "this cluster serves only the user who started it; start your own with `mezzo dev --port 0 --agent-port 0`";

/// Returns `router` if a trusted user owns the client's socket, and otherwise a router that refuses
/// every request.
pub(crate) async fn restrict(router: Router, addresses: Option<SocketAddresses>) -> Router {
    if let Some(addresses) = addresses
        && let Ok(SocketOwner::User(user)) = addresses.client_owner().await
        && TrustedUsers::new(None).contains(user)
    {
        return router;
    }
    Router::new().fallback(refuse)
}

async fn refuse(request: Request) -> Response {
    let response = if is_grpc(request.headers()) {
        tonic::Status::permission_denied(REFUSAL).into_http()
    } else {
        (StatusCode::FORBIDDEN, REFUSAL).into_response()
    };
    discard(request.into_body()).await;
    response
}
