//! Chooses the routes of a connection by the process that has opened it.

use axum::Router;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use mezzo_access::{LocalCaller, Owners, SocketAddresses, discard, is_grpc};

const FOR_STRANGERS: &str = "this cluster serves only the user who started it; start your own with `mezzo dev --port 0 --agent-port 0`";
const FOR_TASKS: &str =
    "the tasks of this cluster may not use its API; `mezzo dev --open` allows that";

/// The routes of a server, and the callers that reach them.
#[derive(Debug, Clone)]
pub struct Audience {
    /// The routes of the `owners`.
    pub router: Router,
    /// `None` if every caller reaches `router`.
    pub owners: Option<Owners>,
    /// The routes of the owners' tasks, if they have any.
    pub for_tasks: Option<Router>,
}

impl From<Router> for Audience {
    fn from(router: Router) -> Self {
        Self { router, owners: None, for_tasks: None }
    }
}

impl Audience {
    /// Returns the routes for a connection. They may refuse every request.
    pub(crate) async fn router_for(self, addresses: Option<SocketAddresses>) -> Router {
        let Some(owners) = self.owners else { return self.router };
        let Some(addresses) = addresses else { return refusing(FOR_STRANGERS) };

        match owners.identify(addresses).await {
            Ok(LocalCaller::Owner) => self.router,
            Ok(LocalCaller::Task) => self.for_tasks.unwrap_or_else(|| refusing(FOR_TASKS)),
            Ok(LocalCaller::Stranger) => refusing(FOR_STRANGERS),
            Err(error) => {
                tracing::warn!(%error, "could not identify a caller, and refused it");
                refusing(FOR_STRANGERS)
            }
        }
    }
}

fn refusing(reason: &'static str) -> Router {
    Router::new().fallback(move |request| refuse(request, reason))
}

async fn refuse(request: Request, reason: &'static str) -> Response {
    let response = if is_grpc(request.headers()) {
        tonic::Status::permission_denied(reason).into_http()
    } else {
        (StatusCode::FORBIDDEN, reason).into_response()
    };
    discard(request.into_body()).await;
    response
}
