//! Requests to the leading app scheduler.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use futures::TryStreamExt;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use http::{Method, Request, StatusCode};
use hyper::client::conn::http1::SendRequest;
use mezzo_access::{Identity, SchedulerKind, SchedulerLeader, Sender, dial};
use mezzo_router_protocol::KEEP_ALIVE;
use mezzo_sdk::{ConnectError, OperatorError, SchedulerSearchError};
use serde_json::Value;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};
use tokio::time::error::Elapsed;
use tokio::time::timeout;
use tokio_util::io::StreamReader;

/// Time for the TCP and TLS handshakes together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Time without data after which a connection counts as lost. The router notices a new leader much
/// earlier.
const SILENCE_MAX: Duration = KEEP_ALIVE.saturating_mul(3);

/// Maximum size of an event; enough for an app with 100,000 instances.
const LINE_BYTES_MAX: u64 = 64 << 20;

/// Maximum size of an error message, or of the answer to a challenge.
const TEXT_BYTES_MAX: usize = 4096;

/// Reason why the router does not get its routes or certificates.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FollowError {
    #[error(transparent)]
    Masters(#[from] ConnectError),
    #[error("could not list the frameworks")]
    Frameworks(#[from] OperatorError),
    #[error(transparent)]
    Search(#[from] SchedulerSearchError),
    #[error("could not connect to {address}")]
    Connect { address: String, source: io::Error },
    #[error("the app scheduler responded with {status}: {message}")]
    Refused { status: StatusCode, message: String },
    /// Omits the parser's error, which could quote a key.
    #[error("could not parse an event; upgrade the router to the app scheduler's release")]
    InvalidEvent,
    #[error("no answer arrived in time")]
    Timeout(#[from] Elapsed),
    #[error("the connection failed")]
    Connection(#[from] io::Error),
}

impl FollowError {
    pub(crate) const NO_SCHEDULER: Self =
        Self::Search(SchedulerSearchError::Missing(SchedulerKind::APPS));
}

/// The way to a leader.
#[derive(Clone)]
pub(crate) struct Leader {
    pub(crate) identity: Identity,
    /// The `host:port` to connect to.
    pub(crate) address: String,
    /// The leader's token, which only a router inside a copy of the scheduler has.
    pub(crate) peer: Option<Arc<SchedulerLeader>>,
}

pub(crate) type Connection = SendRequest<String>;

impl Leader {
    pub(crate) async fn connect(&self) -> Result<Connection, FollowError> {
        let Self { identity, address, peer } = self;
        let SchedulerKind { server, certificate_name, default_port, .. } = *SchedulerKind::APPS;
        let connecting = async {
            let stream = dial(address).await?;
            match peer {
                Some(peer) => identity.http1_for_forwarding(server, &peer.address, stream).await,
                // Any framework can announce an address, so the certificate must name the
                // scheduler.
                None => {
                    identity
                        .http1(server, &format!("{certificate_name}:{default_port}"), stream)
                        .await
                }
            }
        };

        let outcome = timeout(CONNECT_TIMEOUT, connecting).await;
        let outcome = outcome.unwrap_or_else(|elapsed| Err(elapsed.into()));
        outcome.map_err(|source| FollowError::Connect { address: address.clone(), source })
    }

    /// Sends a request, and returns the body of a successful response.
    pub(crate) async fn send(
        &self,
        connection: &mut Connection,
        method: Method,
        path: &str,
        json: String,
    ) -> Result<Body, FollowError> {
        let request = self.request(method, path, json).map_err(io::Error::other)?;
        let exchange = async {
            connection.ready().await.map_err(io::Error::other)?;
            let response = connection.send_request(request).await.map_err(io::Error::other)?;
            let status = response.status();
            let body = Body::new(response.into_body());
            if status.is_success() {
                return Ok(body);
            }

            let text = read_text(body).await.unwrap_or_default();
            let json: Value = serde_json::from_str(&text).unwrap_or_default();
            let message = json["message"].as_str().unwrap_or(text.trim()).to_owned();
            Err(FollowError::Refused { status, message })
        };

        timeout(SILENCE_MAX, exchange).await?
    }

    fn request(&self, method: Method, path: &str, json: String) -> http::Result<Request<String>> {
        let request = Request::builder().method(method).uri(path);
        let host = self.peer.as_ref().map_or(&self.address, |peer| &peer.address);
        let mut request =
            request.header(HOST, host).header(CONTENT_TYPE, "application/json").body(json)?;
        if let Some(peer) = &self.peer {
            request.headers_mut().extend(peer.vouch_for(Sender::Standby)?);
        } else if let Some(credential) = self.identity.auth_header().header() {
            request.headers_mut().insert(AUTHORIZATION, credential);
        }
        Ok(request)
    }

    /// Gets `path` on a new connection.
    pub(crate) async fn get(&self, path: &str) -> Result<Body, FollowError> {
        let mut connection = self.connect().await?;
        self.send(&mut connection, Method::GET, path, String::new()).await
    }

    /// Opens a stream of server-sent events.
    pub(crate) async fn subscribe(&self, path: &str) -> Result<Lines, FollowError> {
        let data = self.get(path).await?.into_data_stream().map_err(io::Error::other);
        Ok(Lines(Box::new(StreamReader::new(data))))
    }
}

/// The lines of a stream that should never end.
pub(crate) struct Lines(Box<dyn AsyncBufRead + Send + Unpin>);

impl Lines {
    /// Returns the next line, without its line feed.
    pub(crate) async fn read(&mut self) -> Result<String, FollowError> {
        let mut line = String::new();
        timeout(SILENCE_MAX, (&mut self.0).take(LINE_BYTES_MAX).read_line(&mut line)).await??;
        match line.pop() {
            Some('\n') => Ok(line),
            _ => Err(FollowError::Connection(io::ErrorKind::UnexpectedEof.into())),
        }
    }
}

/// Reads a short body.
pub(crate) async fn read_text(body: Body) -> Option<String> {
    String::from_utf8(to_bytes(body, TEXT_BYTES_MAX).await.ok()?.into()).ok()
}
