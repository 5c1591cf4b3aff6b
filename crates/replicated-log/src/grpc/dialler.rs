//! Maintains the outgoing stream to one node.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header::AUTHORIZATION;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Status, Streaming};

use super::hello::{hello, receive_hello};
use super::peers::Connector;
use super::proto::replicated_log_client::ReplicatedLogClient;
use super::proto::{Hello, Message, message};
use super::{HANDSHAKE_TIMEOUT, MESSAGE_BYTES};
use crate::transport::Inbox;

/// Number of messages buffered for the connection.
const SEND_BUFFER_MESSAGES: usize = 16;

/// Initial and maximum reconnect delay. The delay doubles after each failed attempt. The initial
/// delay is short, so that a dead peer is detected early. Only a refused connection shows that the
/// peer's process is gone. A dying process may still accept the first attempt, so the second
/// attempt must follow soon.
const RETRY_INITIAL: Duration = Duration::from_millis(2);
const RETRY_MAX: Duration = Duration::from_millis(128);
/// Reconnect delay after a rejected handshake.
const REFUSED_RETRY: Duration = Duration::from_secs(2);

pub(super) struct Dialler {
    pub node_id: u64,
    pub connector: Connector,
    pub inbox: Inbox,
    pub messages: mpsc::Receiver<Vec<u8>>,
    pub queued_bytes: Arc<AtomicUsize>,
}

/// The outcome of a connection attempt.
enum DialOutcome {
    /// The peer's process or log is not running.
    Down,
    /// The peer does not respond.
    Unresponsive,
    /// One of the two nodes rejected the other node's handshake or identity, for the given reason.
    Refused(String),
    /// An established stream broke.
    Broken,
    /// This node's log has stopped.
    Closed,
}

impl From<Status> for DialOutcome {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::FailedPrecondition | Code::PermissionDenied | Code::Unauthenticated => {
                Self::Refused(status.message().to_owned())
            }
            // The peer's process is running, but its log has stopped.
            Code::Aborted => Self::Down,
            _ => Self::Unresponsive,
        }
    }
}

impl Dialler {
    pub async fn run(mut self) {
        let mut was_up = false;
        let mut retry_delay = RETRY_MAX;
        let mut flap_delay = RETRY_INITIAL;
        let mut logged_reason = String::new();

        loop {
            let started_at = Instant::now();
            match self.connect_and_send().await {
                DialOutcome::Closed => return,
                DialOutcome::Broken => {
                    was_up = true;
                    logged_reason.clear();
                    self.inbox.unreachable(self.node_id);

                    // Reconnect immediately: if the new connection is refused, the peer's process
                    // is gone, and the log learns that early. Wait first only if the broken
                    // connection was short-lived.
                    retry_delay = RETRY_INITIAL;
                    if started_at.elapsed() < RETRY_MAX {
                        self.wait(flap_delay).await;
                        flap_delay = RETRY_MAX.min(2 * flap_delay);
                    } else {
                        flap_delay = RETRY_INITIAL;
                    }
                }
                DialOutcome::Down => {
                    if std::mem::take(&mut was_up) {
                        self.inbox.lost(self.node_id);
                    }
                    self.wait(retry_delay).await;
                    retry_delay = RETRY_MAX.min(2 * retry_delay);
                }
                DialOutcome::Unresponsive => {
                    self.wait(retry_delay).await;
                    retry_delay = RETRY_MAX.min(2 * retry_delay);
                }
                DialOutcome::Refused(reason) => {
                    if reason != logged_reason {
                        tracing::warn!(
                            node = self.node_id,
                            reason,
                            "the handshake with another node of the replicated log was rejected; \
                             will retry"
                        );
                        logged_reason = reason;
                    }
                    self.wait(REFUSED_RETRY).await;
                }
            }
        }
    }

    /// Sleeps for `duration`. Meanwhile discards the messages for the peer, because they would be
    /// stale after the sleep.
    async fn wait(&mut self, duration: Duration) {
        let sleep = tokio::time::sleep(duration);
        tokio::pin!(sleep);
        loop {
            tokio::select! {
                // Both arms are cancel-safe: a cancelled sleep or receive loses nothing.
                () = &mut sleep => return,
                message = self.messages.recv() => match message {
                    Some(message) => self.count_dequeued(&message),
                    // The peer was removed, so this task is about to be aborted. Sleep until then.
                    None => return sleep.await,
                },
            }
        }
    }

    fn count_dequeued(&self, message: &[u8]) {
        self.queued_bytes.fetch_sub(message.len(), Ordering::Relaxed);
    }

