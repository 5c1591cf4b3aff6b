//! The allocation order of siblings, and tree traversal in that order.
//!
//! Quotas, reservations and decline filters apply in every order.

use std::ops::ControlFlow;

use smallvec::SmallVec;

use super::super::amounts::{Amounts, Weight};
use super::super::quotas::QuotaPriority;
use super::{Client, Kind, Node, NodeId, ROOT, RoleTree};
use crate::Sorter;

/// Expected maximum number of levels at which the role tree branches. Tree traversal keeps this
/// many levels in a `SmallVec` without a heap allocation.
const LEVELS: usize = 4;

/// The unique sort key of a role or framework among its siblings in the role tree. The sibling with
/// the smallest rank gets the next offer.
///
/// The key consists of four 64-bit numbers, packed in pairs so that one comparison covers two
/// numbers. That is faster, because every allocation compares about a dozen ranks, and their first
/// numbers are usually equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// The primary sort key.
    ///
    /// The upper 64 bits are the priority. Roles with an unmet quota guarantee come first, and
    /// roles at their quota limit come last. In between, [`Sorter::Priority`] puts higher weights
    /// first.
    ///
    /// The lower 64 bits are the dominant share. [`Sorter::Random`] uses a random number instead
    /// (`Node::turn`), which shuffles the siblings. Either value is stored as the bits of a
    /// non-negative `f64`, which sort like the number.
    pub(super) priority_and_share: u128,
    /// Tie-breakers. The upper 64 bits are the number of allocations to the node so far, so that
    /// nodes with equal shares take turns. The lower 64 bits are the node's position when the
    /// siblings are sorted by name.
    pub(super) offers_and_name_key: u128,
}

fn pack(first: u64, second: u64) -> u128 {
    u128::from(first) << 64 | u128::from(second)
}

impl RoleTree {
    /// Re-sorts all roles and frameworks if the cluster's total resources changed in a way that can
    /// reorder their dominant shares.
    pub(in super::super) fn refresh(&mut self) {
        if self.cluster.rescale() {
            let ids = Vec::from_iter(self.nodes.iter().map(|(index, _)| NodeId(index as u32)));
            for id in ids {
                self.reposition(id);
            }
        }
    }

    /// Visits, in allocation order, the clients (frameworks in roles) in the subtree of `from` that
    /// want offers.
    pub(in super::super) fn visit<'a, B>(
        &'a self,
        from: NodeId,
        mut visitor: impl FnMut(NodeId, &'a Client) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        if !self.is_live(from) {
            return ControlFlow::Continue(());
        }

