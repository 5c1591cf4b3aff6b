//! Forwards the requests and WebSockets of browsers from a follower to the leader, which
//! authenticates them.

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use base64::prelude::{BASE64_STANDARD, Engine};
use http::header::{CONNECTION, HOST, TRANSFER_ENCODING};
use http::{Extensions, HeaderValue, StatusCode};
use hyper::client::conn::http1::SendRequest;
use hyper::upgrade::{self, OnUpgrade};
use hyper_util::rt::TokioIo;
use mezzo_access::{
    AuthHeader, ConnectionPrincipal, Identity, MasterCertificate, Principal, ServerKind,
    SocketAddresses, SocketOwner, TrustedUsers, dial,
};
use mezzo_http_server::{Confidential, Upgraded, on_upgrade};

use crate::error::Cause;
use crate::slots::{Slot, Slots};
use crate::{RelayError, upstream};

/// Header with the principal of the caller's certificate, in Base64. It counts only beside a
/// master's certificate.
const PRINCIPAL_HEADER: &str = "mezzo-certificate-principal";
/// Header of every forwarded request. It is `false` for an untrusted user of the follower's
/// machine, such as a task.
const TRUSTED_HEADER: &str = "mezzo-trusted-user";
/// Header of a request that was [`Confidential`] on its way to the follower.
const CONFIDENTIAL_HEADER: &str = "mezzo-confidential";

const FORWARDED_HEADERS: [&str; 12] = [
    "accept",
    "authorization",
    "connection",
    "content-length",
    "content-type",
    "cookie",
    "origin",
    "sec-websocket-extensions",
    "sec-websocket-key",
    "sec-websocket-protocol",
    "sec-websocket-version",
    "upgrade",
];

/// Name under which the HTTP server accounts for connections that the leader accepted. It grants no
/// permission.
const FORWARDED: &str = "(forwarded)";

/// Forwards requests to the leader. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Follower {
    /// The master's certificate, without its credential.
    identity: Identity,
    /// Counts by IP address, because only the leader knows the callers.
    slots: Slots,
}

/// A connection for one forwarded request.
#[derive(Debug)]
pub struct LeaderConnection {
    client: SendRequest<Body>,
    leader: String,
    slot: Slot,
}

impl Follower {
    pub fn new(identity: &Identity) -> Self {
        Self { identity: identity.with_auth_header(AuthHeader::default()), slots: Slots::new() }
    }

    /// Connects to the `host:port` of `leader`, for the request with these `extensions`.
    /// Cancel-safe.
    ///
    /// # Errors
    /// The leader is unreachable, or the caller has too many open requests.
    pub async fn connect(
        &self,
        leader: &str,
        extensions: &Extensions,
    ) -> Result<LeaderConnection, RelayError> {
        let peer =
            extensions.get::<SocketAddresses>().map(|addresses| addresses.peer.ip().to_string());
        let slot = self.slots.take(peer)?;

        let identity = match extensions.get::<Principal>() {
            Some(_) => self.identity.clone(),
            None => self.identity.anonymous(),
        };
        let attempt = |identity: Identity| async move {
            let stream = dial(leader).await?;
            Ok(identity.http1_for_forwarding(ServerKind::Master, leader, stream).await?)
        };
        match upstream::connect(&identity, attempt).await {
            Ok(client) => Ok(LeaderConnection { client, leader: leader.to_owned(), slot }),
            Err(cause) => Err(RelayError::unreachable(ServerKind::Master, leader, cause)),
        }
    }

