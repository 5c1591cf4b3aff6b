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

use super::hello::{hello, receive};
use super::peers::Connector;
use super::proto::replicated_log_client::ReplicatedLogClient;
use super::proto::{Hello, Message, message};
use super::{HANDSHAKE_TIMEOUT, MESSAGE_BYTES};
use crate::transport::Inbox;

/// Number of messages buffered for the connection.
const SENDING: usize = 16;

/// Initial and maximum reconnect delay. The delay doubles after each failed attempt. The initial delay is short, so
/// that a dead peer is detected early. Only a refused connection shows that the peer's process is gone. A dying process
/// may still accept the first attempt, so the second attempt must follow soon.
const RETRY_FIRST: Duration = Duration::from_millis(2);
const RETRY_LAST: Duration = Duration::from_millis(128);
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
    NotThere,
    /// The peer does not respond.
    Silent,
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
            Code::Aborted => Self::NotThere,
            _ => Self::Silent,
        }
    }
}

impl Dialler {
    pub async fn run(mut self) {
        let mut was_up = false;
        let mut retry = RETRY_LAST;
        let mut shaky = RETRY_FIRST;
        let mut told = String::new();
        loop {
            let begin = Instant::now();
            match self.attempt().await {
                DialOutcome::Closed => return,
                DialOutcome::Broken => {
                    was_up = true;
                    told.clear();
                    self.inbox.unreachable(self.node_id);
                    // Reconnect immediately: if the new connection is refused, the peer's process is gone, and the
                    // log learns that early. Wait first only if the broken connection was short-lived.
                    retry = RETRY_FIRST;
                    if begin.elapsed() < RETRY_LAST {
                        self.wait(shaky).await;
                        shaky = RETRY_LAST.min(2 * shaky);
                    } else {
                        shaky = RETRY_FIRST;
                    }
                }
                DialOutcome::NotThere => {
                    if std::mem::take(&mut was_up) {
                        self.inbox.lost(self.node_id);
                    }
                    self.wait(retry).await;
                    retry = RETRY_LAST.min(2 * retry);
                }
                DialOutcome::Silent => {
                    self.wait(retry).await;
                    retry = RETRY_LAST.min(2 * retry);
                }
                DialOutcome::Refused(reason) => {
                    if reason != told {
                        tracing::warn!(
                            node = self.node_id,
                            reason,
                            "the handshake with another node of the replicated log was rejected; \
                             will retry"
                        );
                        told = reason;
                    }
                    self.wait(REFUSED_RETRY).await;
                }
            }
        }
    }

    /// Sleeps for `time`. Meanwhile discards the messages for the peer, because they would be stale after the sleep.
    async fn wait(&mut self, time: Duration) {
        let late = tokio::time::sleep(time);
        tokio::pin!(late);
        loop {
            tokio::select! {
                // Both arms are cancel-safe: a cancelled sleep or receive loses nothing.
                () = &mut late => return,
                message = self.messages.recv() => match message {
                    Some(message) => self.taken(&message),
                    // The peer was removed, so this task is about to be aborted. Sleep until then.
                    None => return late.await,
                },
            }
        }
    }

    fn taken(&self, message: &[u8]) {
        self.queued_bytes.fetch_sub(message.len(), Ordering::Relaxed);
    }

    async fn attempt(&mut self) -> DialOutcome {
        let channel = match tokio::time::timeout(HANDSHAKE_TIMEOUT, (self.connector)()).await {
            Err(_) => return DialOutcome::Silent,
            Ok(Err(error)) => return connect_error(&error),
            Ok(Ok(channel)) => channel,
        };
        let (sending, receiver) = mpsc::channel(SENDING);
        let is_introduced = self.inbox.group().is_some();
        let first = greeting(&self.inbox, self.node_id);
        let stream = tokio_stream::once(first).chain(ReceiverStream::new(receiver));
        let mut client = ReplicatedLogClient::new(channel).max_encoding_message_size(MESSAGE_BYTES);
        let opening = async {
            let mut answers = client.messages(request(&self.inbox, stream)).await?.into_inner();
            let welcome = answers.message().await?;
            Ok::<_, Status>((answers, welcome))
        };
        let (answers, welcome) = match tokio::time::timeout(HANDSHAKE_TIMEOUT, opening).await {
            Err(_) | Ok(Ok((_, None))) => return DialOutcome::Silent,
            Ok(Err(status)) => return status.into(),
            Ok(Ok((answers, Some(welcome)))) => (answers, welcome),
        };
        if let Err(reason) = receive(&self.inbox, &welcome) {
            return DialOutcome::Refused(reason);
        }
        self.send_queued(is_introduced, welcome, answers, sending).await
    }

    /// Sends the queued raft messages to the peer until the stream ends. `is_introduced` is true if this node's
    /// handshake has already told the peer this node's group id.
    async fn send_queued(
        &mut self,
        mut is_introduced: bool,
        mut welcome: Hello,
        mut answers: Streaming<Hello>,
        sending: mpsc::Sender<Message>,
    ) -> DialOutcome {
        let inbox = self.inbox.clone();
        let founded = inbox.founded();
        tokio::pin!(founded);
        let mut next = None;
        loop {
            tokio::select! {
                // Cancel-safe. The peer repeats its handshake message (`Hello`) when it learns its group id or applies
                // this node's removal. If the peer ends its response stream, the connection counts as broken.
                answer = answers.message() => match answer {
                    Ok(Some(hello)) => {
                        if let Err(reason) = receive(&self.inbox, &hello) {
                            return DialOutcome::Refused(reason);
                        }
                        welcome = hello;
                    }
                    Err(status) if status.code() == Code::FailedPrecondition => return status.into(),
                    Ok(None) | Err(_) => return DialOutcome::Broken,
                },
                // This node has just learned its group id, so check the peer's handshake again against that id.
                // Cancel-safe: the same pinned future is polled in each iteration.
                () = &mut founded, if !is_introduced && next.is_none() => {
                    is_introduced = true;
                    if let Err(reason) = receive(&self.inbox, &welcome) {
                        return DialOutcome::Refused(reason);
                    }
                    next = Some(greeting(&self.inbox, self.node_id));
                }
                // Cancel-safe: `recv` loses no message.
                message = self.messages.recv(), if next.is_none() => {
                    let Some(message) = message else { return DialOutcome::Closed };
                    self.taken(&message);
                    next = Some(Message { part: Some(message::Part::Raft(Bytes::from(message))) });
                }
                // Wait for space in the outgoing stream's buffer. Cancel-safe: the message stays in `next` until that
                // space is reserved.
                place = sending.reserve(), if next.is_some() => match (place, next.take()) {
                    (Ok(place), Some(next)) => place.send(next),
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

fn greeting(inbox: &Inbox, to: u64) -> Message {
    Message { part: Some(message::Part::Hello(hello(inbox, to))) }
}

/// Classifies a connection error.
fn connect_error(error: &(dyn std::error::Error + 'static)) -> DialOutcome {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if let Some(error) = error.downcast_ref::<std::io::Error>() {
            return match error.kind() {
                // No process listens at the peer's address.
                ErrorKind::ConnectionRefused => DialOutcome::NotThere,
                // This node does not trust the process that listens at the peer's address.
                ErrorKind::PermissionDenied => DialOutcome::Refused(error.to_string()),
                _ => DialOutcome::Silent,
            };
        }
        cause = error.source();
    }
    DialOutcome::Silent
}
