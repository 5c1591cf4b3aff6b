//! A sorted collection of sibling nodes in the role tree.

use std::collections::btree_map::{self, BTreeMap};
use std::collections::vec_deque::{self, VecDeque};
use std::iter::Peekable;

use super::NodeId;
use super::order::Rank;

/// The children of one node of the role tree, sorted by rank, which is the order in which they get
/// offers.
///
/// Offers are usually of similar size, so the child that gets an offer usually goes from the lowest
/// share to the highest: from the front to the end. Ranks that arrive in ascending order are
/// therefore kept in a queue, where such a move takes constant time. All other ranks go into a
/// B-tree.
#[derive(Debug, Default)]
pub(super) struct Siblings {
    /// Entries that were inserted in ascending order. An entry removed from the middle remains as a
    /// tombstone (`None`).
    queue: VecDeque<(Rank, Option<NodeId>)>,
    /// Number of tombstones. The first and last entries of the queue are never tombstones.
    tombstones: usize,
    tree: BTreeMap<Rank, NodeId>,
}

impl Siblings {
    pub(super) fn len(&self) -> usize {
        self.queue.len() - self.tombstones + self.tree.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.tree.is_empty()
    }

    /// Returns the node if there is exactly one.
    pub(super) fn only(&self) -> Option<NodeId> {
        match (self.queue.len(), self.tree.len()) {
            (1, 0) => self.queue.front()?.1,
            (0, 1) => self.tree.values().next().copied(),
            _ => None,
        }
    }

    pub(super) fn insert(&mut self, rank: Rank, id: NodeId) {
        if self.queue.back().is_none_or(|(last, _)| *last < rank) {
            self.queue.push_back((rank, Some(id)));
        } else {
            self.tree.insert(rank, id);
        }
    }

    pub(super) fn remove(&mut self, rank: Rank) {
        // Check the front first: the removed node is usually the node that was just served.
        let index = match (self.queue.front(), self.tree.first_key_value()) {
            (Some((first, _)), _) if *first == rank => Ok(0),
            (_, Some((first, _))) if *first == rank => {
                self.tree.pop_first();
                return;
            }
            _ => self.queue.binary_search_by_key(&rank, |(rank, _)| *rank),
        };
        match index {
            Ok(index) if self.queue[index].1.take().is_some() => self.tombstones += 1,
            _ => {
                self.tree.remove(&rank);
                return;
            }
        }

        while let Some((_, None)) = self.queue.front() {
            self.queue.pop_front();
            self.tombstones -= 1;
        }
        while let Some((_, None)) = self.queue.back() {
            self.queue.pop_back();
            self.tombstones -= 1;
        }
        if self.tombstones > self.queue.len() / 2 {
            self.queue.retain(|(_, id)| id.is_some());
            self.tombstones = 0;
        }
    }

    /// Iterates in allocation order.
    pub(super) fn iter(&self) -> Iter<'_> {
        Iter { queue: self.queue.iter().peekable(), tree: self.tree.iter().peekable() }
    }
}

/// Iterator over siblings in allocation order, returned by [`Siblings::iter`].
pub(super) struct Iter<'a> {
    queue: Peekable<vec_deque::Iter<'a, (Rank, Option<NodeId>)>>,
    tree: Peekable<btree_map::Iter<'a, Rank, NodeId>>,
}

impl Iterator for Iter<'_> {
    type Item = NodeId;

    fn next(&mut self) -> Option<NodeId> {
        loop {
            let is_queued = match (self.queue.peek(), self.tree.peek()) {
                (Some((queued, _)), Some((other, _))) => queued < other,
                (queued, _) => queued.is_some(),
            };
            if !is_queued {
                return self.tree.next().map(|(_, id)| *id);
            }
            if let Some((_, Some(id))) = self.queue.next() {
                return Some(*id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn stays_sorted_under_inserts_and_removals(
            steps in proptest::collection::vec((0_u64..24, any::<bool>()), 0..200),
        ) {
            let mut siblings = Siblings::default();
            let mut plain = BTreeMap::new();
            for (index, (turn, inserts)) in steps.into_iter().enumerate() {
                let rank = Rank { priority_and_share: turn.into(), offers_and_name_key: 0 };
                if inserts && !plain.contains_key(&rank) {
                    let id = NodeId(index as u32);
                    siblings.insert(rank, id);
                    plain.insert(rank, id);
                } else {
                    siblings.remove(rank);
                    plain.remove(&rank);
                }

                prop_assert_eq!(
                    Vec::from_iter(siblings.iter()),
                    Vec::from_iter(plain.values().copied())
                );
                prop_assert_eq!(siblings.len(), plain.len());
                prop_assert_eq!(siblings.is_empty(), plain.is_empty());
                let only = if plain.len() == 1 { plain.values().next().copied() } else { None };
                prop_assert_eq!(siblings.only(), only);
            }
        }
    }
}
