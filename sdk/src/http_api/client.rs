//! An HTTP client for operator calls.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use mezzo_proto::json::JsonMessage;
use parking_lot::Mutex;
use prost::Message;
use tokio::time::timeout;

use crate::error::{ConnectError, OperatorError};
use crate::http_api::{Peer, Reply, Sender};

/// Timeout of a call. Even in the largest clusters GET_STATE takes only seconds.
const CALL_TIMEOUT: Duration = Duration::from_secs(75);

/// Maximum number of consecutive redirects. More indicate a redirect loop.
const MAX_REDIRECTS: usize = 4;

/// An HTTP client that keeps one idle connection for reuse. Concurrent calls use separate
/// connections. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Client {
    peer: Peer,
    path: &'static str,
    idle: Arc<Mutex<Option<Sender>>>,
}

impl Client {
    /// Connects to `peer`, for calls to `path`.
    pub(crate) async fn connect(peer: Peer, path: &'static str) -> Result<Self, ConnectError> {
        let sender = peer.dial().await?;
        Ok(Client { peer, path, idle: Arc::new(Mutex::new(Some(sender))) })
    }

    /// Reads a document with GET on a new connection.
    pub(crate) async fn get(peer: Peer, path: &'static str) -> Result<Bytes, OperatorError> {
        let client = Client { peer, path, idle: Arc::default() };
        let exchange = async {
            let (reply, _) = client.exchange(path, Method::GET, Bytes::new()).await?;
            reply.bytes().await.map_err(|error| client.lost_error(path, error))
        };
        timeout(CALL_TIMEOUT, exchange).await.map_err(|_| client.timeout_error(path))?
    }

    /// Sends a call and returns the response, or `None` if the call succeeded with an empty body.
    pub(crate) async fn call<C, R>(&self, name: &str, call: &C) -> Result<Option<R>, OperatorError>
    where
        C: Message + JsonMessage,
        R: Message + JsonMessage + Default,
    {
        let exchange = async {
            let (reply, sender) = self.post(name, call).await?;
            let body = reply.bytes().await.map_err(|error| self.lost_error(name, error))?;
            if let Some(sender) = sender {
                self.store_idle(sender);
            }
            Ok::<_, OperatorError>(body)
        };
        let body =
            timeout(CALL_TIMEOUT, exchange).await.map_err(|_| self.timeout_error(name))??;

        if body.is_empty() {
            return Ok(None);
        }
        self.peer.encoding.decode(&body).map(Some).map_err(|error| OperatorError::InvalidResponse {
            server: self.peer.target.server,
            address: self.peer.target.address.clone(),
            call: name.to_owned(),
            problem: error.to_string(),
        })
    }

    /// Sends a call that has a streaming response.
    pub(crate) async fn stream<C>(&self, name: &str, call: &C) -> Result<Reply, OperatorError>
    where
        C: Message + JsonMessage,
    {
        let result = timeout(CALL_TIMEOUT, self.post(name, call)).await;
        let (reply, _) = result.map_err(|_| self.timeout_error(name))??;
        Ok(reply)
    }

    pub(crate) fn peer(&self) -> &Peer {
        &self.peer
    }

    /// Posts a call and follows redirects. Returns the successful reply, and the connection if it
    /// can be reused.
    async fn post<C>(&self, name: &str, call: &C) -> Result<(Reply, Option<Sender>), OperatorError>
    where
        C: Message + JsonMessage,
    {
        self.exchange(name, Method::POST, self.peer.encoding.encode(call)).await
    }

    async fn exchange(
        &self,
        name: &str,
        method: Method,
        message: Bytes,
    ) -> Result<(Reply, Option<Sender>), OperatorError> {
        let mut peer = self.peer.clone();
        for _ in 0..=MAX_REDIRECTS {
            let is_original_peer = peer.target.address == self.peer.target.address;
            let idle = if is_original_peer { self.idle.lock().take() } else { None };
            let mut request = peer.request(self.path, message.clone());
            *request.method_mut() = method.clone();
            let (reply, sender) =
                send(&peer, idle, request).await.map_err(|error| self.lost_error(name, error))?;

            if let Some(address) = reply.redirect_target() {
                peer.target.address = address.to_string();
                continue;
            }
            if reply.code.is_success() {
                return Ok((reply, is_original_peer.then_some(sender)));
            }

            let code = reply.code.as_u16();
            let message = reply.error_message().await;
            if is_original_peer {
                self.store_idle(sender);
            }
            return Err(OperatorError::Refused {
                server: peer.target.server,
                address: peer.target.address.clone(),
                call: name.to_owned(),
                code,
                message,
            });
        }

        Err(self.lost_error(name, format!("more than {MAX_REDIRECTS} redirects")))
    }

    fn store_idle(&self, sender: Sender) {
        *self.idle.lock() = Some(sender);
    }

    fn timeout_error(&self, call: &str) -> OperatorError {
        self.lost_error(call, format!("no answer within {} s", CALL_TIMEOUT.as_secs()))
    }

    fn lost_error(&self, call: &str, cause: impl Display) -> OperatorError {
        OperatorError::Lost {
            server: self.peer.target.server,
            address: self.peer.target.address.clone(),
            call: call.to_owned(),
            message: cause.to_string(),
            error_code: None,
        }
    }
}

/// The reason why a request got no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    #[error("{0}")]
    Connect(ConnectError),
    #[error("{0}")]
    Broken(hyper::Error),
}

/// Sends the request on `idle`, or on a new connection if the server has closed `idle`. Retries
/// only if the request was certainly not sent.
pub(crate) async fn send(
    peer: &Peer,
    idle: Option<Sender>,
    request: http::Request<http_body_util::Full<bytes::Bytes>>,
) -> Result<(Reply, Sender), SendError> {
    let mut request = request;
    if let Some(mut sender) = idle
        && sender.ready().await.is_ok()
    {
        match sender.try_send_request(request).await {
            Ok(response) => return Ok((response.into(), sender)),
            Err(mut error) => match error.take_message() {
                Some(unsent) => request = unsent,
                None => return Err(SendError::Broken(error.into_error())),
            },
        }
    }

    let mut sender = peer.dial().await.map_err(SendError::Connect)?;
    match sender.send_request(request).await {
        Ok(response) => Ok((response.into(), sender)),
        Err(error) => Err(SendError::Broken(error)),
    }
}
