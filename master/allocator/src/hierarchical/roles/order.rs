//! The allocation order of siblings, and tree traversal in that order.

use std::ops::ControlFlow;

use smallvec::SmallVec;

use super::super::amounts::Weight;
use super::super::quotas::QuotaPriority;
use super::{Client, Kind, Node, NodeId, ROOT, RoleTree};
use crate::Sorter;

/// Expected maximum number of levels at which the role tree branches. Tree traversal keeps this many levels in a
/// `SmallVec` without a heap allocation.
const LEVELS: usize = 4;

/// The unique sort key of a role or framework among its siblings in the role tree. The sibling with the smallest rank
/// gets the next offer.
///
/// The key consists of four 64-bit numbers, packed in pairs so that one comparison covers two numbers. That is faster,
/// because every allocation compares about a dozen ranks, and their first numbers are usually equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// The primary sort key.
    ///
    /// The upper 64 bits are the priority. Roles with an unmet quota guarantee come first, and roles at their quota
    /// limit come last. In between, [`Sorter::Priority`] puts higher weights first.
    ///
    /// The lower 64 bits are the dominant share. [`Sorter::Random`] uses a random number instead (`Node::turn`), which
    /// shuffles the siblings. Either value is stored as the bits of a non-negative `f64`, which sort like the number.
    pub(super) turn_and_share: u128,
    /// Tie-breakers. The upper 64 bits are the number of allocations to the node so far, so that nodes with equal
    /// shares take turns. The lower 64 bits are the node's position when the siblings are sorted by name.
    pub(super) served_and_place: u128,
}

fn pair(first: u64, second: u64) -> u128 {
    u128::from(first) << 64 | u128::from(second)
}

impl RoleTree {
    /// Re-sorts all roles and frameworks if the cluster's total resources changed in a way that can reorder their
    /// dominant shares.
    pub(in super::super) fn refresh(&mut self) {
        if self.cluster.rescale() {
            let ids = Vec::from_iter(self.nodes.iter().map(|(at, _)| NodeId(at as u32)));
            ids.into_iter().for_each(|id| self.file(id));
        }
    }

