//! Local proposals that are appended to the log and have no outcome yet.

use std::collections::VecDeque;

/// Pending proposals, ordered by term and then by index.
#[derive(Debug, Default)]
pub(crate) struct PendingProposals {
    proposals: VecDeque<PendingProposal>,
}

#[derive(Debug)]
struct PendingProposal {
    index: u64,
    term: u64,
    token: u64,
}

impl PendingProposals {
    pub fn len(&self) -> usize {
        self.proposals.len()
    }

    pub fn push(&mut self, index: u64, term: u64, token: u64) {
        self.proposals.push_back(PendingProposal { index, term, token });
    }

    /// Returns the token of the proposal that became the committed entry (`index`, `term`), if any.
    ///
    /// Calls `on_dropped` for each proposal that can never be committed, because another entry was
    /// committed at its index, or an entry of a later term was committed at a lower index.
    pub fn settle(
        &mut self,
        index: u64,
        term: u64,
        mut on_dropped: impl FnMut(u64),
    ) -> Option<u64> {
        while let Some(first) = self.proposals.front() {
            if (first.index, first.term) == (index, term) {
                return Some(self.proposals.pop_front()?.token);
            }
            if first.term >= term && first.index > index {
                return None;
            }
            on_dropped(self.proposals.pop_front()?.token);
        }
        None
    }

    /// Removes the proposals with a log index up to `index`, and returns their tokens. Use this
    /// when their outcome cannot be known, for example because a snapshot has replaced those log
    /// entries.
    pub fn remove_up_to(&mut self, index: u64) -> Vec<u64> {
        let (removed, kept) =
            self.proposals.drain(..).partition::<Vec<_>, _>(|proposal| proposal.index <= index);
        self.proposals = kept.into();
        removed.into_iter().map(|proposal| proposal.token).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(
        pending: &mut PendingProposals,
        entry: (u64, u64),
        expected: Option<u64>,
        expected_dropped: &[u64],
    ) {
        let mut dropped = Vec::new();
        let token = pending.settle(entry.0, entry.1, |token| dropped.push(token));
        assert_eq!((token, dropped.as_slice()), (expected, expected_dropped), "{entry:?}");
    }

    #[test]
    fn each_proposal_is_answered_once() {
        let mut pending = PendingProposals::default();
        for (index, term) in [(3, 1), (4, 1), (5, 1), (5, 4), (6, 4), (7, 4)] {
            pending.push(index, term, 10 * term + index);
        }

        check(&mut pending, (2, 1), None, &[]);
        check(&mut pending, (3, 1), Some(13), &[]);

        // Committing an entry of term 2 drops all remaining proposals of term 1.
        check(&mut pending, (4, 2), None, &[14, 15]);
        check(&mut pending, (5, 4), Some(45), &[]);
        check(&mut pending, (6, 4), Some(46), &[]);

        // An entry from an older leader was committed at the proposal's index, so the proposal is
        // dropped.
        check(&mut pending, (7, 3), None, &[47]);
        assert_eq!(pending.len(), 0);
    }

    #[test]
    fn snapshot_keeps_later_proposals() {
        let mut pending = PendingProposals::default();
        for index in 3..7 {
            pending.push(index, 1, index);
        }
        assert_eq!(pending.remove_up_to(4), [3, 4]);
        check(&mut pending, (5, 1), Some(5), &[]);
    }
}
