//! A subscription over Mesos' HTTP API. It uses one connection for the stream of events, and
//! another for calls. Calls are sent one after the other, so that they arrive in order.

use std::time::Duration;

use http::{HeaderName, HeaderValue, StatusCode};
use mezzo_discovery::Term;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

use super::open::OpenError;
use super::{Api, Link, LinkError, NumberedCall, OUTGOING_QUEUE, Outcome, ServerMessage};
use crate::endpoint::Target;
use crate::error::ConnectError;
use crate::http_api::{Encoding, Peer, RecordReader, RecordsError, Reply, Sender, send};

/// The header with the id of a subscription. A master sets it in its response to SUBSCRIBE, and the
/// client repeats it in every later call. Agents do not use this header.
const STREAM_ID: HeaderName = HeaderName::from_static("mesos-stream-id");

/// Timeout for the response to a call. When it expires, the SDK treats the connection as lost.
const CALL_TIMEOUT: Duration = Duration::from_secs(75);

/// Time to wait for the responses to pending calls after the event stream ends. For example,
/// TEARDOWN ends the stream, and its response may arrive slightly later on the separate connection
/// for calls.
const LINGER: Duration = Duration::from_secs(2);

pub(super) struct Incoming<A: Api> {
    records: RecordReader<A::Event>,
    outcomes: mpsc::Receiver<Outcome>,
    /// Time at which to stop waiting for the responses to pending calls. `None` until the event
    /// stream ends.
    linger_deadline: Option<Instant>,
}

/// Subscribes on the connection of `sender`.
pub(super) async fn open<A: Api>(
    target: &Target,
    encoding: Encoding,
    mut sender: Sender,
    subscribe: &A::Call,
) -> Result<Link<A>, OpenError> {
    let peer = Peer { target: target.clone(), encoding };
    let message = encoding.encode(subscribe);
    let request = peer.request(A::HTTP_PATH, message);
    let response = sender.send_request(request).await;
    let reply: Reply = response
        .map_err(|error| not_ready(target, format!("the connection broke: {error}")))?
        .into();

    if let Some(address) = reply.redirect_target() {
        return Err(OpenError::Redirect(address));
    }
    if reply.code != StatusCode::OK {
        return Err(classify_reply(target, A::HTTP_PATH, reply).await);
    }

    let term = Term::from_headers(&reply.headers);
    let stream_id = reply.headers.get(STREAM_ID).cloned();
    let (outgoing, queue) = mpsc::channel(OUTGOING_QUEUE);
    let (outcome_sender, outcomes) = mpsc::channel(OUTGOING_QUEUE);
    tokio::spawn(post_all::<A>(peer, stream_id, queue, outcome_sender));

    let records = RecordReader::new(reply.body, encoding);
    let incoming = Incoming { records, outcomes, linger_deadline: None };
    Ok(Link { outgoing, incoming: super::Incoming::Http(Box::new(incoming)), term })
}

async fn classify_reply(target: &Target, path: &str, reply: Reply) -> OpenError {
    let code = reply.code;
    let message = reply.error_message().await;
    match code {
        StatusCode::SERVICE_UNAVAILABLE => not_ready(target, message),
        // A Mesos master answers 404 while it is still starting.
        StatusCode::NOT_FOUND => {
            not_ready(target, format!("it does not serve {path} (404): {message}"))
        }
        _ => OpenError::Failed(ConnectError::Refused {
            server: target.server,
            address: target.address.clone(),
            code: u32::from(code.as_u16()),
            message,
        }),
    }
}

fn not_ready(target: &Target, message: String) -> OpenError {
    OpenError::Failed(target.not_ready(message))
}

impl<A: Api> Incoming<A> {
    pub(super) async fn next(&mut self, pending: usize) -> Result<ServerMessage<A>, LinkError> {
        loop {
            let linger_deadline = self.linger_deadline;
            if linger_deadline.is_some() && pending == 0 {
                return Err(LinkError::EventsClosed(A::SERVER));
            }

            tokio::select! {
                // Cancel-safe: a partial record stays in the decoder.
                record = self.records.next(), if linger_deadline.is_none() => match record {
                    Ok(Some(event)) => return Ok(ServerMessage::Event(event)),
                    Ok(None) => self.linger_deadline = Some(Instant::now() + LINGER),
                    Err(RecordsError::Broken(error)) => return Err(LinkError::Http(error)),
                    Err(error) => {
                        return Err(LinkError::Fatal(ConnectError::Protocol {
                            server: A::SERVER,
                            address: String::new(),
                            problem: error.to_string(),
                        }));
                    }
                },
                // Cancel-safe: an outcome is either received or still in the queue.
                outcome = self.outcomes.recv() => return match outcome {
                    Some(outcome) => Ok(ServerMessage::Outcome(outcome)),
                    None => Err(LinkError::CallsBroken),
                },
                () = sleep_until(linger_deadline.unwrap_or_else(Instant::now)),
                    if linger_deadline.is_some() =>
                {
                    return Err(LinkError::EventsClosed(A::SERVER));
                }
            }
        }
    }
}

/// Posts queued calls in order and forwards the results. A call that gets no response ends the
/// connection, because the server may or may not have acted on it.
async fn post_all<A: Api>(
    peer: Peer,
    stream_id: Option<HeaderValue>,
    mut queue: mpsc::Receiver<NumberedCall<A>>,
    outcome_sender: mpsc::Sender<Outcome>,
) {
    let mut idle = None;
    while let Some((sequence, call)) = queue.recv().await {
        let mut request = peer.request(A::HTTP_PATH, peer.encoding.encode(&call));
        if let Some(stream_id) = &stream_id {
            request.headers_mut().insert(STREAM_ID, stream_id.clone());
        }

        let posted = tokio::select! {
            posted = timeout(CALL_TIMEOUT, post(&peer, idle.take(), request)) => posted,
            // The session has ended, so the response is no longer needed.
            () = outcome_sender.closed() => return,
        };
        let Ok(Some((code, message, sender))) = posted else { return };

        idle = Some(sender);
        if outcome_sender.send(Outcome { sequence, code, message }).await.is_err() {
            return;
        }
    }
}

/// Posts one call. Returns `None` if the connection fails or the server redirects.
async fn post(
    peer: &Peer,
    idle: Option<Sender>,
    request: http::Request<http_body_util::Full<bytes::Bytes>>,
) -> Option<(u32, String, Sender)> {
    let (reply, sender) = send(peer, idle, request).await.ok()?;
    if reply.code.is_redirection() {
        return None;
    }

    let code = u32::from(reply.code.as_u16());
    let message = if reply.code.is_success() {
        // Drain the body so that the connection can be reused.
        reply.bytes().await.ok()?;
        String::new()
    } else {
        reply.error_message().await
    };
    Some((code, message, sender))
}
