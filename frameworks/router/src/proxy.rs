//! Forwards one request to a backend.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Method, Request, Response, StatusCode, Uri, Version};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;

use crate::activity::Activity;
use crate::attempts::Attempts;
use crate::headers;
use crate::table::{Lease, Table};

type ProxyResponse = Response<BoxBody<Bytes, hyper::Error>>;

/// The reason why the router answers a request itself. Clients see the text, so it names no backend.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProxyError {
    #[error("the request needs a path and exactly one valid Host header")]
    BadRequest,
    #[error("no app has a route for this host name")]
    NoRoute,
    #[error("the app has no ready instance")]
    NoBackend,
    #[error("the app did not send a valid response")]
    Backend,
    #[error("the app did not respond in time")]
    Timeout,
}

/// The state of one client connection.
pub(crate) struct Peer {
    pub(crate) address: IpAddr,
    pub(crate) activity: Activity,
    /// The WebSocket that takes over when HTTP ends.
    pub(crate) tunnel: Mutex<Option<Tunnel>>,
}

/// Both connections of an accepted WebSocket.
pub(crate) struct Tunnel {
    client: OnUpgrade,
    backend: OnUpgrade,
    _lease: Lease,
}

#[derive(Clone)]
pub(crate) struct Proxy {
    table: Table,
    response_timeout: Duration,
}

impl Proxy {
    pub(crate) fn new(table: Table, response_timeout: Duration) -> Self {
        Proxy { table, response_timeout }
    }

    pub(crate) async fn respond(&self, request: Request<Incoming>, peer: &Peer) -> ProxyResponse {
        tokio::select! {
            result = self.forward(request, peer) => result.unwrap_or_else(ProxyError::into_response),
            () = peer.activity.silence(self.response_timeout) => ProxyError::Timeout.into_response(),
        }
    }

    async fn forward(
        &self,
        request: Request<Incoming>,
        peer: &Peer,
    ) -> Result<ProxyResponse, ProxyError> {
        let (mut head, body) = request.into_parts();
        if head.method == Method::CONNECT {
            return Err(ProxyError::BadRequest);
        }
        let authority = headers::authority(&head).ok_or(ProxyError::BadRequest)?;
        let on_upgrade = head.extensions.remove::<OnUpgrade>();
        let upgrade = if headers::is_websocket(&head.headers) { on_upgrade } else { None };
        headers::rewrite_request(&mut head.headers, &authority, peer.address);
        head.version = Version::HTTP_11;
        head.uri = Uri::from(head.uri.path_and_query().ok_or(ProxyError::BadRequest)?.clone());

        let (mut response, lease) =
            Attempts::new(&self.table, authority.host(), &head, body).run().await?;
        headers::remove_hop_by_hop(response.headers_mut());
        *response.version_mut() = Version::HTTP_11;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let client = upgrade.ok_or(ProxyError::Backend)?;
            let backend = hyper::upgrade::on(&mut response);
            *peer.tunnel.lock() = Some(Tunnel { client, backend, _lease: lease });
            return Ok(response.map(BodyExt::boxed));
        }
        // The body owns this closure, so the lease lasts until the backend has sent the whole body.
        let report = move |error: hyper::Error| {
            lease.report_failure();
            error
        };
        Ok(response.map(|body| body.map_err(report).boxed()))
    }
}

impl Tunnel {
    /// Copies bytes until both sides have closed.
    pub(crate) async fn run(self) -> io::Result<()> {
        let mut client = TokioIo::new(self.client.await.map_err(io::Error::other)?);
        let mut backend = TokioIo::new(self.backend.await.map_err(io::Error::other)?);
        tokio::io::copy_bidirectional(&mut client, &mut backend).await.map(drop)
    }
}

impl ProxyError {
    fn into_response(self) -> ProxyResponse {
        let body = Full::new(Bytes::from(format!("{self}\n")));
        let mut response = Response::new(body.map_err(|never| match never {}).boxed());
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        *response.status_mut() = match self {
            Self::BadRequest => StatusCode::BAD_REQUEST,
            Self::NoRoute => StatusCode::NOT_FOUND,
            Self::NoBackend => StatusCode::SERVICE_UNAVAILABLE,
            Self::Backend => StatusCode::BAD_GATEWAY,
            Self::Timeout => StatusCode::GATEWAY_TIMEOUT,
        };
        response
    }
}
