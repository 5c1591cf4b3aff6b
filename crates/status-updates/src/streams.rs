//! All streams of one sender.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;

use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{Now, Uuid16};

use crate::backoff::Backoff;
use crate::stream::{Stream, Update};

/// The streams from one sender to one receiver. `K` is the stream key and `B` the update body.
#[derive(Debug)]
pub struct UpdateStreams<K, B> {
    pub(crate) backoff: Backoff,
    pub(crate) connected: bool,
    pub(crate) streams: BTreeMap<K, Stream<B>>,
    /// The due time (monotonic nanoseconds) and the key of every stream that has a retry timer,
    /// earliest first.
    pub(crate) timers: BTreeSet<(u64, K)>,
    pub(crate) effects: VecDeque<Effect<K, B>>,
}

/// An action that the caller of [`UpdateStreams`] must perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect<K, B> {
    Send { stream: K, update: Update<B> },
}

/// The result of pushing an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PushOutcome {
    /// The update was queued.
    Queued,
    /// The update was pushed before.
    Duplicate,
}

/// Reason why an update was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PushError {
    #[error("cannot queue a status update: the task or operation already has a terminal update")]
    AfterTerminal,
}

/// The result of a valid acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeOutcome {
    /// The update left the queue; the stream goes on.
    Advanced,
    /// The update was terminal, and the stream was removed.
    Closed,
    /// The update was acknowledged before.
    Duplicate,
}

/// An acknowledgement that matches no update. The caller should count it in a metric and otherwise
/// ignore it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAcknowledgement {
    #[error("unexpected acknowledgement: the task or operation is unknown or has already ended")]
    UnknownStream,
    #[error(
        "unexpected acknowledgement: the task or operation has no unacknowledged status update"
    )]
    NothingInFlight,
    #[error(
        "expected an acknowledgement of status update {in_flight}, but received one for \
         {acknowledged}"
    )]
    WrongUuid { in_flight: Uuid16, acknowledged: Uuid16 },
}

impl<K: Ord + Clone + Debug, B: Clone> UpdateStreams<K, B> {
    pub fn new(backoff: Backoff) -> Self {
        UpdateStreams {
            backoff,
            connected: false,
            streams: BTreeMap::new(),
            timers: BTreeSet::new(),
            effects: VecDeque::new(),
        }
    }

    /// Queues an update, and creates its stream if needed.
    ///
    /// If a terminal update has to wait behind an unacknowledged update, that earlier update is
    /// resent within `Backoff::first`. The caller attaches the latest state to each update that it
    /// sends. The receiver therefore soon learns that the task or operation has ended, even if it
    /// acknowledges nothing.
    ///
    /// # Errors
    /// The stream already has a different terminal update.
    pub fn push(&mut self, now: Now, key: K, update: Update<B>) -> Result<PushOutcome, PushError> {
        let first_delay = self.backoff.first;
        let stream = self.streams.entry(key.clone()).or_insert_with(|| Stream::new(first_delay));
        if stream.has_seen(update.uuid) {
            return Ok(PushOutcome::Duplicate);
        }
        if stream.has_terminal {
            return Err(PushError::AfterTerminal);
        }

        stream.has_terminal = update.terminal;
        stream.queued.insert(update.uuid);
        stream.queue.push_back(update);
        if stream.queue.len() == 1 {
            self.send_first(now, &key);
        } else if stream.has_terminal {
            self.retry_soon(now, key);
        }
        Ok(PushOutcome::Queued)
    }

    /// Repeats the stream's unacknowledged update now, if a later update waits behind it.
    pub fn retry_now(&mut self, now: Now, key: &K) {
        let stream = self.streams.get_mut(key).filter(|stream| stream.queue.len() > 1);
        if let Some(due) = stream.and_then(|stream| stream.due_ns.take()) {
            self.timers.remove(&(due, key.clone()));
            self.send_first(now, key);
        }
    }

    fn retry_soon(&mut self, now: Now, key: K) {
        let Some(stream) = self.streams.get_mut(&key) else { return };
        let soon = now.plus(self.backoff.first);
        if let Some(due) = stream.due_ns.filter(|due| *due > soon) {
            stream.due_ns = Some(soon);
            self.timers.remove(&(due, key.clone()));
            self.timers.insert((soon, key));
        }
    }

