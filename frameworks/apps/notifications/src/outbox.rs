//! Cuts the journal into the messages of one target, and paces their delivery.
//!
//! A message is a range of sequences, which is stored before the first attempt. Every leader
//! therefore repeats the message under the same id. An entry with later news leaves the range, and
//! arrives with the next message, so a receiver loses nothing if it drops a repeated id.
//!
//! An attempt succeeds with a status from 200 to 299 within 10 s, so a redirect is a failure. The
//! outbox never gives up, but it cannot send an entry that the journal has dropped.

use std::time::Duration;

use mezzo_journal::{Entry, Journal, Timestamp, time_of};
use mezzo_types::{Backoff, Now, Pauses};
use serde::{Deserialize, Serialize};

use crate::api::DeliveryStatus;
use crate::message::{ENTRIES_MAX, News};

/// Minimum time between two messages, so that an outage does not flood a chat.
pub(crate) const MESSAGE_INTERVAL: Duration = Duration::from_mins(1);
/// The pauses between the attempts of one message.
const RETRIES: Pauses = Pauses { first: Duration::from_secs(5), longest: Duration::from_mins(5) };

/// The stored part of an [`Outbox`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OutboxProgress {
    /// The target needs no news up to this sequence.
    cursor: u64,
    /// The last sequence of the message that the receiver has not accepted yet.
    pending: Option<u64>,
    /// The time of the last attempt.
    attempted: Option<Timestamp>,
    status: DeliveryStatus,
}

pub(crate) struct Outbox {
    progress: OutboxProgress,
    is_changed: bool,
    is_sending: bool,
    backoff: Backoff,
    /// The earliest time of the next attempt, after a failure.
    retry_at_ns: u64,
    /// The earliest time of a new message.
    quiet_until_ns: u64,
}

impl Outbox {
    /// Creates an outbox for the news after `cursor`.
    pub fn new(now: Now, cursor: u64) -> Self {
        Self {
            is_changed: true,
            ..Self::restore(now, OutboxProgress { cursor, ..OutboxProgress::default() })
        }
    }

    pub fn restore(now: Now, progress: OutboxProgress) -> Self {
        // A time in the future counts as now, so a wrong clock costs at most one interval.
        let elapsed = progress.attempted.map_or(MESSAGE_INTERVAL, |time| {
            time_of(now).duration_since(time).try_into().unwrap_or_default()
        });
        Self {
            progress,
            is_changed: false,
            is_sending: false,
            backoff: Backoff::without_jitter(RETRIES),
            retry_at_ns: 0,
            quiet_until_ns: now.plus(MESSAGE_INTERVAL.saturating_sub(elapsed)),
        }
    }

    /// Continues for a new receiver, which gets the undelivered news at once.
    pub fn redirected(&self, now: Now) -> Self {
        Self::new(now, self.progress.cursor)
    }

    pub fn status(&self) -> &DeliveryStatus {
        &self.progress.status
    }

    /// Returns whether a message keeps failing. Failed tests do not count, because they are not
    /// repeated.
    pub fn is_stuck(&self) -> bool {
        self.progress.pending.is_some() && self.progress.status.is_failing()
    }

    pub fn take_change(&mut self) -> Option<&OutboxProgress> {
        std::mem::take(&mut self.is_changed).then_some(&self.progress)
    }

    /// Returns the time from which [`start`](Self::start) has work.
    pub fn deadline(&self, journal: &Journal) -> Option<u64> {
        if self.is_sending || self.progress.cursor >= journal.sequence() {
            return None;
        }
        match self.progress.pending {
            Some(_) => Some(self.retry_at_ns),
            None => Some(self.quiet_until_ns),
        }
    }

    /// Begins an attempt if it is due, and returns the content of its message.
    pub fn start<'a>(
        &mut self,
        now: Now,
        journal: &'a Journal,
        is_wanted: impl Fn(&Entry) -> bool,
    ) -> Option<News<'a>> {
        if !now.reached(self.deadline(journal)?) {
            return None;
        }

        let later = journal.after(self.progress.cursor);
        let mut news = Vec::from_iter(later.filter(|entry| is_wanted(entry)));
        let last = self.progress.pending.take().unwrap_or_else(|| {
            // A full message omits facts, but leaves further problems to the next message.
            let mut problems = news.iter().filter(|entry| entry.problem.is_some());
            problems.nth(ENTRIES_MAX - 1).map_or(journal.sequence(), |entry| entry.sequence)
        });
        news.retain(|entry| entry.sequence <= last);

        if news.is_empty() {
            // This needs no write, because the next leader would skip the same entries.
            self.progress.cursor = last;
            return None;
        }

        self.progress.pending = Some(last);
        self.progress.attempted = Some(time_of(now));
        self.quiet_until_ns = now.plus(MESSAGE_INTERVAL);
        self.is_sending = true;
        self.is_changed = true;
        Some(News { cursor: self.progress.cursor, last, entries: news })
    }

    /// Ends the current attempt.
    pub fn finish(&mut self, now: Now, outcome: Result<(), String>) {
        self.is_sending = false;
        if outcome.is_err() {
            self.retry_at_ns = now.plus(self.backoff.next_delay());
        } else if let Some(last) = self.progress.pending.take() {
            self.progress.cursor = last;
        }
        self.record(now, outcome);
    }

    /// Notes the outcome of an attempt or a test. A success ends the backoff.
    pub fn record(&mut self, now: Now, outcome: Result<(), String>) {
        if outcome.is_ok() {
            self.backoff.reset();
            self.retry_at_ns = 0;
        }
        self.progress.status.record(time_of(now), outcome);
        self.is_changed = true;
    }
}
