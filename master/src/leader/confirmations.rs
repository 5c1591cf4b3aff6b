//! Linearizable reads (raft's ReadIndex), without relying on clocks.
//!
//! The view contains uncommitted changes. So before a reader responds, it waits until those changes
//! are committed, and until a quorum has confirmed, after the read, that this master is still the
//! leader.

use std::collections::VecDeque;

use mezzo_types::Position;
use tokio::sync::oneshot;

/// Maximum number of leadership confirmations (rounds) in progress at once. The limit is needed
/// because the replicated log limits its pending reads. At the limit, new readers wait and share
/// the next round.
const ROUNDS_MAX: usize = 1024;

/// Read requests that wait until the state that they read is committed and a quorum has confirmed
/// that this master still leads. Readers are confirmed in groups; each group is called a round.
#[derive(Debug, Default)]
pub(crate) struct Confirmations {
    /// Readers for which no leadership confirmation has been requested yet.
    new_readers: Vec<oneshot::Sender<()>>,
    /// Groups of readers whose leadership confirmation has been requested, oldest first.
    rounds: VecDeque<Round>,
    next_token: u64,
    view_position: Position,
    committed: Position,
}

#[derive(Debug)]
struct Round {
    token: u64,
    /// The log position that the view had reached when this group of readers was formed. The view
    /// is the copy of the cluster state that serves reads. The readers may have seen uncommitted
    /// changes up to that position, so they wait until it is committed.
    view_position: Position,
    confirmed: bool,
    readers: Vec<oneshot::Sender<()>>,
}

impl Confirmations {
    /// Registers a reader that has just read the view.
    pub(crate) fn add_reader(&mut self, reader: oneshot::Sender<()>) {
        self.new_readers.push(reader);
    }

    /// Records that the view, which serves reads, now shows the changes up to log position
    /// `position`. These changes may not be committed yet.
    pub(crate) fn set_view_position(&mut self, position: Position) {
        self.view_position = position;
    }

    pub(crate) fn view_position(&self) -> Position {
        self.view_position
    }

    /// Groups all new readers into one leadership confirmation (a round). Returns the token with
    /// which to request the confirmation from the log, or `None` if there are no new readers or too
    /// many rounds in progress.
    pub(crate) fn next_round(&mut self) -> Option<u64> {
        if self.new_readers.is_empty() || self.rounds.len() >= ROUNDS_MAX {
            return None;
        }
        self.next_token += 1;
        let readers = std::mem::take(&mut self.new_readers);
        let token = self.next_token;
        let view_position = self.view_position;
        self.rounds.push_back(Round { token, view_position, confirmed: false, readers });
        Some(token)
    }

    /// Records that a quorum has confirmed the leadership for the request with `token`. This also
    /// confirms all earlier requests.
    pub(crate) fn confirmed(&mut self, token: u64) {
        for round in self.rounds.iter_mut().take_while(|round| round.token <= token) {
            round.confirmed = true;
        }
        self.release();
    }

    pub(crate) fn committed(&mut self, position: Position) {
        self.committed = position;
        self.release();
    }

    fn release(&mut self) {
        let is_ready = |round: &Round| round.confirmed && round.view_position <= self.committed;
        while self.rounds.front().is_some_and(is_ready) {
            for reader in self.rounds.pop_front().into_iter().flat_map(|round| round.readers) {
                // Ignore the error: the reader may have disconnected.
                reader.send(()).ok();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reader_waits_for_quorum_and_commit() {
        let mut confirmations = Confirmations::default();
        let add_reader = |confirmations: &mut Confirmations| {
            let (reader, waiting) = oneshot::channel();
            confirmations.add_reader(reader);
            waiting
        };
        assert_eq!(confirmations.next_round(), None);

        confirmations.set_view_position(Position(3));
        let mut first = add_reader(&mut confirmations);
        let mut second = add_reader(&mut confirmations);
        assert_eq!((confirmations.next_round(), confirmations.next_round()), (Some(1), None));

        confirmations.set_view_position(Position(5));
        let mut third = add_reader(&mut confirmations);
        assert_eq!(confirmations.next_round(), Some(2));

        confirmations.committed(Position(2));
        confirmations.confirmed(1);
        first.try_recv().expect_err("3 is not committed");
        confirmations.committed(Position(3));
        first.try_recv().expect("the read should be confirmed");
        second.try_recv().expect("a read of the same round should be confirmed");

        confirmations.committed(Position(5));
        third.try_recv().expect_err("the third read should not be confirmed yet");
        confirmations.confirmed(2);
        third.try_recv().expect("the read should be confirmed");
    }
}
