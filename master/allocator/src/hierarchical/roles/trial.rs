//! The allocation order after allocations that have not happened.

use std::collections::BTreeMap;

use super::{NodeId, ROOT, RoleTree};
use crate::Sorter;
use crate::hierarchical::amounts::Amounts;
use crate::hierarchical::quotas::{QuotaPriority, Quotas};

pub(in crate::hierarchical) struct TrialOrder<'a> {
    tree: &'a RoleTree,
    /// The allocations of the nodes that differ from the tree.
    held: BTreeMap<NodeId, Amounts>,
}

impl<'a> TrialOrder<'a> {
    pub(in crate::hierarchical) fn new(tree: &'a RoleTree) -> Self {
        Self { tree, held: BTreeMap::new() }
    }

    pub(in crate::hierarchical) fn charge(&mut self, client: NodeId, amounts: &Amounts) {
        self.change(client, |held| held.add(amounts));
    }

    pub(in crate::hierarchical) fn discharge(&mut self, client: NodeId, amounts: &Amounts) {
        self.change(client, |held| held.subtract(amounts));
    }

    fn change(&mut self, client: NodeId, change: impl Fn(&mut Amounts)) {
        for id in self.path(client) {
            change(self.held.entry(id).or_insert_with(|| self.tree.held(id).clone()));
        }
    }

    /// Returns whether `client` would be served no later than `other` if both wanted offers.
    pub(in crate::hierarchical) fn precedes(
        &self,
        client: NodeId,
        other: NodeId,
        quotas: &Quotas,
    ) -> bool {
        let key = |id: NodeId| {
            let node = &self.tree.nodes[id.index()];
            // A random order does not last, so shares decide instead.
            let sorter = match self.tree.sorter(node) {
                Sorter::Random => Sorter::Fair,
                sorter => sorter,
            };
            // A role at its limit sorts last only because it can take no more. It keeps its claim
            // to its offers.
            let priority = quotas.quota_priority(id).min(QuotaPriority::Normal);
            let held = self.held.get(&id).unwrap_or(&node.held);
            self.tree.rank_by(node, held, sorter, priority).priority_and_share
        };

        let siblings = self.path(client).zip(self.path(other)).find(|(left, right)| left != right);
        siblings.is_none_or(|(left, right)| key(left) <= key(right))
    }

    /// Returns the nodes from the root down to `leaf`.
    fn path(&self, leaf: NodeId) -> impl Iterator<Item = NodeId> + use<> {
        let parent = |id: &NodeId| (*id != ROOT).then(|| self.tree.nodes[id.index()].parent);
        Vec::from_iter(std::iter::successors(Some(leaf), parent)).into_iter().rev()
    }
}
