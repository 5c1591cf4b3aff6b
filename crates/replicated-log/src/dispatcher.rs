//! Executes the effects of the raft node: delivers events to the application, and sends messages
//! and snapshots to other nodes.

use std::thread::JoinHandle;

use crate::effect::{Effect, Recipient};
use crate::error::StateError;
use crate::event::LogEvent;
use crate::events::{EventSender, bytes_of};
use crate::source;
use crate::transport::{Inbox, Transport};

/// Maximum number of events, and of their bytes, that are buffered before they are sent to the
/// application. At either limit, the buffer is flushed early.
const BUFFERED_EVENTS_MAX: usize = 1024;
const BUFFERED_BYTES_MAX: usize = 1 << 20;

/// Executes the raft node's effects: sends events to the application, and messages and snapshots to
/// other nodes.
pub(crate) struct Dispatcher {
    pub events: EventSender,
    /// Events that were not sent to the application yet; see `flush`.
    buffer: Vec<LogEvent>,
    buffered_bytes: usize,
    transport: Box<dyn Transport>,
    inbox: Inbox,
    /// Threads that send snapshots.
    snapshot_threads: Vec<JoinHandle<()>>,
}

impl Dispatcher {
    pub fn new(events: EventSender, transport: Box<dyn Transport>, inbox: Inbox) -> Self {
        Self {
            events,
            buffer: Vec::new(),
            buffered_bytes: 0,
            transport,
            inbox,
            snapshot_threads: Vec::new(),
        }
    }

    pub fn dispatch(&mut self, effect: Effect) {
        match effect {
            Effect::Event(event) => {
                // Send `Restoring` to the application immediately instead of buffering it. The raft
                // node blocks until the application has handled that event.
                let is_blocking = matches!(event, LogEvent::Restoring { .. });
                self.buffered_bytes += bytes_of(&event);
                self.buffer.push(event);

                let is_full = self.buffer.len() >= BUFFERED_EVENTS_MAX
                    || self.buffered_bytes >= BUFFERED_BYTES_MAX;
                if is_blocking || is_full {
                    self.flush();
                }
            }
            Effect::Send { to, message } => self.transport.send(to, message),
            Effect::SendState(recipient) => self.send_state(recipient),
        }
    }

    /// Sends the buffered events to the application. Call this after each batch of inputs has been
    /// processed.
    pub fn flush(&mut self) {
        if !self.buffer.is_empty() {
            self.events.send(self.buffer.drain(..));
            self.buffered_bytes = 0;
        }
    }

    /// Sends a snapshot on a separate thread, because the transfer can take a long time.
    fn send_state(&mut self, recipient: Recipient) {
        let to = recipient.to;
        let inbox = self.inbox.clone();
        let sink = self.transport.open_state(to);
        let store = inbox.store.lock().clone();

        let send = move || {
            let sent = match (sink, store, &inbox.config.state) {
                (Some(mut sink), Some(store), Some(state)) => {
                    let mut send = |frame| {
                        if inbox.queue.is_closed() {
                            return Err(StateError::Ended);
                        }
                        sink.send(frame)
                    };
                    source::send_state(&store, state, recipient, &mut send)
                        .and_then(|()| sink.finish())
                }
                _ => Err(StateError::Ended),
            };

            if let Err(error) = &sent {
                tracing::warn!(
                    to,
                    error = %error,
                    source = ?std::error::Error::source(error),
                    "could not send a snapshot of the replicated state to another node; will \
                     retry"
                );
            }
            inbox.queue.state_sent(recipient, sent.is_ok());
        };

        self.snapshot_threads.retain(|thread| !thread.is_finished());
        match std::thread::Builder::new().name("log-state".to_owned()).spawn(send) {
            Ok(thread) => self.snapshot_threads.push(thread),
            // Report the transfer as failed, so that raft retries it.
            Err(_) => self.inbox.queue.state_sent(recipient, false),
        }
    }

    /// Shuts down the dispatcher: drops the transport, joins the threads that send snapshots, and
    /// returns the event sender. Those threads stop before their next frame, because the log's
    /// input queue is already closed.
    pub fn shut_down(self) -> EventSender {
        let Self { events, mut buffer, transport, snapshot_threads, .. } = self;
        events.send(buffer.drain(..));
        drop(transport);
        for thread in snapshot_threads {
            // Ignore a panic in a snapshot thread: it has aborted only that thread's transfer.
            let _ = thread.join();
        }
        events
    }
}