        let mut levels = SmallVec::<_, LEVELS>::new();
        let mut next = Some(from);
        while let Some(id) = next {
            let id = self.first_branching_node(id);
            let node = &self.nodes[id.index()];
            match &node.kind {
                Kind::Client(client) => visitor(id, client)?,
                Kind::Role { .. } | Kind::Own => levels.push(node.order.iter()),
            }

            next = loop {
                let Some(level) = levels.last_mut() else { break None };
                match level.next() {
                    Some(id) => break Some(id),
                    None => levels.pop(),
                };
            };
        }
        ControlFlow::Continue(())
    }

    /// Descends the role tree from `from` while exactly one child wants offers. Returns the first
    /// node at which several children want offers, or no child does.
    fn first_branching_node(&self, from: NodeId) -> NodeId {
        let mut id = from;
        while let Some(only) = self.nodes[id.index()].order.only() {
            id = only;
        }
        id
    }

    /// Sorts `nodes` into allocation order, the order in which [`Self::visit`] reaches them. Meant
    /// for short lists.
    pub(in super::super) fn sort(&self, nodes: &mut [NodeId]) {
        if nodes.len() > 1 {
            nodes.sort_by_cached_key(|node| {
                let mut ranks = SmallVec::<_, LEVELS>::new();
                let mut index = node.index();
                while let Some(Node { stored_rank: Some(rank), parent, .. }) = self.nodes.get(index)
                {
                    ranks.push(*rank);
                    index = parent.index();
                }
                ranks.reverse();
                ranks
            });
        }
    }

    /// Returns whether any client (a framework in a role) in the node's subtree wants offers.
    pub(in super::super) fn is_live(&self, node: NodeId) -> bool {
        self.nodes.get(node.index()).is_some_and(Node::is_live)
    }

    /// Moves the node to its position in its parent's allocation order. Removes the node from that
    /// order if no framework in its subtree wants offers.
    pub(super) fn reposition(&mut self, id: NodeId) {
        let node = &self.nodes[id.index()];
        if id == ROOT {
            return;
        }
        if !node.is_live() {
            self.remove_from_order(id);
            return;
        }

        let parent = node.parent;
        let stored_rank = node.stored_rank;
        if stored_rank.is_none() {
            self.draw_initial_turn(id);
        }

        let siblings = &self.nodes[parent.index()].order;
        match (stored_rank, siblings.len()) {
            (Some(_), 1) => return,
            (None, 1) => {
                if let Some(only_child) = siblings.only() {
                    self.reinsert(only_child);
                }
            }
            _ => {}
        }
        self.reinsert(id);
    }

    pub(super) fn reinsert(&mut self, id: NodeId) {
        let node = &self.nodes[id.index()];
        let rank = self.rank(node);
        if node.stored_rank != Some(rank) {
            self.remove_from_order(id);
            let node = &mut self.nodes[id.index()];
            node.stored_rank = Some(rank);
            let parent = node.parent;
            self.nodes[parent.index()].order.insert(rank, id);
        }
    }

    pub(super) fn remove_from_order(&mut self, id: NodeId) {
        let node = &mut self.nodes[id.index()];
        if let Some(rank) = node.stored_rank.take() {
            let parent = node.parent;
            self.nodes[parent.index()].order.remove(rank);
        }
    }

    pub(super) fn sorter(&self, node: &Node) -> Sorter {
        match node.kind {
            Kind::Client(_) => self.framework_sorter,
            Kind::Role { .. } | Kind::Own => self.role_sorter,
        }
    }

    pub(super) fn rank(&self, node: &Node) -> Rank {
        self.rank_by(node, &node.held, self.sorter(node), node.quota_priority)
    }

    pub(super) fn rank_by(
        &self,
        node: &Node,
        held: &Amounts,
        sorter: Sorter,
        quota_priority: QuotaPriority,
    ) -> Rank {
        let (priority, share) = match sorter {
            Sorter::Fair => (1, self.cluster.share(held, node.weight)),
            Sorter::Random => (1, node.turn),
            Sorter::Priority => {
                (u64::MAX - node.weight.to_order(), self.cluster.share(held, Weight::ONE))
            }
        };
        let priority = match quota_priority {
            QuotaPriority::GuaranteeUnmet => 0,
            QuotaPriority::Normal => priority,
            QuotaPriority::Full => u64::MAX,
        };
        Rank {
            priority_and_share: pack(priority, share.to_bits()),
            offers_and_name_key: pack(node.offer_count, node.name_key),
        }
    }

    // `Sorter::Random` works like a race on a simulated clock. Each node's sort key, its *turn*, is
    // the simulated time of its next offer, and the sibling with the earliest turn wins. After an
    // offer, the turn advances by an exponentially distributed random delay with mean 1 / weight (a
    // Poisson process). Each sibling therefore gets offers in proportion to its weight,
    // independently of earlier offers.

    /// Implements `Sorter::Random`: after `client` (a framework in a role) got an offer, moves it
    /// back in the allocation order by adding a random amount to its sort key, `turn`. Does the
    /// same for its ancestors in the role tree.
    pub(super) fn advance_turns(&mut self, client: NodeId) {
        let mut id = client;
        while id != ROOT {
            let node = &self.nodes[id.index()];
            let parent = node.parent;
            let turn = node.turn;
            let weight = node.weight;
            let delay = self.random_delay(weight);
            self.nodes[id.index()].turn = turn + delay;
            self.nodes[parent.index()].last_turn = turn;
            id = parent;
        }
    }

    /// Under [`Sorter::Random`], gives a node that starts to want offers a random sort key
    /// (`turn`); the smallest key gets the next offer. The new key is above that of the sibling
    /// that got the latest offer. Otherwise a node that was idle would keep its old, small key and
    /// get many offers in a row.
    fn draw_initial_turn(&mut self, id: NodeId) {
        let node = &self.nodes[id.index()];
        let last_turn = self.nodes[node.parent.index()].last_turn;
        if self.sorter(node) == Sorter::Random && node.turn <= last_turn {
            let delay = self.random_delay(node.weight);
            self.nodes[id.index()].turn = last_turn + delay;
        }
    }

    fn random_delay(&mut self, weight: Weight) -> f64 {
        // A uniform random number in (0, 1], from the top 53 bits. Zero is excluded because its
        // logarithm is infinite.
        let uniform = ((self.random.next_u64() >> 11) + 1) as f64 / (1u64 << 53) as f64;
        -uniform.ln() / weight.to_f64()
    }
}
