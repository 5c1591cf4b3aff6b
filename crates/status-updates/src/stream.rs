//! The queue, timer and recent acknowledgements of one stream.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use mezzo_types::Uuid16;

/// Number of acknowledged uuids that a stream remembers, to recognise duplicate updates and
/// acknowledgements. A small number is enough: only the update in flight is ever resent, so
/// duplicates are always of recent updates.
pub const REMEMBERED_ACKNOWLEDGEMENTS: usize = 32;

/// A status update. This crate does not inspect `body`; it only returns the body to the caller for
/// sending.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Update<B> {
    pub uuid: Uuid16,
    /// Marks the last update. Its acknowledgement ends the stream.
    pub terminal: bool,
    pub body: B,
}

#[derive(Debug)]
pub(crate) struct Stream<B> {
    /// Unacknowledged updates; the first is in flight.
    pub(crate) queue: VecDeque<Update<B>>,
    /// The uuids of the updates in `queue`.
    pub(crate) queued: BTreeSet<Uuid16>,
    /// Recently acknowledged uuids, oldest first.
    pub(crate) acknowledged: VecDeque<Uuid16>,
    /// True once a terminal update was pushed.
    pub(crate) has_terminal: bool,
    /// The retry delay to use after the next send.
    pub(crate) retry_delay: Duration,
    /// Monotonic time of the next retry; set while an update is in flight on a connection.
    pub(crate) due_ns: Option<u64>,
}

impl<B> Stream<B> {
    pub(crate) fn new(retry_delay: Duration) -> Self {
        Stream {
            queue: VecDeque::new(),
            queued: BTreeSet::new(),
            acknowledged: VecDeque::new(),
            has_terminal: false,
            retry_delay,
            due_ns: None,
        }
    }

    pub(crate) fn has_seen(&self, uuid: Uuid16) -> bool {
        self.acknowledged.contains(&uuid) || self.queued.contains(&uuid)
    }

    pub(crate) fn record_acknowledged(&mut self, uuid: Uuid16) {
        if self.acknowledged.len() == REMEMBERED_ACKNOWLEDGEMENTS {
            self.acknowledged.pop_front();
        }
        self.acknowledged.push_back(uuid);
    }
}
