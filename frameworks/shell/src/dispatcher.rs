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
use hyper::client::conn::http1::SendRequest;
use mezzo_access::{
    Authenticator, Caller, ConnectionPrincipal, Principal, Realm, SchedulerLeader, Sender,
    SocketAddresses, Verifiers, refuse_restricted,
};
use mezzo_http_server::Confidential;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use crate::election::Role;
use crate::exporter::{Exporter, Format};
use crate::{Api, DispatchError, Handle, Replica, peer};

/// Maximum time for which a request waits for a leader. It covers a failover with the default
/// `--lease-timeout`.
const ELECTION_WAIT: Duration = Duration::from_secs(8);

/// Time in which the last responses of a former leader can still arrive.
const HANDOVER_WAIT: Duration = Duration::from_secs(1);

const JSON: &str = "application/json";

/// Name of the caller in the own requests of a copy of the scheduler. The name alone grants no
/// permission.
pub const STANDBY: &str = "(standby)";

type Reply = Result<Response, DispatchError>;

/// The leader that answers a request.
enum Destination<S> {
    Local(Arc<Handle<S>>),
    Remote(Arc<SchedulerLeader>, SendRequest<Body>),
}

struct Dispatcher<A: Api> {
    replica: Arc<Replica>,
    api: Arc<A>,
    exporter: Exporter<A>,
    role: watch::Receiver<Role<A::State>>,
    verifiers: Verifiers,
}

pub(crate) fn router<A: Api>(
    replica: Arc<Replica>,
    api: Arc<A>,
    verifiers: Verifiers,
    role: watch::Receiver<Role<A::State>>,
) -> Router {
    let kind = replica.kind;
    let realm = if replica.flags.authenticates() { Realm::Closed(kind.name) } else { Realm::Open };
    let realm_of = move |path: &str| if path == "/ping" { Realm::Open } else { realm };
    let has_acls = replica.flags.acls.is_some();
    let exporter = Exporter::new(Arc::clone(&api));
    let for_clients =
        Arc::new(Dispatcher { replica, api, exporter, role, verifiers: verifiers.clone() });
    let for_standbys = for_clients.clone();
    let router = Router::new().fallback(move |request| for_clients.clone().answer_client(request));
    let router = Authenticator::new(verifiers, None, realm_of).wrap(router);
    let router = router
        .layer(from_fn(move |request, next| for_standbys.clone().answer_standby(request, next)));
    if has_acls { router } else { refuse_restricted(router, kind.server) }
}

impl<A: Api> Dispatcher<A> {
    async fn answer_client(self: Arc<Self>, request: Request) -> Reply {
        let principal = request.extensions().get::<Principal>();
        match request.uri().path() {
            "/ping" => return Ok(ping(&request)),
            "/metrics" => return self.scrape(principal, Format::Json).await,
            "/metrics/prometheus" => return self.scrape(principal, Format::OpenMetrics).await,
            _ => {}
        }

        let ip = request.extensions().get::<SocketAddresses>().map(|addresses| addresses.peer.ip());
        let sender = Sender::Client { principal: principal.map(Principal::to_string), ip };
        let mut roles = self.role.clone();
        let (peer, client) = match self.find_leader(&mut roles).await? {
            Destination::Local(leader) => {
                return Ok(self.answer_as_leader(&leader, sender, request).await);
            }
            Destination::Remote(peer, client) => (peer, client),
        };

        // A frozen leader closes no connection, so end the request or its stream when that leader
        // is replaced.
        let mut replaced = Box::pin(async move {
            let _ = roles.changed().await;
            sleep(HANDOVER_WAIT).await;
        });
        let response = tokio::select! {
            biased;
            response = peer::forward(client, &peer, sender, request) => {
                response.map_err(DispatchError::Forward)?
            }
            () = &mut replaced => return Err(DispatchError::Interrupted),
        };

        if response.headers().get(CONTENT_TYPE).is_none_or(|kind| kind != "text/event-stream") {
            return Ok(response);
        }
        Ok(response.map(|body| Body::from_stream(body.into_data_stream().take_until(replaced))))
    }

