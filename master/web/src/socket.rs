//! The WebSocket of one tab.
//!
//! There is no queue of outgoing messages. The next reply is produced only when the socket has
//! accepted the previous reply, so a slow tab skips states and slows down the files that it reads.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures::stream::BoxStream;
use futures::{SinkExt, StreamExt, TryStreamExt};
use http::{Extensions, Method, StatusCode, header};
use mezzo_access::Caller;
use mezzo_http_server::{ResponseMemory, Upgraded, on_upgrade};
use mezzo_limits::{Rate, TokenBucket};
use serde_json::Value;
use tokio::time::{Instant, sleep_until};
use tokio_stream::StreamMap;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{self, Message};

use crate::content::encode;
use crate::feeds::Feeds;
use crate::message::{self, ClientMessage, ControlMessage, Failure, Replies};
use crate::query::Query;

/// The path at which the page opens its WebSocket.
pub const SOCKET_PATH: &str = "/ui/api/socket";

/// Maximum number of a tab's open requests: enough to follow both outputs of a hundred tasks. A
/// further request gets 429.
const REQUESTS_MAX: usize = 256;
/// Maximum size of a request. The largest requests are app definitions and maintenance schedules. A
/// larger request closes the socket.
const REQUEST_BYTES_MAX: usize = 256 << 10;
/// Maximum rate of a tab's messages. Scrolling sends up to two messages for each frame. A higher
/// rate closes the socket.
const MESSAGE_RATE: Rate =
    Rate { per_second: NonZeroU64::new(500).expect("not zero"), burst: 2000 };
/// Parsed JSON takes up to this many times the memory of its text.
const PARSED_FACTOR: usize = 40;
const BUFFER_BYTES: usize = 8 << 10;
/// Pages cannot see pings, so they need a message to tell a quiet cluster from a dead connection.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

type Methods = dyn Fn(&Caller, &str, Value) -> Result<Replies, Failure> + Send;

#[derive(Debug, thiserror::Error)]
enum SocketError {
    #[error(transparent)]
    Transport(#[from] tungstenite::Error),
    #[error("the tab sent a malformed request")]
    Malformed(#[from] serde_json::Error),
    #[error("the tab sent more than {} messages a second", MESSAGE_RATE.per_second)]
    Flood,
}

struct Tab {
    feeds: Arc<Feeds>,
    methods: Box<Methods>,
    /// The extensions of the request that opened the socket.
    connection: Arc<Extensions>,
    requests: StreamMap<u64, BoxStream<'static, String>>,
}

/// Answers a WebSocket handshake, and serves the tab until `end` resolves. `methods` starts each
/// request that is not a [`Query`]. The HTTP server has already refused handshakes from other
/// sites.
pub fn accept(
    mut request: Request,
    feeds: Arc<Feeds>,
    methods: impl Fn(&Caller, &str, Value) -> Result<Replies, Failure> + Send + 'static,
    end: impl Future<Output = ()> + Send + 'static,
) -> Response {
    let upgrade = [(header::CONNECTION, "upgrade"), (header::UPGRADE, "websocket")];
    let Some(key) = accept_key(&request) else {
        let message = format!("{SOCKET_PATH} needs a WebSocket of version 13 over HTTP/1.1\n");
        return (StatusCode::UPGRADE_REQUIRED, upgrade, message).into_response();
    };

    let connection = Arc::new(request.extensions().clone());
    let tab = Tab { feeds, methods: Box::new(methods), connection, requests: StreamMap::new() };
    on_upgrade(&mut request, |stream| async {
        // Cancelling `serve` closes the socket and ends its requests.
        tokio::select! {
            biased;
            () = end => {}
            result = tab.serve(stream) => tracing::debug!(?result, "a WebSocket ended"),
        }
    });

    (StatusCode::SWITCHING_PROTOCOLS, upgrade, [(header::SEC_WEBSOCKET_ACCEPT, key)])
        .into_response()
}

/// Returns the value of `Sec-WebSocket-Accept` if the request is a handshake (RFC 6455, section
/// 4.2).
fn accept_key(request: &Request) -> Option<String> {
    let value = |name| request.headers().get(name).map(|value| value.as_bytes());
    let is_handshake = request.method() == Method::GET
        && value(header::UPGRADE)?.eq_ignore_ascii_case(b"websocket")
        && value(header::SEC_WEBSOCKET_VERSION)? == b"13";
    if !is_handshake {
        return None;
    }
    value(header::SEC_WEBSOCKET_KEY).map(derive_accept_key)
}

impl Tab {
    async fn serve(mut self, stream: Upgraded) -> Result<(), SocketError> {
        let _buffers = ResponseMemory::count(&self.connection, REQUEST_BYTES_MAX);
        let config = WebSocketConfig::default()
            .read_buffer_size(BUFFER_BYTES)
            .max_frame_size(Some(REQUEST_BYTES_MAX))
            .max_message_size(Some(REQUEST_BYTES_MAX));
        let mut socket = WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await;

        let opened = Instant::now();
        let mut messages = TokenBucket::default();
        let mut last_sent = opened;
        let mut largest = 0;
        let mut _write_buffer = None;
        loop {
            // All arms are cancel-safe.
            let outgoing = tokio::select! {
                incoming = socket.try_next() => {
                    if !messages.try_take(opened.elapsed().as_nanos() as u64, MESSAGE_RATE, 1) {
                        return Err(SocketError::Flood);
                    }
                    match incoming? {
                        Some(Message::Text(text)) => self.receive(&text)?,
                        Some(_) => None,
                        None => return Ok(()),
                    }
                }
                Some((_, reply)) = self.requests.next() => Some(reply),
                () = sleep_until(last_sent + HEARTBEAT_INTERVAL) => {
                    Some(encode(&ControlMessage::Heartbeat))
                }
            };

            if let Some(text) = outgoing {
                // The socket's write buffer grows to the largest message, and never shrinks.
                if text.len() > largest {
                    largest = text.len();
                    _write_buffer = ResponseMemory::count(&self.connection, largest);
                }
                socket.send(Message::text(text)).await?;
                last_sent = Instant::now();
            }
        }
    }

    /// Starts or cancels a request. Returns the message to send if the request is refused.
    fn receive(&mut self, text: &str) -> Result<Option<String>, serde_json::Error> {
        let ClientMessage { id, method, params } = serde_json::from_str(text)?;
        self.requests.remove(&id);
        if method == "cancel" {
            return Ok(None);
        }

        let replies = match self.start(&method, params) {
            Ok(replies) => message::envelopes(id, replies),
            Err(error) => return Ok(Some(encode(&ControlMessage::Error { id, error }))),
        };

        // The stream owns the guard, so the memory counts until the request ends.
        let memory = ResponseMemory::count(&self.connection, text.len() * PARSED_FACTOR);
        let counted = replies.inspect(move |_| {
            let _ = &memory;
        });
        self.requests.insert(id, counted.boxed());
        Ok(None)
    }

    fn start(&self, method: &str, params: Value) -> Result<Replies, Failure> {
        if self.requests.len() >= REQUESTS_MAX {
            let message = format!("this tab already has {REQUESTS_MAX} open requests; cancel some");
            return Err(Failure::new(StatusCode::TOO_MANY_REQUESTS, message));
        }

        let caller = Caller::of(&self.connection);
        Ok(match Query::parse(method, &params)? {
            Some(query) => self.feeds.subscribe(&caller, query, Arc::clone(&self.connection)),
            None => {
                let replies = (self.methods)(&caller, method, params)?;
                message::spawned(replies, Arc::clone(&self.connection))
            }
        })
    }
}
