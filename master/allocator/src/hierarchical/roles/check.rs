//! Invariant checks of the role tree.

use std::collections::BTreeMap;

use super::super::amounts::Amounts;
use super::super::check::require;
use super::{Kind, NodeId, ROOT, RoleTree};
use crate::Violation;

impl RoleTree {
    /// Checks that every node holds the sum of its children and is sorted correctly.
    pub(in super::super) fn check(&self) -> Result<(), Violation> {
        for (index, node) in &self.nodes {
            let id = NodeId(index as u32);
            let mut held = Amounts::default();
            let mut order = BTreeMap::new();
            let mut keys = Vec::new();
            for child_id in node.children.values() {
                let child = &self.nodes[child_id.index()];
                held.add(&child.held);
                order.extend(child.stored_rank.map(|rank| (rank, *child_id)));
                keys.push(child.name_key);
            }

            let name = &node.name;
            require(
                keys.is_sorted_by(|previous, next| previous < next),
                "places-follow-names",
                || {
                    format!(
                        "the children of role tree node `{name}` have sort keys that do not ascend \
                     with their names: {keys:?}"
                    )
                },
            )?;

            let listed = Vec::from_iter(node.order.iter());
            let is_consistent =
                listed.len() == node.order.len() && listed.iter().eq(order.values());
            require(is_consistent, "live-children-are-filed", || {
                format!(
                    "role tree node `{name}` should have its children in the allocation order \
                     {order:?}, but has {listed:?}"
                )
            })?;

            let is_client = matches!(node.kind, Kind::Client(_));
            require(is_client || node.held == held, "held-adds-up", || {
                format!(
                    "the children of role tree node `{name}` hold {held:?} together, but the node \
                     records {:?}",
                    node.held
                )
            })?;

            if id == ROOT {
                continue;
            }
            require(node.is_live() == node.stored_rank.is_some(), "the-live-are-filed", || {
                format!(
                    "role tree node `{name}` has the rank {:?}: a node must have a rank if and \
                     only if a framework in its subtree wants offers",
                    node.stored_rank
                )
            })?;

            let is_only_child = self.nodes[node.parent.index()].order.len() == 1;
            let rank = node.is_live().then(|| self.rank(node));
            require(is_only_child || rank == node.stored_rank, "filed-by-rank", || {
                format!(
                    "role tree node `{name}` should have the rank {rank:?} in the allocation \
                     order, but has {:?}",
                    node.stored_rank
                )
            })?;
        }
        Ok(())
    }
}
