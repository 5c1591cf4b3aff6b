//! Routes requests on the leader. [`Relay::admit`] runs before the master's authentication, and
//! [`Relay::answer`] after it.

use std::sync::Arc;

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::header::{AUTHORIZATION, CACHE_CONTROL, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS};
use http::{Method, Uri};
use mezzo_access::{AGENT_HEADER, Caller, Credentials, Identity, Principal};
use mezzo_http_server::{percent_decoded, query_value};
use tokio_util::sync::CancellationToken;

use crate::download::download;
use crate::methods::Terminals;
use crate::sessions::Sessions;
use crate::slots::Slots;
use crate::{Cluster, RelayError, login, upstream};

/// The prefix of all paths on which sessions are valid, and which followers forward.
pub const API_PATH: &str = "/ui/api";
/// The prefix of the agent's public gRPC services.
const AGENT_SERVICES: &str = "/mezzo.v1.agent.";
/// The prefix of the gRPC service that masters and agents both have.
const COMMON_SERVICE: &str = "/mezzo.v1.Plugins/";

/// The sessions and the relay of one term as the leader. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Relay {
    pub(crate) cluster: Arc<dyn Cluster>,
    /// The master's trusted CAs. The relay holds neither the master's credential nor its
    /// certificate.
    pub(crate) anonymous: Identity,
    /// The address at which browsers reach the web interface, if the operator has set it.
    pub(crate) web_url: Option<String>,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) slots: Slots,
    pub(crate) terminals: Terminals,
    term: CancellationToken,
}

impl Relay {
    /// Creates a relay for the master with this `identity`, which accepts these `credentials`.
    /// `mezzo ui` prints links to `web_url`.
    pub fn new(
        cluster: Arc<dyn Cluster>,
        identity: &Identity,
        credentials: Option<Credentials>,
        web_url: Option<String>,
    ) -> Self {
        let term = CancellationToken::new();
        let sessions = Arc::new(Sessions::new(Arc::clone(&cluster), credentials, term.clone()));
        Self {
            cluster,
            anonymous: identity.anonymous(),
            web_url,
            sessions,
            slots: Slots::new(),
            terminals: Terminals::default(),
            term,
        }
    }

    /// Ends the streams of all sessions. Call it when the leadership ends, because a follower does
    /// not see logouts.
    pub fn close(&self) {
        self.term.cancel();
    }

    /// Gives a request below [`API_PATH`] the principal of its session, and passes it to `next`.
    pub async fn admit(&self, request: Request, next: Next) -> Response {
        let headers = [(CACHE_CONTROL, "no-store"), (X_CONTENT_TYPE_OPTIONS, "nosniff")];
        let mut response = (headers, self.authenticate(request, next).await).into_response();
        // The page has a login form. After its own prompt, a browser would keep the password beyond
        // the logout.
        response.headers_mut().remove(WWW_AUTHENTICATE);
        response
    }

    async fn authenticate(&self, request: Request, next: Next) -> Result<Response, RelayError> {
        let (mut head, body) = request.into_parts();
        let path = head.uri.path().strip_prefix(API_PATH).unwrap_or_default();
        let session = match (&head.method, path, query_value(head.uri.query(), "ticket")) {
            (&Method::POST, "/session", Some(ticket)) => {
                return login::redeem(self, &head, &ticket).await;
            }
            (&Method::DELETE, "/session", _) => return login::log_out(self, &head).await,
            // A session must not create other sessions, which would outlive it.
            (&Method::POST, "/session" | "/tickets", _) => None,
            _ => login::resume(self, &head).await?,
        };
        let Some(session) = session else {
            return Ok(next.run(Request::from_parts(head, body)).await);
        };

        head.headers.remove(AUTHORIZATION);
        head.extensions.insert(Principal::new(&*session.login.principal));
        head.extensions.insert(session.login.issued_ms);
        head.extensions.insert(session.clone());
        let request = Request::from_parts(head, upstream::until(body, session.clone().end()));
        Ok(next.run(request).await.map(|body| upstream::until(body, session.end())))
    }

    /// Returns whether [`answer`](Self::answer) handles `path`.
    pub fn serves(path: &str) -> bool {
        let section =
            path.strip_prefix(API_PATH).and_then(|rest| rest.strip_prefix('/')?.split('/').next());
        matches!(section, Some("session" | "tickets" | "agents" | "scheduler"))
            || path.starts_with(AGENT_SERVICES)
    }

    /// Relays an authenticated call of a service that the master has too, if the call names an
    /// agent. Passes all other requests to `next`.
    pub async fn divert(self, request: Request, next: Next) -> Response {
        let is_common = request.uri().path().starts_with(COMMON_SERVICE);
        let agent = if is_common { request.headers().get(AGENT_HEADER).cloned() } else { None };
        match agent {
            Some(id) => {
                let caller = Caller::of(request.extensions());
                Box::pin(self.call_agent(&caller, id.to_str().unwrap_or_default(), request)).await
            }
            None => next.run(request).await,
        }
    }

    /// Answers an authenticated request.
    pub async fn answer(&self, request: Request) -> Response {
        let caller = Caller::of(request.extensions());
        if !request.uri().path().starts_with(AGENT_SERVICES) {
            return self.answer_page(&caller, request).await.into_response();
        }
        match request.headers().get(AGENT_HEADER).and_then(|id| id.to_str().ok()).map(str::to_owned)
        {
            Some(id) => self.call_agent(&caller, &id, request).await,
            None => RelayError::Missing(AGENT_HEADER).into_grpc().into_http(),
        }
    }

    async fn answer_page(&self, caller: &Caller, request: Request) -> Result<Response, RelayError> {
        let path = request.uri().path().strip_prefix(API_PATH).unwrap_or_default().to_owned();
        if let Some(rest) = path.strip_prefix("/scheduler/") {
            return self.scheduler(caller, with_path(request, rest)?).await;
        }

        let (head, _) = request.into_parts();
        let agent = path.strip_prefix("/agents/").and_then(|rest| rest.strip_suffix("/download"));
        if let (&Method::GET, Some(id)) = (&head.method, agent) {
            return download(self.agent(caller, &percent_decoded(id)), head.uri.query()).await;
        }

        match (&head.method, &*path) {
            (&Method::GET, "/session") => Ok(login::describe(self, &head)),
            (&Method::POST, "/session") => login::log_in(self, &head).await,
            (&Method::POST, "/tickets") => login::issue_ticket(self, &head).await,
            _ => Err(RelayError::UnknownEndpoint),
        }
    }
}

/// Replaces the path of a request, and removes the session's key from its query.
fn with_path(mut request: Request, path: &str) -> Result<Request, http::Error> {
    let pairs = request.uri().query().unwrap_or_default().split('&');
    let query = Vec::from_iter(pairs.filter(|pair| query_value(Some(pair), login::KEY).is_none()))
        .join("&");
    let separator = if query.is_empty() { "" } else { "?" };
    *request.uri_mut() = Uri::try_from(format!("/{path}{separator}{query}"))?;
    Ok(request)
}
