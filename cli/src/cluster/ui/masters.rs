//! Sends requests to the first master that answers. Any master will do, because followers forward
//! to the leader.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, COOKIE, HOST, SET_COOKIE};
use hyper::http::request::Builder;
use hyper::{Method, Request, Response, StatusCode};
use mezzo_discovery::{Detector, LocatorError};
use mezzo_sdk::{Identity, ServerKind};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::SESSION_PATH;
use super::error::{Cause, UiError};

/// Timeout for the connection and its TLS handshake. The page waits twice as long, which leaves
/// time for another master.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the head of a response, and for a body that this program reads itself.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a body that this program reads itself. Forwarded bodies are streamed.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// A session on the masters. All fields are `None` for an anonymous user.
#[derive(Default, Deserialize)]
pub(super) struct Session {
    pub(super) principal: Option<String>,
    pub(super) expires: Option<u64>,
    key: Option<String>,
    /// `name=value`.
    #[serde(skip)]
    cookie: Option<String>,
}

impl Session {
    /// Starts a request with this session's secrets. They replace the browser's key in `query`.
    pub(super) fn request(&self, path: &str, query: &str) -> Builder {
        let key = self.key.as_ref().map(|key| format!("key={key}"));
        let others = query.split('&').filter(|pair| !pair.starts_with("key="));
        let query = Vec::from_iter(key.as_deref().into_iter().chain(others)).join("&");
        let request = Request::builder().uri(format!("{path}?{query}"));
        match &self.cookie {
            Some(cookie) => request.header(COOKIE, cookie),
            None => request,
        }
    }
}

/// The masters of the context.
pub(super) struct Masters {
    detector: Detector,
    user: Identity,
    /// The identity of forwarded requests, which has no certificate.
    guest: Identity,
    /// The position, among the detector's candidates, of the master to try first.
    preferred: AtomicUsize,
}

/// Makes later requests start at the position `next`. It does so when dropped, because the browser
/// may give up on a silent master before a timeout of the proxy expires.
struct Attempt<'a> {
    preferred: &'a AtomicUsize,
    next: usize,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.preferred.store(self.next, Ordering::Relaxed);
    }
}

impl Masters {
    /// `locator` is the value of `--master`.
    pub(super) fn new(locator: &str, user: Identity) -> Result<Self, LocatorError> {
        // Without TLS, the connection proves nothing about the user. The user's identity then only
        // makes `secure` check the owner of a local server, which a session's secrets need as much
        // as a password does.
        let guest = if user.is_encrypted() { user.anonymous() } else { user.clone() };
        Ok(Self {
            detector: Detector::parse(locator)?,
            user,
            guest,
            preferred: AtomicUsize::new(0),
        })
    }

    /// Creates a session for the user.
    pub(super) async fn log_in(&self) -> Result<Session, UiError> {
        let (head, session) = self.call::<Session>(Method::POST, SESSION_PATH).await?.into_parts();
        let line = head.headers.get(SET_COOKIE).and_then(|line| line.to_str().ok());
        let cookie = line.and_then(|line| line.split(';').next()).map(str::to_owned);
        Ok(Session { cookie, ..session })
    }

    /// Ends a session.
    pub(super) async fn log_out(&self, session: &Session) -> Result<(), UiError> {
        if session.key.is_none() {
            return Ok(());
        }
        let request = session.request(SESSION_PATH, "").method(Method::DELETE);
        self.forward(request).await.map(drop)
    }

    /// Sends a request with the user's certificate, credential or token, and parses its JSON
    /// response.
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &'static str,
    ) -> Result<Response<T>, UiError> {
        let mut request = Request::builder().method(method).uri(path);
        if let Some(authorization) = self.user.auth_header().header() {
            request = request.header(AUTHORIZATION, authorization);
        }
        let (head, body) = self.send(&self.user, request).await?.into_parts();
        let body = read(body).await.map_err(UiError::Unreadable)?;
        if !head.status.is_success() {
            return Err(UiError::Refused { status: head.status, message: message_in(&body) });
        }
        let parsed = serde_json::from_slice(&body);
        Ok(Response::from_parts(head, parsed.map_err(|error| UiError::Unreadable(error.into()))?))
    }

    /// Sends a request without the user's certificate, credential and token.
    pub(super) async fn forward(&self, request: Builder) -> Result<Response<Incoming>, UiError> {
        self.send(&self.guest, request).await
    }

    /// Tries each master once. Repeating is safe, because at worst it creates a session or a ticket
    /// that stays unused.
    async fn send(
        &self,
        identity: &Identity,
        request: Builder,
    ) -> Result<Response<Incoming>, UiError> {
        let request = request.body(String::new())?;
        let candidates = self.detector.candidates().await?;
        let first = self.preferred.load(Ordering::Relaxed);

        let mut outcome = Err(UiError::NoMaster);
        for offset in 0..candidates.len() {
            let position = (first + offset) % candidates.len();
            let address = candidates[position].as_str();
            let mut attempt = Attempt { preferred: &self.preferred, next: position + 1 };
            match exchange(identity, address, request.clone()).await {
                // This master may be cut off from the leader.
                Ok(response) if response.status() == StatusCode::SERVICE_UNAVAILABLE => {
                    outcome = Ok(response);
                }
                Ok(response) => {
                    attempt.next = position;
                    return Ok(response);
                }
                // A master's answer says more than a failed connection.
                Err(_) if outcome.is_ok() => {}
                Err(source) => {
                    outcome = Err(UiError::Unreachable { address: address.to_owned(), source });
                }
            }
        }
        outcome
    }
}

/// Sends one request on its own connection, so that a slow download delays no other request.
async fn exchange(
    identity: &Identity,
    address: &str,
    mut request: Request<String>,
) -> Result<Response<Incoming>, Cause> {
    let connecting = async {
        identity.http1(ServerKind::Master, address, mezzo_access::dial(address).await?).await
    };
    let mut client = timeout(CONNECT_TIMEOUT, connecting).await??;
    request.headers_mut().insert(HOST, address.parse()?);
    Ok(timeout(RESPONSE_TIMEOUT, client.send_request(request)).await??)
}

async fn read(body: Incoming) -> Result<Vec<u8>, Cause> {
    let collecting = Limited::new(body, RESPONSE_BYTES_MAX).collect();
    Ok(timeout(RESPONSE_TIMEOUT, collecting).await??.to_bytes().into())
}

/// Returns the reason in a refusal, which is JSON or plain text.
fn message_in(body: &[u8]) -> String {
    let json = serde_json::from_slice::<serde_json::Value>(body).unwrap_or_default();
    match json["message"].as_str() {
        Some(message) => message.to_owned(),
        None => String::from_utf8_lossy(body).trim().to_owned(),
    }
}