    /// Visits, in allocation order, the clients (frameworks in roles) in the subtree of `from` that want offers.
    pub(in super::super) fn visit<'a, B>(
        &'a self,
        from: NodeId,
        mut with: impl FnMut(NodeId, &'a Client) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        if !self.is_live(from) {
            return ControlFlow::Continue(());
        }
        let mut levels = SmallVec::<[_; LEVELS]>::new();
        let mut next = Some(from);
        while let Some(id) = next {
            let id = self.fork(id);
            let node = &self.nodes[id.at()];
            match &node.kind {
                Kind::Client(client) => with(id, client)?,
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

    /// Descends the role tree from `from` while exactly one child wants offers. Returns the first node at which several
    /// children want offers, or no child does.
    fn fork(&self, from: NodeId) -> NodeId {
        let mut id = from;
        while let Some(only) = self.nodes[id.at()].order.only() {
            id = only;
        }
        id
    }

    /// Sorts `nodes` into allocation order, the order in which [`Self::visit`] reaches them. Meant for short lists.
    pub(in super::super) fn sort(&self, nodes: &mut [NodeId]) {
        if nodes.len() > 1 {
            nodes.sort_by_cached_key(|node| {
                let mut ranks = SmallVec::<[_; LEVELS]>::new();
                let mut at = node.at();
                while let Some(Node { filed: Some(rank), parent, .. }) = self.nodes.get(at) {
                    ranks.push(*rank);
                    at = parent.at();
                }
                ranks.reverse();
                ranks
            });
        }
    }

    /// Returns whether any client (a framework in a role) in the node's subtree wants offers.
    pub(in super::super) fn is_live(&self, node: NodeId) -> bool {
        self.nodes.get(node.at()).is_some_and(Node::is_live)
    }

    /// Moves the node to its position in its parent's allocation order. Removes the node from that order if no
    /// framework in its subtree wants offers.
    pub(super) fn file(&mut self, id: NodeId) {
        let node = &self.nodes[id.at()];
        if id == ROOT {
            return;
        }
        if !node.is_live() {
            return self.unfile(id);
        }
        let parent = node.parent;
        let filed = node.filed;
        if filed.is_none() {
            self.join(id);
        }
        let siblings = &self.nodes[parent.at()].order;
        match (filed, siblings.len()) {
            (Some(_), 1) => return,
            (None, 1) => {
                let alone = siblings.only();
                alone.into_iter().for_each(|alone| self.refile(alone));
            }
            _ => {}
        }
        self.refile(id);
    }

    pub(super) fn refile(&mut self, id: NodeId) {
        let node = &self.nodes[id.at()];
        let rank = self.rank(node);
        if node.filed != Some(rank) {
            self.unfile(id);
            let node = &mut self.nodes[id.at()];
            node.filed = Some(rank);
            let parent = node.parent;
            self.nodes[parent.at()].order.insert(rank, id);
        }
    }

    pub(super) fn unfile(&mut self, id: NodeId) {
        let node = &mut self.nodes[id.at()];
        if let Some(rank) = node.filed.take() {
            let parent = node.parent;
            self.nodes[parent.at()].order.remove(rank);
        }
    }

    fn sorter(&self, node: &Node) -> Sorter {
        match node.kind {
            Kind::Client(_) => self.frameworks,
            Kind::Role { .. } | Kind::Own => self.roles,
        }
    }

    pub(super) fn rank(&self, node: &Node) -> Rank {
        let (turn, share) = match self.sorter(node) {
            Sorter::Fair => (1, self.cluster.share(&node.held, node.weight)),
            Sorter::Random => (1, node.turn),
            Sorter::Priority => {
                (u64::MAX - node.weight.to_order(), self.cluster.share(&node.held, Weight::ONE))
            }
        };
        let turn = match node.quota_priority {
            QuotaPriority::Owed => 0,
            QuotaPriority::Usual => turn,
            QuotaPriority::Full => u64::MAX,
        };
        Rank {
            turn_and_share: pair(turn, share.to_bits()),
            served_and_place: pair(node.served, node.place),
        }
    }

    // `Sorter::Random` works like a race on a simulated clock. Each node's sort key, its *turn*, is the simulated time
    // of its next offer, and the sibling with the earliest turn wins. After an offer, the turn advances by an
    // exponentially distributed random delay with mean 1 / weight (a Poisson process). Each sibling therefore gets
    // offers in proportion to its weight, independently of earlier offers.

    /// Implements `Sorter::Random`: after `client` (a framework in a role) got an offer, moves it back in the
    /// allocation order by adding a random amount to its sort key, `turn`. Does the same for its ancestors in the role
    /// tree.
    pub(super) fn take_turns(&mut self, client: NodeId) {
        let mut id = client;
        while id != ROOT {
            let node = &self.nodes[id.at()];
            let (parent, turn, weight) = (node.parent, node.turn, node.weight);
            let wait = self.wait(weight);
            self.nodes[id.at()].turn = turn + wait;
            self.nodes[parent.at()].time = turn;
            id = parent;
        }
    }

    /// Under [`Sorter::Random`], gives a node that starts to want offers a random sort key (`turn`); the smallest key
    /// gets the next offer. The new key is above that of the sibling that got the latest offer. Otherwise a node that
    /// was idle would keep its old, small key and get many offers in a row.
    fn join(&mut self, id: NodeId) {
        let node = &self.nodes[id.at()];
        let time = self.nodes[node.parent.at()].time;
        if self.sorter(node) == Sorter::Random && node.turn <= time {
            let wait = self.wait(node.weight);
            self.nodes[id.at()].turn = time + wait;
        }
    }

    fn wait(&mut self, weight: Weight) -> f64 {
        // A uniform random number in (0, 1], from the top 53 bits. Zero is excluded because its logarithm is infinite.
        let chance = ((self.random.next_u64() >> 11) + 1) as f64 / (1u64 << 53) as f64;
        -chance.ln() / weight.to_f64()
    }
}