    async fn connect_and_send(&mut self) -> DialOutcome {
        let channel = match tokio::time::timeout(HANDSHAKE_TIMEOUT, (self.connector)()).await {
            Err(_) => return DialOutcome::Unresponsive,
            Ok(Err(error)) => return classify_connect_error(&error),
            Ok(Ok(channel)) => channel,
        };

        let (sender, receiver) = mpsc::channel(SEND_BUFFER_MESSAGES);
        let has_sent_group = self.inbox.group().is_some();
        let first = hello_message(&self.inbox, self.node_id);
        let stream = tokio_stream::once(first).chain(ReceiverStream::new(receiver));
        let mut client = ReplicatedLogClient::new(channel).max_encoding_message_size(MESSAGE_BYTES);
        let opening = async {
            let mut responses = client.messages(request(&self.inbox, stream)).await?.into_inner();
            let peer_hello = responses.message().await?;
            Ok::<_, Status>((responses, peer_hello))
        };

        let (responses, peer_hello) = match tokio::time::timeout(HANDSHAKE_TIMEOUT, opening).await {
            Err(_) | Ok(Ok((_, None))) => return DialOutcome::Unresponsive,
            Ok(Err(status)) => return status.into(),
            Ok(Ok((responses, Some(peer_hello)))) => (responses, peer_hello),
        };
        if let Err(reason) = receive_hello(&self.inbox, &peer_hello) {
            return DialOutcome::Refused(reason.to_string());
        }

        self.send_queued(has_sent_group, peer_hello, responses, sender).await
    }

    /// Sends the queued raft messages to the peer until the stream ends. `has_sent_group` is true
    /// if this node's handshake has already told the peer this node's group id.
    async fn send_queued(
        &mut self,
        mut has_sent_group: bool,
        mut peer_hello: Hello,
        mut responses: Streaming<Hello>,
        sender: mpsc::Sender<Message>,
    ) -> DialOutcome {
        let inbox = self.inbox.clone();
        let group_known = inbox.founded();
        tokio::pin!(group_known);
        let mut next = None;

        loop {
            tokio::select! {
                // Cancel-safe. The peer repeats its handshake message (`Hello`) when it learns its
                // group id or applies this node's removal. If the peer ends its response stream,
                // the connection counts as broken.
                response = responses.message() => match response {
                    Ok(Some(hello)) => {
                        if let Err(reason) = receive_hello(&self.inbox, &hello) {
                            return DialOutcome::Refused(reason.to_string());
                        }
                        peer_hello = hello;
                    }
                    Err(status) if status.code() == Code::FailedPrecondition => {
                        return status.into()
                    }
                    Ok(None) | Err(_) => return DialOutcome::Broken,
                },
                // This node has just learned its group id, so check the peer's handshake again
                // against that id. Cancel-safe: the same pinned future is polled in each iteration.
                () = &mut group_known, if !has_sent_group && next.is_none() => {
                    has_sent_group = true;
                    if let Err(reason) = receive_hello(&self.inbox, &peer_hello) {
                        return DialOutcome::Refused(reason.to_string());
                    }
                    next = Some(hello_message(&self.inbox, self.node_id));
                }
                // Cancel-safe: `recv` loses no message.
                message = self.messages.recv(), if next.is_none() => {
                    let Some(message) = message else { return DialOutcome::Closed };
                    self.count_dequeued(&message);
                    next = Some(Message { part: Some(message::Part::Raft(Bytes::from(message))) });
                }
                // Wait for space in the outgoing stream's buffer. Cancel-safe: the message stays in
                // `next` until that space is reserved.
                permit = sender.reserve(), if next.is_some() => match (permit, next.take()) {
                    (Ok(permit), Some(next)) => permit.send(next),
                    _ => return DialOutcome::Broken,
                },
            }
        }
    }
}

/// Builds a request with the configured `Authorization` header.
pub(super) fn request<S>(inbox: &Inbox, stream: S) -> Request<S> {
    let mut request = Request::new(stream);
    if let Some(value) = &inbox.config.authorization {
        request.metadata_mut().as_mut().insert(AUTHORIZATION, value.clone());
    }
    request
}

fn hello_message(inbox: &Inbox, to: u64) -> Message {
    Message { part: Some(message::Part::Hello(hello(inbox, to))) }
}

/// Classifies a connection error.
fn classify_connect_error(error: &(dyn std::error::Error + 'static)) -> DialOutcome {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if let Some(error) = error.downcast_ref::<std::io::Error>() {
            return match error.kind() {
                // No process listens at the peer's address.
                ErrorKind::ConnectionRefused => DialOutcome::Down,
                // This node does not trust the process that listens at the peer's address.
                ErrorKind::PermissionDenied => DialOutcome::Refused(error.to_string()),
                _ => DialOutcome::Unresponsive,
            };
        }
        cause = error.source();
    }
    DialOutcome::Unresponsive
}
