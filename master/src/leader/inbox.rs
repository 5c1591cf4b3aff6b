//! The input queues of the leader loop.
//!
//! Agents have a separate channel. Otherwise ten thousand agents that register at once would delay the calls of
//! frameworks, including the acknowledgements that these agents wait for. Frameworks and operators take turns, see
//! [`FairQueue`].

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use mezzo_master_core::{Input, StreamId};
use tokio::sync::mpsc;

use crate::leader::fair_queue::FairQueue;
use crate::leader::handle::Message;

/// The identity under which messages are queued in the [`FairQueue`]. Each caller has its own queue.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Caller {
    /// All connections that authenticated with this principal.
    Principal(Arc<str>),
    /// A framework that did not authenticate, identified by its event stream.
    Framework(StreamId),
    Others,
}

/// The loop's end of the channels.
#[derive(Debug)]
pub(crate) struct Inbox {
    calls: mpsc::Receiver<Message>,
    agents: mpsc::Receiver<Message>,
    agents_next: bool,
    /// Waiting messages of frameworks and operators. Callers wait for the answer to each message, so the number of
    /// callers bounds the length.
    fair_queue: FairQueue<Caller, Message>,
    /// Number of messages in `fair_queue`, for the metrics.
    in_turn: Arc<AtomicUsize>,
    /// The caller that opened each framework stream.
    streams: HashMap<StreamId, Caller>,
    /// Sender of the message that was taken last; `None` if that was an agent.
    last: Option<Caller>,
}

impl Inbox {
    pub(crate) fn new(
        calls: mpsc::Receiver<Message>,
        agents: mpsc::Receiver<Message>,
        in_turn: Arc<AtomicUsize>,
    ) -> Self {
        let (fair_queue, streams) = (FairQueue::default(), HashMap::new());
        Self { calls, agents, agents_next: false, fair_queue, in_turn, streams, last: None }
    }

    /// Returns the next message, alternating between agents and other senders, or `None` once all handles are
    /// dropped. Cancel-safe.
    pub(crate) async fn recv(&mut self) -> Option<Message> {
        if let Some(message) = self.try_recv() {
            return Some(message);
        }
        // Both channels close at the same time, when the last `Handle` is dropped.
        tokio::select! {
            message = self.calls.recv() => {
                self.file(message?);
                self.next_call()
            }
            message = self.agents.recv() => {
                self.last = None;
                message
            }
        }
    }

    /// Returns the next message without waiting.
    pub(crate) fn try_recv(&mut self) -> Option<Message> {
        while let Ok(message) = self.calls.try_recv() {
            self.file(message);
        }
        self.agents_next = !self.agents_next;
        match self.agents_next {
            true => self.next_of_agents().or_else(|| self.next_call()),
            false => self.next_call().or_else(|| self.next_of_agents()),
        }
    }

    /// Adds the processing time of the last message to its sender's total in the fair queue.
    pub(crate) fn charge(&mut self, took: Duration) {
        if let Some(caller) = self.last.take() {
            self.fair_queue.charge(caller, took);
        }
    }

    fn next_of_agents(&mut self) -> Option<Message> {
        let message = self.agents.try_recv().ok()?;
        self.last = None;
        Some(message)
    }

    fn next_call(&mut self) -> Option<Message> {
        let (caller, message) = self.fair_queue.pop()?;
        self.in_turn.fetch_sub(1, Ordering::Relaxed);
        self.last = Some(caller);
        Some(message)
    }

    fn file(&mut self, message: Message) {
        let caller = self.caller_of(&message);
        match &message {
            Message::Stream { stream, .. } => drop(self.streams.insert(*stream, caller.clone())),
            Message::Input(Input::StreamClosed { stream }) => drop(self.streams.remove(stream)),
            _ => {}
        }
        self.in_turn.fetch_add(1, Ordering::Relaxed);
        self.fair_queue.push(caller, message);
    }

    fn caller_of(&self, message: &Message) -> Caller {
        let input = match message {
            Message::Input(input) | Message::Request { input, .. } => input,
            Message::Stream { first, .. } => first,
            Message::Link { .. } | Message::Confirm(_) => return Caller::Others,
        };
        let of_stream = |stream: &StreamId| {
            self.streams.get(stream).cloned().unwrap_or(Caller::Framework(*stream))
        };
        let of_principal = |principal: &Option<String>| {
            principal.as_deref().map(|principal| Caller::Principal(principal.into()))
        };
        match input {
            Input::Subscribe { stream, principal, .. } => {
                of_principal(principal).unwrap_or(Caller::Framework(*stream))
            }
            Input::Call { stream: Some(stream), .. } | Input::StreamClosed { stream } => {
                of_stream(stream)
            }
            Input::KillTask { principal, .. }
            | Input::Teardown { principal, .. }
            | Input::Operate { principal, .. } => of_principal(principal).unwrap_or(Caller::Others),
            _ => Caller::Others,
        }
    }
}
