//! `state-machine-safety`: all masters receive the same committed entries at the same indices and
//! in the same order, despite crashes and power loss.

use std::collections::BTreeMap;
use std::ops::Bound;

#[derive(Debug, Default)]
pub(crate) struct StateMachineSafety {
    /// The term and payload of each committed log entry, by log index.
    entries: BTreeMap<u64, (u64, Vec<u8>)>,
}

impl StateMachineSafety {
    pub(crate) const NAME: &str = "state-machine-safety";

    /// Records that `member` received a committed entry. `previous` is the index of its previous
    /// entry.
    ///
    /// # Errors
    /// Fails if the entry or its position differs from what other members received.
    pub(crate) fn record_commit(
        &mut self,
        member: u64,
        previous: u64,
        index: u64,
        term: u64,
        payload: &[u8],
    ) -> Result<(), String> {
        if index <= previous {
            return Err(format!("member {member} receives entry {index} after entry {previous}"));
        }
        let between = (Bound::Excluded(previous), Bound::Excluded(index));
        if let Some((missed, _)) = self.entries.range(between).next() {
            return Err(format!(
                "member {member} receives entry {index}, but never received entry {missed}"
            ));
        }

        match self.entries.get(&index) {
            Some((committed_term, bytes))
                if (*committed_term, bytes.as_slice()) == (term, payload) =>
            {
                Ok(())
            }
            Some((committed_term, _)) => Err(format!(
                "entry {index} of term {committed_term} was committed, but member {member} has a different entry at that \
                 index, of term {term}"
            )),
            None => {
                let last = self.last_index();
                if last > index {
                    return Err(format!(
                        "member {member} receives entry {index}, which did not exist when entry {last} was \
                         committed"
                    ));
                }
                self.entries.insert(index, (term, payload.to_vec()));
                Ok(())
            }
        }
    }

    /// Returns the highest index of a committed log entry that any master has received.
    pub(crate) fn last_index(&self) -> u64 {
        self.last_index_up_to(u64::MAX)
    }

    /// Returns the highest index, up to and including `index`, at which any master has received a
    /// committed entry. Returns 0 if there is no such entry.
    pub(crate) fn last_index_up_to(&self, index: u64) -> u64 {
        self.entries.range(..=index).next_back().map_or(0, |(index, _)| *index)
    }
}
