//! Authenticates a request, and answers it or forwards it to the leader.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use http::header::{ACCEPT, CONTENT_TYPE};
use mezzo_access::{
    Authenticator, Caller, ConnectionPrincipal, Principal, Realm, SchedulerLeader, Sender,
    ServerKind, SocketAddresses, Verifiers, refuse_restricted,
};
use mezzo_authorization::Action;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::api::{self, ApiError, Reply, response};
use crate::election::Role;
use crate::leader::Handle;
use crate::peer;
use crate::server::Node;

/// Maximum time for which a request waits for a leader. It covers a failover with the default `--lease-timeout`.
const ELECTION_WAIT: Duration = Duration::from_secs(8);

/// Time in which the last responses of a former leader can still arrive.
const HANDOVER_WAIT: Duration = Duration::from_secs(1);

/// Maximum time for which a scrape waits for the leader's state. After that, it reports the previous gauges.
const SCRAPE_WAIT: Duration = Duration::from_secs(1);

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Name under which the HTTP server accounts for the connections of standbys. It grants no permission.
const STANDBY: &str = "(standby)";

#[derive(Clone)]
struct Dispatcher {
    node: Arc<Node>,
    role: watch::Receiver<Role>,
    verifiers: Verifiers,
}

pub(crate) fn router(node: Arc<Node>, verifiers: Verifiers, role: watch::Receiver<Role>) -> Router {
    let realm = if node.flags.authenticates() { Realm::Closed("marathon") } else { Realm::Open };
    let realm_of = move |path: &str| if path == "/ping" { Realm::Open } else { realm };
    let has_acls = node.flags.acls.is_some();
    let for_clients = Dispatcher { node, role, verifiers: verifiers.clone() };
    let for_standbys = for_clients.clone();
    let router = Router::new().fallback(move |request| for_clients.clone().answer_client(request));
    let router = Authenticator::new(verifiers, None, realm_of).wrap(router);
    let router = router
        .layer(from_fn(move |request, next| for_standbys.clone().answer_standby(request, next)));
    if has_acls { router } else { refuse_restricted(router, ServerKind::Scheduler) }
}

impl Dispatcher {
    async fn answer_client(mut self, request: Request) -> Reply {
        let principal = request.extensions().get::<Principal>();
        let metrics = &self.node.metrics;
        match request.uri().path() {
            "/ping" => return Ok(ping(&request)),
            "/metrics" => {
                self.prepare_scrape(principal).await?;
                return Ok(response::json(&metrics.to_json()));
            }
            "/metrics/prometheus" => {
                self.prepare_scrape(principal).await?;
                return Ok(([(CONTENT_TYPE, OPEN_METRICS)], metrics.registry.render_prometheus())
                    .into_response());
            }
            _ => {}
        }
        let ip = request.extensions().get::<SocketAddresses>().map(|addresses| addresses.peer.ip());
        let sender = Sender::Client { principal: principal.map(Principal::to_string), ip };
        let _ = timeout(ELECTION_WAIT, self.role.wait_for(Role::is_known)).await;
        let role = self.role.borrow_and_update().clone();
        let peer = match role {
            Role::Unknown => return Err(ApiError::NoLeader),
            Role::Leader(leader) => {
                return Ok(self.answer_as_leader(&leader, sender, request).await);
            }
            Role::Standby(peer) => peer,
        };
        // A frozen leader closes no connection, so end the request or its stream when that leader is replaced.
        let mut replaced = Box::pin(async move {
            let _ = self.role.changed().await;
            sleep(HANDOVER_WAIT).await;
        });
        let response = tokio::select! {
            biased;
            response = peer::forward(&peer, &self.node.identity, sender, request) => response.map_err(ApiError::Forward)?,
            () = &mut replaced => return Err(ApiError::Interrupted),
        };
        if response.headers().get(CONTENT_TYPE).is_none_or(|kind| kind != response::EVENT_STREAM) {
            return Ok(response);
        }
        Ok(response.map(|body| Body::from_stream(body.into_data_stream().take_until(replaced))))
    }

    /// Answers a forwarded request, which a standby or a master has authenticated. Passes other requests to `next`.
    async fn answer_standby(self, request: Request, next: Next) -> Reply {
        if !request.headers().contains_key(SchedulerLeader::HEADER) {
            return Ok(next.run(request).await);
        }
        let Role::Leader(leader) = self.role.borrow().clone() else {
            return Err(ApiError::NoLeader);
        };
        let sender = leader.peer.verify(request.headers()).ok_or(ApiError::NoLeader)?;
        let response = self.answer_as_leader(&leader, sender, request).await;
        Ok(([(SchedulerLeader::ACCEPTED_HEADER, "true")], response).into_response())
    }

    /// Returns whether this scheduler accepts a caller that the masters have accepted.
    fn accepts(&self, principal: Option<&str>) -> bool {
        principal.map_or(!self.node.flags.authenticates(), |name| {
            self.verifiers.accepts(&Principal::new(name))
        })
    }

    async fn answer_as_leader(
        &self,
        leader: &Handle,
        sender: Sender,
        request: Request,
    ) -> Response {
        let caller_named = |name: Option<String>| {
            Caller::with_current(name.as_deref().map(Principal::new), self.node.acls.clone())
        };
        let (caller, ip) = match sender {
            Sender::Standby => (Caller::new(Some(Principal::new(STANDBY)), Arc::default()), None),
            Sender::Client { principal, ip } => (caller_named(principal), ip),
            Sender::Relayed { principal } if self.accepts(principal.as_deref()) => {
                (caller_named(principal), None)
            }
            Sender::Relayed { .. } => return ApiError::UnknownCaller.into_response(),
        };
        if let Some(principal) = caller.name() {
            ConnectionPrincipal::record(request.extensions(), principal);
        }
        let reply = api::answer(&self.node, leader, caller, ip, request).await;
        ([("x-marathon-leader", self.node.url())], reply).into_response()
    }

    /// Authorizes a request for this copy's metrics, and updates the gauges.
    async fn prepare_scrape(&self, principal: Option<&Principal>) -> Result<(), ApiError> {
        Caller::with_current(principal.cloned(), self.node.acls.clone())
            .check(Action::GetEndpoints, Some("/metrics"))?;
        let role = self.role.borrow().clone();
        match role {
            Role::Leader(leader) => {
                let _ = timeout(
                    SCRAPE_WAIT,
                    leader.read(|state| state.node.metrics.observe(Some(&state.core))),
                )
                .await;
            }
            Role::Unknown | Role::Standby(_) => self.node.metrics.observe(None),
        }
        Ok(())
    }
}

fn ping(request: &Request) -> Response {
    match request.headers().get(ACCEPT).is_some_and(|kind| kind == "application/json") {
        true => response::json(&"pong"),
        false => "pong".into_response(),
    }
}