    /// Waits until this copy leads or has connected to the leader. The request was not sent yet, so
    /// it can wait for the successor of an unreachable leader.
    async fn find_leader(
        &self,
        roles: &mut watch::Receiver<Role<A::State>>,
    ) -> Result<Destination<A::State>, DispatchError> {
        let deadline = Instant::now() + ELECTION_WAIT;
        while Instant::now() < deadline {
            let role = roles.borrow_and_update().clone();
            let error = match role {
                Role::Unknown => DispatchError::NoLeader,
                Role::Leader(leader) => return Ok(Destination::Local(leader)),
                Role::Standby(peer) => tokio::select! {
                    connection = peer::connect(&peer, &self.replica) => match connection {
                        Ok(client) => return Ok(Destination::Remote(peer, client)),
                        Err(error) => DispatchError::Forward(error),
                    },
                    Ok(()) = roles.changed() => continue,
                },
            };
            if !matches!(timeout_at(deadline, roles.changed()).await, Ok(Ok(()))) {
                return Err(error);
            }
        }
        Err(DispatchError::NoLeader)
    }

    /// Answers a forwarded request, which a standby or a master has authenticated. Passes other
    /// requests to `next`.
    async fn answer_standby(self: Arc<Self>, mut request: Request, next: Next) -> Reply {
        if !request.headers().contains_key(SchedulerLeader::HEADER) {
            return Ok(next.run(request).await);
        }

        let Role::Leader(leader) = self.role.borrow().clone() else {
            return Err(DispatchError::NoLeader);
        };
        let sender = leader.peer.verify(request.headers()).ok_or(DispatchError::NoLeader)?;
        if !matches!(sender, Sender::Standby) {
            // The client's own connection may be unencrypted.
            request.extensions_mut().remove::<Confidential>();
        }

        let response = self.answer_as_leader(&leader, sender, request).await;
        Ok(([(SchedulerLeader::ACCEPTED_HEADER, "true")], response).into_response())
    }

    /// Returns whether this scheduler accepts a caller that the masters have accepted.
    fn accepts(&self, principal: Option<&str>) -> bool {
        principal.map_or(!self.replica.flags.authenticates(), |name| {
            self.verifiers.accepts(&Principal::new(name))
        })
    }

    async fn answer_as_leader(
        &self,
        leader: &Handle<A::State>,
        sender: Sender,
        request: Request,
    ) -> Response {
        let caller_named = |name: Option<String>| {
            Caller::with_current(name.as_deref().map(Principal::new), self.replica.acls.clone())
        };
        let (caller, ip) = match sender {
            Sender::Standby => (Caller::new(Some(Principal::new(STANDBY)), Arc::default()), None),
            Sender::Client { principal, ip } => (caller_named(principal), ip),
            Sender::Relayed { principal } if self.accepts(principal.as_deref()) => {
                (caller_named(principal), None)
            }
            Sender::Relayed { .. } => return DispatchError::UnknownCaller.into_response(),
        };

        if let Some(principal) = caller.name() {
            ConnectionPrincipal::record(request.extensions(), principal);
        }
        self.api.answer(leader, caller, ip, request).await
    }

    async fn scrape(&self, principal: Option<&Principal>, format: Format) -> Reply {
        let caller = Caller::with_current(principal.cloned(), self.replica.acls.clone());
        let role = self.role.borrow().clone();
        self.exporter.answer(role, caller, format).await
    }
}

fn ping(request: &Request) -> Response {
    if request.headers().get(ACCEPT).is_some_and(|kind| kind == JSON) {
        ([(CONTENT_TYPE, JSON)], r#""pong""#).into_response()
    } else {
        "pong".into_response()
    }
}
