//! Dispatches requests by raft role. The leader serves everything; a follower serves its own status
//! and stale reads, and redirects the rest.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::map_request;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::{StatusCode, header};
use mezzo_access::{ErrorCode, is_grpc};
use mezzo_discovery::{LEADER_METADATA, NEXT_LEADER_PATH};
use mezzo_http_server::Priority;
use mezzo_master_relay::Relay;
use mezzo_master_web::serve_file;
use mezzo_replicated_log::Inbox;
use mezzo_replicated_log::grpc::service;
use mezzo_store::Store;
use mezzo_telemetry::Metrics;
use tokio::sync::watch;
use tonic::Status;
use tonic::metadata::MetadataValue;
use tower::ServiceExt as _;

use crate::api::next_leader::NextLeader;
use crate::api::{self, Readers};

/// Maximum time for which a request is held while no leader is known. It is much longer than an
/// election takes, and shorter than client timeouts.
const ELECTION_WAIT: Duration = Duration::from_secs(1);

/// Current raft role of this master.
#[derive(Debug, Clone)]
pub(crate) enum Role {
    Following {
        /// The leader's address, if known.
        leader: Option<String>,
    },
    /// This master is the leader. The router serves the API until this master loses the leadership.
    Leading(Router, Relay, api::v0::Drivers),
}

/// Top-level request handler, with the state that a follower needs.
#[derive(Debug, Clone)]
pub(crate) struct Dispatcher {
    role: watch::Receiver<Role>,
    metrics: Arc<Metrics>,
    store: Store,
    /// The follower's copy of the cluster state, which serves stale reads (`?stale`) while this
    /// master does not lead.
    standby_readers: watch::Receiver<Readers>,
}

impl Dispatcher {
    pub(crate) fn new(
        role: watch::Receiver<Role>,
        metrics: Arc<Metrics>,
        store: Store,
        standby_readers: watch::Receiver<Readers>,
    ) -> Self {
        Self { role, metrics, store, standby_readers }
    }

    /// Builds the router. Raft requests and polls for the next leader do not depend on the role.
    /// All other requests go to this dispatcher.
    pub(crate) fn router(self, inbox: Inbox, next_leader: NextLeader) -> Router {
        let raft_routes = tonic::service::Routes::new(service(inbox)).prepare().into_axum_router();
        // Exempt the connections that carry raft requests from the server's limit on busy
        // connections. Otherwise heavy client traffic could delay raft messages until the leader
        // steps down. Other clients cannot abuse the exemption, because only masters pass the
        // access checks of the raft service.
        let raft_routes = raft_routes.layer(map_request(async |request: Request| {
            Priority::raise(request.extensions());
            request
        }));
        raft_routes
            .route(NEXT_LEADER_PATH, get(move |request: Request| next_leader.answer(request)))
            .fallback(move |request: Request| self.clone().answer(request))
    }

    async fn answer(mut self, request: Request) -> Response {
        let accepts_gzip = api::accepts_gzip(request.headers());
        if let Some(file) = serve_file(request.method(), request.uri().path(), accepts_gzip) {
            return file;
        }

        let role = self.role.borrow().clone();
        if let Role::Leading(api, ..) = role {
            return serve_as_leader(api, request).await;
        }

        // A follower answers some requests itself, without waiting for an election.
        if let Some(answer) = api::idle::answer(&self.metrics, &self.store, &request) {
            return answer;
        }
        if api::stale::is_requested(&request) {
            let readers = self.standby_readers.borrow().clone();
            return api::stale::answer(&readers, request).await;
        }

        match elected(&mut self.role).await {
            Role::Leading(api, ..) => serve_as_leader(api, request).await,
            Role::Following { leader } => redirect_to_leader(&request, leader.as_deref()),
        }
    }
}

/// Returns the current role. Waits briefly if no leader is known.
pub(crate) async fn elected(role: &mut watch::Receiver<Role>) -> Role {
    let has_leader = |role: &Role| !matches!(role, Role::Following { leader: None });
    match tokio::time::timeout(ELECTION_WAIT, role.wait_for(has_leader)).await {
        Ok(Ok(role)) => role.clone(),
        _ => Role::Following { leader: None },
    }
}

async fn serve_as_leader(api: Router, request: Request<Body>) -> Response {
    match api.oneshot(request).await {
        Ok(response) => response,
        Err(never) => match never {},
    }
}

/// Redirects an HTTP or gRPC caller to the leader.
fn redirect_to_leader(request: &Request, leader: Option<&str>) -> Response {
    if is_grpc(request.headers()) {
        return not_leader_status(leader).into_http::<Body>();
    }
    let Some(leader) = leader else {
        return (StatusCode::SERVICE_UNAVAILABLE, "No leader elected\n").into_response();
    };

    // The `Location` header has no scheme (`//host:port/path`), as in Mesos, whose clients expect
    // that form.
    let path = match request.uri().path_and_query() {
        Some(path) if !api::idle::is_redirect(path.path()) => path.as_str(),
        _ => "",
    };
    let location = format!("//{leader}{path}");
    (StatusCode::TEMPORARY_REDIRECT, [(header::LOCATION, location)]).into_response()
}

fn not_leader_status(leader: Option<&str>) -> Status {
    let Some(leader) = leader else {
        let mut status = Status::unavailable(
            "no leader is elected; try again, or check that a majority of the masters is running",
        );
        let code = MetadataValue::from_static(ErrorCode::NoLeader.as_str());
        status.metadata_mut().insert(ErrorCode::HEADER, code);
        return status;
    };

    let mut status =
        Status::unavailable(format!("this master is not the leader; the leader is {leader}"));
    if let Ok(leader) = MetadataValue::try_from(leader) {
        status.metadata_mut().insert(LEADER_METADATA, leader);
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new_request(path: &str, content_type: &'static str) -> Request {
        let request = Request::builder().uri(path).header(header::CONTENT_TYPE, content_type);
        request.body(Body::empty()).expect("a request")
    }

    #[test]
    fn redirects_http_callers_like_mesos() {
        let json = "application/json";
        let response =
            redirect_to_leader(&new_request("/api/v1/scheduler?x=1", json), Some("m2:5050"));
        assert_eq!(response.status(), StatusCode::TEMPORARY_REDIRECT);
        assert_eq!(response.headers()[header::LOCATION], "//m2:5050/api/v1/scheduler?x=1");
        let response = redirect_to_leader(&new_request("/master/redirect", json), Some("m2:5050"));
        assert_eq!(response.headers()[header::LOCATION], "//m2:5050");
        let response = redirect_to_leader(&new_request("/state", json), None);
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
    }

    #[test]
    fn returns_leader_in_grpc_metadata() {
        let request = new_request("/mezzo.internal.v1.AgentLink/Connect", "application/grpc");
        let response = redirect_to_leader(&request, Some("m2:5050"));
        assert_eq!(response.status(), StatusCode::OK);
        assert_eq!(response.headers()["grpc-status"], "14");
        assert_eq!(response.headers()[LEADER_METADATA], "m2:5050");
        let response = redirect_to_leader(&request, None);
        assert!(response.headers().get(LEADER_METADATA).is_none());
        assert_eq!(ErrorCode::from_headers(response.headers()), Some(ErrorCode::NoLeader));
    }
}
