//! Finds and calls the app scheduler or the service scheduler.
//!
//! Any framework can call itself `marathon` and announce any `webui_url`. The server at that URL
//! gets a caller's request only if it passes two checks:
//!
//! 1. It may be the scheduler: it has the scheduler's certificate. Without TLS, a trusted user runs
//!    it on this machine, or its framework has authenticated as `marathon`, or the caller is
//!    anonymous and so has no privileges to lose.
//! 2. It is that framework's server: it answers a fixed request, which carries the token that the
//!    framework has stored on the masters, as only the leading scheduler does. A framework thus
//!    cannot point the relay at another service.

use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use http::header::HOST;
use http::{HeaderMap, Uri};
use hyper::client::conn::http1::SendRequest;
use mezzo_access::{
    Caller, Identity, SchedulerKind, SchedulerLeader, Sender, dial, is_local_address,
    mark_if_restricted,
};
use mezzo_proto::v1::state::{Call, Get, call};
use tokio::time::timeout;

use crate::error::Cause;
use crate::{Registration, Relay, RelayError, upstream};

/// Maximum number of frameworks named `marathon` that are tried for one request: those of the
/// principal `marathon`, and then the oldest.
const CANDIDATES_MAX: usize = 4;
/// Timeout for the head of a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The API of a scheduler.
pub(crate) struct Api {
    kind: &'static SchedulerKind,
    prefixes: &'static [&'static str],
    /// The path of the stream that has an event for each change.
    pub(crate) changes: &'static str,
}

const APIS: [Api; 2] = [
    Api {
        kind: SchedulerKind::APPS,
        prefixes: &["/v2/", "/mezzo/v1/"],
        changes: "/mezzo/v1/changes",
    },
    Api { kind: SchedulerKind::SERVICES, prefixes: &["/v1/"], changes: "/v1/changes" },
];

impl Api {
    pub(crate) fn of(path: &str) -> Result<Api, RelayError> {
        let has_path = |api: &Api| api.prefixes.iter().any(|prefix| path.starts_with(prefix));
        APIS.into_iter().find(has_path).ok_or(RelayError::UnknownEndpoint)
    }
}

/// A connection to a verified scheduler.
struct Connection {
    client: SendRequest<Body>,
    address: String,
    /// The headers that every request needs.
    headers: HeaderMap,
}

impl Relay {
    /// Sends a request to a scheduler with the permissions of `caller`. The response is safe to
    /// pass to a browser.
    ///
    /// # Errors
    /// The path belongs to no scheduler, or no trusted scheduler answers.
    pub async fn scheduler(
        &self,
        caller: &Caller,
        request: Request,
    ) -> Result<Response, RelayError> {
        let kind = Api::of(request.uri().path())?.kind;
        let slot = self.slots.take(caller.principal())?;
        let Connection { mut client, address, headers } = self.find_scheduler(kind, caller).await?;

        let mut request =
            upstream::stripped(request, &["accept", "content-length", "content-type"]);
        request.headers_mut().extend(headers);
        mark_if_restricted(request.headers_mut(), caller, &kind.actions());

        let sending = async {
            Ok::<_, Cause>(timeout(RESPONSE_TIMEOUT, client.send_request(request)).await??)
        };
        let response =
            sending.await.map_err(|cause| RelayError::unreachable(kind.server, &address, cause))?;
        Ok(upstream::inert(response.map(|body| upstream::holding(Body::new(body), slot))))
    }

    async fn find_scheduler(
        &self,
        kind: &'static SchedulerKind,
        caller: &Caller,
    ) -> Result<Connection, RelayError> {
        let mut candidates = self.cluster.frameworks(kind.name);
        // The sort is stable, so a framework cannot displace an older scheduler unless it has
        // proved the scheduler's principal.
        candidates.sort_by_key(|framework| framework.principal.as_deref() != Some(kind.name));
        candidates.truncate(CANDIDATES_MAX);

        let mut first_error = None;
        for framework in candidates {
            match self.connect_to_scheduler(kind, caller, &framework).await {
                Ok(connection) => return Ok(connection),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or(RelayError::NoScheduler(kind)))
    }

    async fn connect_to_scheduler(
        &self,
        kind: &'static SchedulerKind,
        caller: &Caller,
        framework: &Registration,
    ) -> Result<Connection, RelayError> {
        let url: Uri = framework.webui_url.parse().map_err(|_| RelayError::NoScheduler(kind))?;
        let address = url.authority().ok_or(RelayError::NoScheduler(kind))?.to_string();

        // The token lets its holder act as any principal, so it goes only to the address that is
        // stored with it. The URL may be that of an impostor, or of a dead leader whose port a task
        // has taken.
        let stored = self
            .stored_leader(kind, framework)
            .await?
            .filter(|(_, leader)| leader.address == address);
        let (owner, leader) =
            stored.ok_or_else(|| RelayError::NotScheduler(kind, address.clone()))?;

        let mut headers = leader.vouch_for(Sender::Relayed { principal: caller.principal() })?;
        headers.insert(HOST, address.parse().map_err(http::Error::from)?);
        let may_be_remote = owner == Some(kind.name) || caller.name().is_none();
        let attempt = |identity| verify(kind, identity, &address, &headers, may_be_remote);
        match upstream::connect(&self.anonymous, attempt).await {
            Ok(verified) => Ok(Connection { client: verified?, address, headers }),
            Err(cause) => Err(RelayError::unreachable(kind.server, &address, cause)),
        }
    }

    /// Returns the framework's record of its leader, and the authenticated principal that stored
    /// it.
    async fn stored_leader<'a>(
        &self,
        kind: &SchedulerKind,
        framework: &'a Registration,
    ) -> Result<Option<(Option<&'a str>, SchedulerLeader)>, RelayError> {
        // After authentication is turned off, a framework keeps its principal but stores its state
        // anonymously.
        for owner in [framework.principal.as_deref(), None] {
            let get = call::Call::Get(Get { key: SchedulerLeader::KEY.to_owned() });
            let call = Call { namespace: kind.name.to_owned(), epoch: 0, call: Some(get) };
            if let Some(entry) = self.cluster.state(owner, call).await?.entries.pop() {
                return Ok(SchedulerLeader::parse(&entry.value).map(|leader| (owner, leader)));
            }
        }
        Ok(None)
    }
}

/// Connects and makes both checks. The outer error is a failure of the connection.
async fn verify(
    kind: &'static SchedulerKind,
    identity: Identity,
    address: &str,
    headers: &HeaderMap,
    may_be_remote: bool,
) -> Result<Result<SendRequest<Body>, RelayError>, Cause> {
    let stream = dial(address).await?;
    if !(identity.is_encrypted() || may_be_remote || is_local_address(stream.peer_addr()?.ip())?) {
        return Ok(Err(RelayError::UntrustedScheduler(kind, address.to_owned())));
    }

    let mut client =
        identity.http1_for_forwarding(kind.server, kind.certificate_name, stream).await?;
    let mut probe = Request::head("/ping").body(Body::empty())?;
    *probe.headers_mut() = headers.clone();
    if !client.send_request(probe).await?.headers().contains_key(SchedulerLeader::ACCEPTED_HEADER) {
        return Ok(Err(RelayError::NotScheduler(kind, address.to_owned())));
    }

    client.ready().await?;
    Ok(Ok(client))
}
