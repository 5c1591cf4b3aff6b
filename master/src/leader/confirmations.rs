//! Readers that wait until what they saw is certain: committed, and seen while this master led.
//!
//! What readers see runs ahead of the log. Whoever shows it waits until everything that was promised before is
//! committed, and until a majority has said, after it was seen, that this master leads. That makes reads linearizable
//! without any trust in clocks.

use std::collections::VecDeque;

use mezzo_types::Position;
use tokio::sync::oneshot;

/// Rounds that a majority may be asked about at a time. The log takes a limited number of questions; readers that ask
/// meanwhile share the next round.
const ROUNDS_MAX: usize = 1024;

/// Those that wait.
#[derive(Debug, Default)]
pub(crate) struct Confirmations {
    /// Asked since the last round.
    asked: Vec<oneshot::Sender<()>>,
    /// Rounds that a majority has been asked about, oldest first.
    rounds: VecDeque<Round>,
    next_token: u64,
    promised: Position,
    committed: Position,
}

#[derive(Debug)]
struct Round {
    token: u64,
    /// What was promised when it began.
    promised: Position,
    confirmed: bool,
    readers: Vec<oneshot::Sender<()>>,
}

impl Confirmations {
    /// Somebody has seen the state as it is now.
    pub(crate) fn ask(&mut self, reader: oneshot::Sender<()>) {
        self.asked.push(reader);
    }

    /// What is decided up to there is visible, and not certain yet.
    pub(crate) fn promised(&mut self, position: Position) {
        self.promised = position;
    }

    /// One question for all who asked since the last one; to be put to a majority.
    pub(crate) fn next_round(&mut self) -> Option<u64> {
        if self.asked.is_empty() || self.rounds.len() >= ROUNDS_MAX {
            return None;
        }
        self.next_token += 1;
        let readers = std::mem::take(&mut self.asked);
        let (token, promised) = (self.next_token, self.promised);
        self.rounds.push_back(Round { token, promised, confirmed: false, readers });
        Some(token)
    }

    /// A majority has said so, and in doing so confirmed what was asked before.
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
        let certain = |round: &Round| round.confirmed && round.promised <= self.committed;
        while self.rounds.front().is_some_and(certain) {
            for reader in self.rounds.pop_front().into_iter().flat_map(|round| round.readers) {
                // It may have hung up.
                reader.send(()).ok();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_waits_for_the_majority_and_for_what_it_saw() {
        let mut confirmations = Confirmations::default();
        let ask = |confirmations: &mut Confirmations| {
            let (reader, waiting) = oneshot::channel();
            confirmations.ask(reader);
            waiting
        };
        assert_eq!(confirmations.next_round(), None);
        confirmations.promised(Position(3));
        let (mut first, mut second) = (ask(&mut confirmations), ask(&mut confirmations));
        assert_eq!((confirmations.next_round(), confirmations.next_round()), (Some(1), None));
        confirmations.promised(Position(5));
        let mut third = ask(&mut confirmations);
        assert_eq!(confirmations.next_round(), Some(2));
        confirmations.committed(Position(2));
        confirmations.confirmed(1);
        first.try_recv().expect_err("3 is not committed");
        confirmations.committed(Position(3));
        first.try_recv().expect("certain");
        second.try_recv().expect("asked in the same round");
        confirmations.committed(Position(5));
        third.try_recv().expect_err("nobody has confirmed it");
        confirmations.confirmed(2);
        third.try_recv().expect("certain");
    }
}
