//! Tracks a leader's outgoing snapshot transfers.
//!
//! A transfer that is rejected, interrupted or not installed is retried with exponential backoff.
//! Raft alone would retry at every heartbeat.

use std::collections::{BTreeMap, BTreeSet};

/// Maximum backoff, in election timeouts.
const MAX_BACKOFF_TIMEOUTS: u64 = 16;

#[derive(Debug)]
pub(crate) struct Transfers {
    /// The raft term in which the tracked snapshot transfers were started. All transfers and their
    /// backoff are forgotten when a new term begins.
    term: u64,
    /// Recipients of running transfers. Raft must be told when each transfer ends, even if the
    /// recipient has caught up meanwhile, because raft sends the recipient no entries until then.
    running: BTreeSet<u64>,
    /// For each recipient, the log index that its snapshot covers at least. A recipient is removed
    /// from the map once it has acknowledged the entries up to that index.
    unacknowledged: BTreeMap<u64, u64>,
    /// Retry state by recipient: the number of snapshot transfers attempted, and the earliest tick
    /// for the next attempt.
    retries: BTreeMap<u64, (u32, u64)>,
    ticks: u64,
    first_wait_ticks: u64,
    longest_wait_ticks: u64,
}

impl Transfers {
    pub fn new(heartbeat_ticks: usize, election_ticks: usize) -> Self {
        Self {
            term: 0,
            running: BTreeSet::new(),
            unacknowledged: BTreeMap::new(),
            retries: BTreeMap::new(),
            ticks: 0,
            first_wait_ticks: heartbeat_ticks as u64,
            longest_wait_ticks: MAX_BACKOFF_TIMEOUTS * election_ticks as u64,
        }
    }

    pub fn tick(&mut self) {
        self.ticks += 1;
    }

    /// Returns whether this node, as leader in `term`, may start a snapshot transfer to node `to`.
    /// Returns `false` during the backoff after an earlier attempt.
    pub fn is_due(&self, to: u64, term: u64) -> bool {
        self.term != term || self.retries.get(&to).is_none_or(|(_, due)| *due <= self.ticks)
    }

    /// Records that this node, as leader in `term`, starts sending a snapshot to node `to`. The
    /// snapshot covers the log at least up to `index`.
    pub fn begin(&mut self, to: u64, term: u64, index: u64) {
        if self.term != term {
            self.term = term;
            self.running.clear();
            self.unacknowledged.clear();
            self.retries.clear();
        }

        self.running.insert(to);
        self.unacknowledged.insert(to, index);

        let (count, due) = self.retries.entry(to).or_default();
        let wait = self.first_wait_ticks << (*count).min(32);
        *count += 1;
        *due = self.ticks + wait.min(self.longest_wait_ticks);
    }

    /// Records that the snapshot transfer to node `to`, started in `term`, has ended. `is_complete`
    /// is true if the whole snapshot was sent. In that case the log entries after the snapshot stay
    /// protected from compaction until the recipient acknowledges the snapshot.
    ///
    /// Returns `false` if the end was already recorded, or if the transfer is from an earlier term.
    /// The caller must then not report the end to raft.
    pub fn end(&mut self, to: u64, term: u64, is_complete: bool) -> bool {
        if self.term != term || !self.running.remove(&to) {
            return false;
        }
        if !is_complete {
            self.unacknowledged.remove(&to);
        }
        true
    }

    /// Records that `node` has the entries up to `matched`.
    pub fn note_matched(&mut self, node: u64, matched: u64) {
        if self.unacknowledged.get(&node).is_some_and(|index| *index <= matched) {
            self.unacknowledged.remove(&node);
            self.retries.remove(&node);
        }
    }

    /// Forgets the snapshot transfers to nodes that are no longer members. Forgets all transfers if
    /// they were started in a term other than `term`.
    pub fn retain(&mut self, term: u64, is_member: impl Fn(u64) -> bool) {
        let is_same_term = self.term == term;
        self.running.retain(|to| is_same_term && is_member(*to));
        self.unacknowledged.retain(|to, _| is_same_term && is_member(*to));
        self.retries.retain(|to, _| is_same_term && is_member(*to));
    }

    /// Returns the lowest log index of any snapshot that its recipient has not acknowledged yet.
    /// The entries after that index must not be compacted, because the recipient needs them next.
    pub fn lowest_needed_index(&self) -> Option<u64> {
        self.unacknowledged.values().min().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of ticks until the next transfer may start.
    fn wait(transfers: &mut Transfers) -> u64 {
        let start = transfers.ticks;
        while !transfers.is_due(2, 7) {
            transfers.tick();
        }
        transfers.ticks - start
    }

    #[test]
    fn failed_transfer_doubles_backoff() {
        let mut transfers = Transfers::new(2, 10);
        let mut waits = Vec::new();
        for _ in 0..10 {
            transfers.begin(2, 7, 40);
            assert!(transfers.end(2, 7, false) && !transfers.end(2, 7, false));
            waits.push(wait(&mut transfers));
        }
        assert_eq!(waits, [2, 4, 8, 16, 32, 64, 128, 160, 160, 160]);

        // A snapshot that was sent in full still delays the next transfer, until the recipient
        // acknowledges the snapshot's last index.
        transfers.begin(2, 7, 40);
        assert!(transfers.end(2, 7, true));
        assert!(!transfers.is_due(2, 7) && transfers.lowest_needed_index() == Some(40));
        transfers.note_matched(2, 39);
        assert!(!transfers.is_due(2, 7));
        transfers.note_matched(2, 40);
        assert!(transfers.is_due(2, 7) && transfers.lowest_needed_index().is_none());

        // Even if the recipient has caught up during the transfer, `end` returns true, so that the
        // caller reports the end of the transfer to raft.
        transfers.begin(2, 7, 45);
        transfers.note_matched(2, 45);
        assert!(transfers.end(2, 7, true) && !transfers.end(2, 7, true));

        // The backoff from term 7 does not delay a snapshot transfer in term 8.
        transfers.begin(2, 7, 50);
        assert!(transfers.is_due(2, 8) && !transfers.is_due(2, 7));
        assert!(!transfers.end(2, 8, false));
        transfers.retain(8, |_| true);
        assert_eq!(transfers.lowest_needed_index(), None);
    }
}
