//! A bit set of agents.

use super::agents::AgentIndex;

/// A set of agents, ordered by number. Filling, clearing or iterating over 50,000 agents takes
/// microseconds.
#[derive(Clone, Debug, Default)]
pub(super) struct AgentSet {
    words: Vec<u64>,
    count: u64,
}

impl AgentSet {
    pub(super) fn len(&self) -> u64 {
        self.count
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(super) fn contains(&self, agent: AgentIndex) -> bool {
        let (word, bit) = word_and_bit(agent);
        self.words.get(word).is_some_and(|word| word & bit != 0)
    }

    /// Inserts the agent and returns whether it was absent.
    pub(super) fn insert(&mut self, agent: AgentIndex) -> bool {
        let (word, bit) = word_and_bit(agent);
        if self.words.len() <= word {
            self.words.resize(word + 1, 0);
        }
        let was_absent = self.words[word] & bit == 0;
        self.words[word] |= bit;
        self.count += u64::from(was_absent);
        was_absent
    }

    /// Removes the agent and returns whether it was present.
    pub(super) fn remove(&mut self, agent: AgentIndex) -> bool {
        let was_present = self.contains(agent);
        if was_present {
            let (word, bit) = word_and_bit(agent);
            self.words[word] &= !bit;
            self.count -= 1;
        }
        was_present
    }

    /// Returns the first agent at or after `from`.
    pub(super) fn next(&self, from: AgentIndex) -> Option<AgentIndex> {
        if self.is_empty() {
            return None;
        }

        let (begin, bit) = word_and_bit(from);
        // In the first word, skip the bits below `from`.
        let mut mask = !(bit - 1);
        for (index, word) in self.words.iter().enumerate().skip(begin) {
            let rest = word & std::mem::replace(&mut mask, u64::MAX);
            if rest != 0 {
                return Some(AgentIndex::from(index as u32 * u64::BITS + rest.trailing_zeros()));
            }
        }
        None
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = AgentIndex> + '_ {
        let next = |last: &AgentIndex| self.next(last.successor());
        std::iter::successors(self.next(AgentIndex::from(0)), next)
    }

    pub(super) fn insert_all(&mut self, other: &AgentSet) {
        if self.words.len() < other.words.len() {
            self.words.resize(other.words.len(), 0);
        }
        for (word, other_word) in self.words.iter_mut().zip(&other.words) {
            *word |= other_word;
        }
        self.count = self.words.iter().map(|word| u64::from(word.count_ones())).sum();
    }
}

fn word_and_bit(agent: AgentIndex) -> (usize, u64) {
    ((agent.to_u32() / u64::BITS) as usize, 1 << (agent.to_u32() % u64::BITS))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn behaves_like_btree_set(steps in proptest::collection::vec((0..3u8, 0..300u32), 0..200)) {
            let mut set = AgentSet::default();
            let mut expected = BTreeSet::new();
            for (step, number) in steps {
                let agent = AgentIndex::from(number);
                match step {
                    0 | 1 => prop_assert_eq!(set.insert(agent), expected.insert(agent)),
                    _ => prop_assert_eq!(set.remove(agent), expected.remove(&agent)),
                }
                prop_assert_eq!(set.next(agent), expected.range(agent..).next().copied());
                prop_assert_eq!(set.len(), expected.len() as u64);
                prop_assert!(set.iter().eq(expected.iter().copied()));
            }

            let mut both = AgentSet::default();
            both.insert(AgentIndex::from(500));
            both.insert_all(&set);
            prop_assert_eq!(both.len(), expected.len() as u64 + 1);
            prop_assert!(expected.iter().all(|agent| both.contains(*agent)));
        }
    }
}
