//! `one-leader-per-term`: each term has at most one leader. The term is the fencing token on all
//! messages of a master, and the only protection against two active leaders.

use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct OneLeaderPerTerm {
    leaders: BTreeMap<u64, u64>,
}

impl OneLeaderPerTerm {
    pub(crate) const NAME: &str = "one-leader-per-term";

    /// Records that `member` considers itself the leader of `term`.
    ///
    /// # Errors
    /// Fails if another member led in that term.
    pub(crate) fn record_leader(&mut self, member: u64, term: u64) -> Result<(), String> {
        match *self.leaders.entry(term).or_insert(member) {
            first if first == member => Ok(()),
            first => Err(format!("members {first} and {member} are both leader in term {term}")),
        }
    }
}