    /// Acknowledges the update with this uuid and sends the next update.
    ///
    /// # Errors
    /// The uuid belongs neither to the update in flight nor to a recently acknowledged update.
    pub fn acknowledge(
        &mut self,
        now: Now,
        key: &K,
        uuid: Uuid16,
    ) -> Result<AcknowledgeOutcome, InvalidAcknowledgement> {
        let stream = self.streams.get_mut(key).ok_or(InvalidAcknowledgement::UnknownStream)?;
        if stream.acknowledged.contains(&uuid) {
            return Ok(AcknowledgeOutcome::Duplicate);
        }
        let first = stream.queue.front().ok_or(InvalidAcknowledgement::NothingInFlight)?;
        if first.uuid != uuid {
            let in_flight = first.uuid;
            return Err(InvalidAcknowledgement::WrongUuid { in_flight, acknowledged: uuid });
        }

        let terminal = first.terminal;
        stream.queue.pop_front();
        stream.queued.remove(&uuid);
        stream.record_acknowledged(uuid);
        stream.retry_delay = self.backoff.first;
        if let Some(due) = stream.due_ns.take() {
            self.timers.remove(&(due, key.clone()));
        }

        if terminal {
            self.streams.remove(key);
            return Ok(AcknowledgeOutcome::Closed);
        }
        self.send_first(now, key);
        Ok(AcknowledgeOutcome::Advanced)
    }

    /// Records a new connection to the receiver, and sends the first update of every stream.
    pub fn connected(&mut self, now: Now) {
        self.disconnected();
        self.connected = true;
        let keys: Vec<K> = self.streams.keys().cloned().collect();
        if is_on(Bug::UpdatesNotResent) {
            return;
        }
        for key in keys {
            self.send_first(now, &key);
        }
    }

    /// Records a disconnect, which stops all sending and all timers.
    pub fn disconnected(&mut self) {
        self.connected = false;
        self.timers.clear();
        self.effects.clear();
        for stream in self.streams.values_mut() {
            stream.due_ns = None;
            stream.retry_delay = self.backoff.first;
        }
    }

    /// Removes a stream with its updates. Returns whether the stream existed.
    pub fn forget(&mut self, key: &K) -> bool {
        let Some(stream) = self.streams.remove(key) else { return false };
        if let Some(due) = stream.due_ns {
            self.timers.remove(&(due, key.clone()));
        }
        self.effects.retain(|Effect::Send { stream, .. }| stream != key);
        true
    }

    /// Resends the updates whose timers have expired.
    pub fn handle_timeout(&mut self, now: Now) {
        while let Some((due, key)) = self.timers.first().cloned() {
            if !now.reached(due) {
                break;
            }
            self.timers.remove(&(due, key.clone()));
            if let Some(stream) = self.streams.get_mut(&key) {
                stream.due_ns = None;
            }
            self.send_first(now, &key);
        }
    }

    /// Returns the monotonic time, in nanoseconds, at which [`Self::handle_timeout`] is due.
    pub fn poll_timeout(&self) -> Option<u64> {
        self.timers.first().map(|(due, _)| *due)
    }

    pub fn poll_effect(&mut self) -> Option<Effect<K, B>> {
        self.effects.pop_front()
    }

    /// Returns a stream's unacknowledged updates in order; the first is in flight. Empty for an
    /// unknown stream.
    pub fn pending(&self, key: &K) -> impl Iterator<Item = &Update<B>> {
        self.streams.get(key).into_iter().flat_map(|stream| &stream.queue)
    }

    /// Returns whether the update with this uuid is queued or was recently acknowledged.
    pub fn has_seen(&self, key: &K, uuid: Uuid16) -> bool {
        self.streams.get(key).is_some_and(|stream| stream.has_seen(uuid))
    }

    pub fn contains(&self, key: &K) -> bool {
        self.streams.contains_key(key)
    }

    /// Returns the number of open streams.
    pub fn len(&self) -> usize {
        self.streams.len()
    }

    pub fn is_empty(&self) -> bool {
        self.streams.is_empty()
    }

    /// Sends a stream's first update and sets its timer. Does nothing while disconnected.
    fn send_first(&mut self, now: Now, key: &K) {
        if !self.connected {
            return;
        }

        let Some(stream) = self.streams.get_mut(key) else { return };
        let sends_newest = is_on(Bug::UpdatesOutOfOrder);
        let next = if sends_newest { stream.queue.back() } else { stream.queue.front() };
        let Some(update) = next else { return };
        self.effects.push_back(Effect::Send { stream: key.clone(), update: update.clone() });

        let due = now.plus(stream.retry_delay);
        stream.retry_delay = self.backoff.next_delay(stream.retry_delay);
        stream.due_ns = Some(due);
        self.timers.insert((due, key.clone()));
    }
}
