//! Linearizable reads with raft's read index. The leader records its commit index, confirms its
//! leadership with a majority, and responds once that index is delivered. No leases are used, so
//! reads do not depend on clocks.

use std::collections::VecDeque;

use super::Node;
use crate::effect::{Effect, Emit};
use crate::event::{DropReason, LogEvent};

/// Maximum number of pending reads. Each takes a few dozen bytes.
pub(crate) const MAX_READS: usize = 65_536;

#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// Reads that were not passed to raft yet, each identified by its caller's token. They will
    /// share the next read index request.
    waiting: Vec<u64>,
    /// Read index requests that a majority has not confirmed yet. Each item has the request's
    /// sequence number and the tokens of the reads that share the request.
    requested: VecDeque<(u64, Vec<u64>)>,
    /// Reads for which a majority has confirmed the leadership: the read index and the callers'
    /// tokens. The reads wait until the entries up to that index have been delivered to the
    /// application.
    confirmed: VecDeque<(u64, Vec<u64>)>,
    /// Sequence number of the last read index request. The number only has to be unique within a
    /// term, because a node never leads twice in one term.
    last_sequence: u64,
    count: usize,
}

impl Reads {
    /// Queues a read. Returns `false` if the queue is full.
    pub fn add(&mut self, token: u64) -> bool {
        if self.count >= MAX_READS {
            return false;
        }
        self.count += 1;
        self.waiting.push(token);
        true
    }

    /// Groups the waiting reads into a new read index request. Returns the request's sequence
    /// number as bytes, to be passed to raft as the request's context, or `None` if no reads are
    /// waiting.
    ///
    /// A read is never added to a request that has already started, because that request's index
    /// could miss entries that were committed before the read arrived.
    pub fn begin_request(&mut self) -> Option<Vec<u8>> {
        if self.waiting.is_empty() {
            return None;
        }
        self.last_sequence += 1;
        self.requested.push_back((self.last_sequence, std::mem::take(&mut self.waiting)));
        Some(self.last_sequence.to_be_bytes().to_vec())
    }

    /// Records that a majority has confirmed a read index request. `context` is the request's
    /// sequence number, which raft passes back, and `index` is the resulting read index.
    pub fn confirm(&mut self, context: &[u8], index: u64) {
        let matches_context = |sequence: &u64| context == sequence.to_be_bytes();
        let found = self.requested.iter().position(|(sequence, _)| matches_context(sequence));
        if let Some((_, tokens)) = found.and_then(|position| self.requested.remove(position)) {
            self.confirmed.push_back((index, tokens));
        }
    }

    /// Removes the oldest group of confirmed reads, if the log has delivered all entries up to
    /// their read index. `delivered` is the index of the last delivered entry. Returns the read
    /// index and the callers' tokens.
    pub fn pop_ready(&mut self, delivered: u64) -> Option<(u64, Vec<u64>)> {
        if self.confirmed.front()?.0 > delivered {
            return None;
        }
        let (index, tokens) = self.confirmed.pop_front()?;
        self.count -= tokens.len();
        Some((index, tokens))
    }

    /// Removes the reads for which no majority has confirmed this node's leadership, and returns
    /// their tokens. Call this after the leadership is lost. Reads that were already confirmed can
    /// still be answered.
    pub fn abandon(&mut self) -> Vec<u64> {
        let requested = self.requested.drain(..).flat_map(|(_, tokens)| tokens);
        let tokens: Vec<u64> = requested.chain(self.waiting.drain(..)).collect();
        self.count -= tokens.len();
        tokens
    }
}

impl Node {
    /// Requests a linearizable read. [`LogEvent::ReadIndex`] reports when the read may be served.
    pub fn read_index(&mut self, token: u64, emit: Emit<'_>) {
        self.abandon_reads(emit);
        let reason = if !self.is_leader() {
            DropReason::NotLeader
        } else if !self.reads.add(token) {
            DropReason::Full
        } else {
            self.reads_term = self.raw.raft.term;
            return;
        };
        emit(Effect::Event(LogEvent::Dropped { token, reason }));
    }

    /// If this node has lost the leadership since the pending reads were requested, reports the
    /// reads that no majority has confirmed as dropped.
    pub(super) fn abandon_reads(&mut self, emit: Emit<'_>) {
        if self.is_leader() && self.raw.raft.term == self.reads_term {
            return;
        }
        for token in self.reads.abandon() {
            emit(Effect::Event(LogEvent::Dropped { token, reason: DropReason::NotLeader }));
        }
    }

    pub(super) fn request_reads(&mut self) {
        // Hold the reads back until this leader has committed an entry of its own term (`leading`
        // is set), because raft silently drops read index requests before that.
        if self.leading == Some(self.raw.raft.term)
            && self.reads_term == self.raw.raft.term
            && self.is_leader()
            && let Some(context) = self.reads.begin_request()
        {
            if deliberate_bug!(LogReadsWithoutQuorum) {
                self.reads.confirm(&context, self.raw.raft.raft_log.committed);
            }
            self.raw.read_index(context);
        }
    }

    pub(super) fn answer_reads(&mut self, emit: Emit<'_>) {
        while let Some((index, tokens)) = self.reads.pop_ready(self.delivered) {
            for token in tokens {
                emit(Effect::Event(LogEvent::ReadIndex { token, index }));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_never_joins_earlier_request() {
        let mut reads = Reads::default();
        assert!(reads.add(1) && reads.add(2));
        let first = reads.begin_request().expect("two reads should be pending");
        assert_eq!(reads.begin_request(), None);

        assert!(reads.add(3));
        let second = reads.begin_request().expect("one read should be pending");
        assert_ne!(first, second);

        reads.confirm(&first, 5);
        reads.confirm(&first, 6);
        reads.confirm(b"another's", 7);
        assert_eq!(reads.pop_ready(4), None);
        assert_eq!(reads.pop_ready(5), Some((5, vec![1, 2])));

        assert!(reads.add(4));
        assert_eq!(reads.abandon(), [3, 4]);
        reads.confirm(&second, 9);
        assert_eq!((reads.pop_ready(100), reads.count), (None, 0));
    }
}