    /// Forwards `request`. The exchange ends when `replaced` resolves, because a frozen leader
    /// closes no connection.
    ///
    /// # Errors
    /// The connection broke, or the leader was replaced.
    pub async fn forward(
        LeaderConnection { client, leader, slot }: LeaderConnection,
        request: Request,
        replaced: impl Future<Output = ()> + Send + 'static,
    ) -> Result<Response, RelayError> {
        let extensions = request.extensions().clone();
        let mut replaced = Box::pin(replaced);
        let response = tokio::select! {
            response = Self::send(client, &leader, request) => response,
            () = &mut replaced => return Err(RelayError::Interrupted),
        };
        let mut response = response
            .map_err(|cause| RelayError::unreachable(ServerKind::Master, &leader, cause))?;
        if response.status() < StatusCode::MULTIPLE_CHOICES {
            ConnectionPrincipal::record(&extensions, FORWARDED);
        }

        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            response.headers_mut().remove(CONNECTION);
            response.headers_mut().remove(TRANSFER_ENCODING);
            return Ok(
                response.map(|body| upstream::holding(upstream::until(body, replaced), slot))
            );
        }

        let leader_upgrade = upgrade::on(&mut response);
        let mut original = Request::new(());
        *original.extensions_mut() = extensions;
        on_upgrade(&mut original, |caller| async move {
            let _slot = slot;
            // Both ends learn of an error when their connections close.
            tokio::select! {
                _ = tunnel(caller, leader_upgrade) => {}
                () = replaced => {}
            }
        });
        Ok(response)
    }

    /// Takes the privileges of the forwarding master from a forwarded request, and gives it those
    /// of its original sender. Returns whether the request was forwarded.
    pub fn restore_sender(request: &mut Request) -> bool {
        let Some(is_trusted) = request.headers_mut().remove(TRUSTED_HEADER) else { return false };
        if is_trusted != "true" {
            request.extensions_mut().remove::<SocketAddresses>();
        }
        if request.headers_mut().remove(CONFIDENTIAL_HEADER).is_none() {
            request.extensions_mut().remove::<Confidential>();
        }

        let Some(encoded) = request.headers_mut().remove(PRINCIPAL_HEADER) else { return true };
        let name =
            BASE64_STANDARD.decode(encoded).ok().and_then(|name| String::from_utf8(name).ok());
        let extensions = request.extensions_mut();
        extensions.remove::<Principal>();
        if let (Some(MasterCertificate), Some(name)) = (extensions.remove(), name) {
            extensions.insert(Principal::new(name));
        }
        true
    }

    async fn send(
        mut client: SendRequest<Body>,
        leader: &str,
        request: Request,
    ) -> Result<Response, Cause> {
        let principal = request.extensions().get::<Principal>().cloned();
        let addresses = request.extensions().get::<SocketAddresses>().copied();
        let is_confidential = Confidential::marks(request.extensions());

        let mut request = upstream::stripped(request, &FORWARDED_HEADERS);
        let headers = request.headers_mut();
        headers.insert(HOST, leader.parse()?);
        // This master's server has checked `Origin` against the original `Host`.
        headers.insert("sec-fetch-site", HeaderValue::from_static("same-origin"));
        headers.insert(TRUSTED_HEADER, is_remote_or_trusted(addresses).await.to_string().parse()?);
        if is_confidential {
            headers.insert(CONFIDENTIAL_HEADER, HeaderValue::from_static("true"));
        }
        if let Some(principal) = principal {
            headers.insert(PRINCIPAL_HEADER, BASE64_STANDARD.encode(&*principal.0).parse()?);
        }

        Ok(client.send_request(request).await?.map(Body::new))
    }
}

async fn is_remote_or_trusted(addresses: Option<SocketAddresses>) -> bool {
    let Some(addresses) = addresses else { return false };
    match addresses.client_owner().await {
        Ok(SocketOwner::Remote) => true,
        Ok(SocketOwner::User(user)) => TrustedUsers::new(None).contains(user),
        Ok(SocketOwner::Unowned) | Err(_) => false,
    }
}

async fn tunnel(mut caller: Upgraded, leader: OnUpgrade) -> Result<(), Cause> {
    let mut leader = TokioIo::new(leader.await?);
    tokio::io::copy_bidirectional(&mut caller, &mut leader).await?;
    Ok(())
}
