//! Requests from a standby to the leader.
//!
//! Each leader stores a random token on the masters, where only the scheduler's principal can read it. A standby
//! authenticates callers itself, and sends their names with that token. It never passes a password on, so a program
//! that takes the port of a dead leader learns only a token that is no longer valid.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use http::header::{ACCEPT, CONNECTION, CONTENT_LENGTH, HOST, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderValue};
use hyper_util::rt::TokioIo;
use mezzo_access::{Identity, ServerKind, dial};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;
use tokio::time::timeout;

/// Key of the leader's [`Peer`] in the scheduler's namespace.
pub(crate) const KEY: &str = "leader";

/// Header that holds a [`Voucher`] as JSON.
pub(crate) const HEADER: &str = "mezzo-forwarded";

/// Timeout for the TCP and TLS handshakes together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The address of a leader, and the token that it accepts.
#[derive(Serialize, Deserialize)]
pub(crate) struct Peer {
    pub(crate) address: String,
    token: String,
}

/// The original sender of a request.
#[derive(Serialize, Deserialize)]
pub(crate) enum Sender {
    /// A standby, which may read everything.
    Standby,
    Client {
        principal: Option<String>,
        ip: Option<IpAddr>,
    },
}

#[derive(Serialize, Deserialize)]
struct Voucher {
    token: String,
    sender: Sender,
}

impl Peer {
    pub(crate) fn with_new_token(address: String) -> Self {
        Self { address, token: uuid::Uuid::new_v4().to_string() }
    }

    /// Returns the sender of a forwarded request, if the request has this leader's token.
    pub(crate) fn verify(&self, headers: &HeaderMap) -> Option<Sender> {
        let Voucher { token, sender } =
            serde_json::from_slice(headers.get(HEADER)?.as_bytes()).ok()?;
        bool::from(token.as_bytes().ct_eq(self.token.as_bytes())).then_some(sender)
    }

    /// Sends a request to the leader on a new connection. Both bodies are streamed.
    pub(crate) async fn forward(
        &self,
        identity: &Identity,
        sender: Sender,
        request: Request,
    ) -> io::Result<Response> {
        let voucher = serde_json::to_vec(&Voucher { token: self.token.clone(), sender })?;
        let mut outgoing = Request::builder()
            .method(request.method())
            .uri(request.uri().path_and_query().map_or("/", |path| path.as_str()))
            .header(HOST, &self.address)
            .header(HEADER, HeaderValue::from_bytes(&voucher).map_err(io::Error::other)?);
        for name in [ACCEPT, CONTENT_LENGTH] {
            if let Some(value) = request.headers().get(&name) {
                outgoing = outgoing.header(name, value);
            }
        }
        let outgoing = outgoing.body(request.into_body()).map_err(io::Error::other)?;

        let connecting = async {
            identity.secure(ServerKind::Scheduler, &self.address, dial(&self.address).await?).await
        };
        let stream = TokioIo::new(timeout(CONNECT_TIMEOUT, connecting).await??);
        let (mut client, connection) =
            hyper::client::conn::http1::handshake(stream).await.map_err(io::Error::other)?;
        // The task ends with the response, which also reports the connection's errors.
        tokio::spawn(connection);
        let mut response = client.send_request(outgoing).await.map_err(io::Error::other)?;
        response.headers_mut().remove(CONNECTION);
        response.headers_mut().remove(TRANSFER_ENCODING);
        Ok(response.map(Body::new))
    }
}
