//! The tree of roles, with the frameworks as its leaves.
//!
//! ```text
//! root ─┬─ role `eng` ─┬─ role `eng/web` ── own ─┬─ framework A in `eng/web`
//!       │              │                         └─ framework B in `eng/web`
//!       │              └─ own ── framework C in `eng`
//!       └─ role `ops` ── own ── framework A in `ops`
//! ```
//!
//! The frameworks of a role are children of its `own_node`, which competes with the child roles at
//! weight 1. Every node tracks the allocations of its subtree. A node is *live* if a framework in
//! its subtree wants offers, and each node keeps its live children in allocation order, see
//! [`Rank`]. An allocation re-sorts one node per level. All nodes are re-sorted only if the
//! proportions of the cluster's resources change, and then once, before the next pass.

mod check;
mod order;
mod siblings;
mod trial;
mod weights;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use mezzo_types::{FrameworkId, IdMap, IdSource, top_level_role};
use slab::Slab;

use self::order::Rank;
use self::siblings::Siblings;
pub(super) use self::trial::TrialOrder;
use super::amounts::{Amounts, Cluster, Weight};
use super::preferences::Preferences;
use super::quotas::QuotaPriority;
use crate::{Policy, Sorter};

/// Index of a tree node. Indexes are reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct NodeId(u32);

impl NodeId {
    fn index(self) -> usize {
        self.0 as usize
    }
}

#[cfg(test)]
impl From<u32> for NodeId {
    fn from(number: u32) -> Self {
        NodeId(number)
    }
}

pub(super) const ROOT: NodeId = NodeId(0);
/// Name of the `own_node`, which groups the frameworks of a role. It is not a valid role name, so
/// it cannot collide with a subrole.
const OWN: &str = ".";
/// Spacing of `name_key`, the integer that sorts sibling nodes by name. A new node whose name sorts
/// first or last is put at most this far from its neighbour, which leaves room for later nodes in
/// between.
const STEP: u64 = 1 << 32;
/// Minimum spacing of the integers that sort sibling nodes by name (`Node::name_key`). If
/// `make_room` renumbers n siblings, it leaves a gap of at least n * `GAP` between each two of
/// them.
const GAP: u64 = 1 << 8;

/// A leaf of the tree: one framework in one role.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Client {
    pub(super) framework: FrameworkId,
    pub(super) role: Arc<str>,
    /// The node of the top-level role, such as `eng` if `role` is `eng/web`.
    pub(super) top: NodeId,
    /// The role that allocations are charged to, see [`RoleTree::quota_role`].
    pub(super) quota_role: NodeId,
    /// Offer preferences; `None` while the client (a framework in a role) wants no offers.
    pub(super) preferences: Option<Preferences>,
    /// Number of agents on which the client (a framework in a role) holds resources.
    pub(super) agent_count: u32,
}

enum Kind {
    /// A role with its full name, such as `eng/web`. The root of the tree is a `Role` with an empty
    /// `path`.
    Role {
        path: Arc<str>,
    },
    Own,
    Client(Client),
}

struct Node {
    kind: Kind,
    parent: NodeId,
    /// The node's name, which is unique among the children of its parent.
    name: Arc<str>,
    /// Sort key that orders siblings in the same way as their names, but is faster to compare.
    name_key: u64,
    weight: Weight,
    /// Resources allocated to the subtree.
    held: Amounts,
    /// Number of allocations that `allocate` made to the subtree.
    offer_count: u64,
    /// Virtual time of this node's next offer under [`Sorter::Random`]. The sibling with the
    /// smallest `turn` gets the offer, and its `turn` then grows by a random amount.
    turn: f64,
    /// Virtual time of the latest offer to a child of this node. When an idle child wants offers
    /// again, its `turn` is moved past this time.
    last_turn: f64,
    /// The quota's effect on the allocation order.
    quota_priority: QuotaPriority,
    /// True if the node must stay in the tree even when it has no children. Set for roles with
    /// quotas and their ancestors.
    is_pinned: bool,
    /// All children by name, including those that want no offers.
    children: BTreeMap<Arc<str>, NodeId>,
    /// Children whose subtrees have a framework that wants offers, in allocation order.
    order: Siblings,
    /// The rank under which this node is stored in its parent's `order`, the sorted list of
    /// children that want offers. `None` if no framework in the node's subtree wants offers. The
    /// rank is not updated while the node is the only entry of that list, which saves most of the
    /// work in trees with few branches.
    stored_rank: Option<Rank>,
}

impl Node {
    fn is_live(&self) -> bool {
        matches!(&self.kind, Kind::Client(Client { preferences: Some(_), .. }))
            || !self.order.is_empty()
    }

    fn is_needed(&self) -> bool {
        let holds_resources = matches!(&self.kind, Kind::Client(client) if client.agent_count > 0);
        self.is_live() || self.is_pinned || holds_resources || !self.children.is_empty()
    }
}

/// The tree of roles and frameworks.
pub(super) struct RoleTree {
    nodes: Slab<Node>,
    /// The leaf nodes of each framework: one leaf for each of its roles, keyed by role name.
    clients: IdMap<FrameworkId, BTreeMap<Arc<str>, NodeId>>,
    /// The operator's weights.
    weights: BTreeMap<String, Weight>,
    pub(super) policy: Arc<Policy>,
    pub(super) cluster: Cluster,
    role_sorter: Sorter,
    framework_sorter: Sorter,
    random: IdSource,
    /// Number of nodes whose sort key was reassigned to make room for a new sibling.
    #[cfg(test)]
    moved: usize,
}

impl RoleTree {
    pub(super) fn new(
        excluded: BTreeSet<String>,
        role_sorter: Sorter,
        framework_sorter: Sorter,
    ) -> Self {
        let mut tree = RoleTree {
            nodes: Slab::new(),
            clients: IdMap::default(),
            weights: BTreeMap::new(),
            policy: Arc::default(),
            cluster: Cluster::new(excluded),
            role_sorter,
            framework_sorter,
            random: IdSource::new([0, 0]),
            #[cfg(test)]
            moved: 0,
        };
        tree.insert(Kind::Role { path: "".into() }, None, "".into(), Weight::ONE);
        tree
    }

    /// Returns the client's node, creating it if necessary. A client is a framework in a role.
    pub(super) fn get_or_insert_client(&mut self, framework: &FrameworkId, role: &str) -> NodeId {
        if let Some(existing) = self.find(framework, role) {
            return existing;
        }

        let role_node = self.get_or_insert_role(role);
        let own_node = self
            .child(role_node, OWN)
            .unwrap_or_else(|| self.insert(Kind::Own, Some(role_node), OWN.into(), Weight::ONE));
        let Kind::Role { path } = &self.nodes[role_node.index()].kind else { return role_node };

        let role_path = path.clone();
        let client = Client {
            framework: framework.clone(),
            role: role_path.clone(),
            top: self.child(ROOT, top_level_role(role)).unwrap_or(role_node),
            quota_role: self.quota_role(role),
            preferences: None,
            agent_count: 0,
        };
        let name = framework.as_str().into();
        let node = self.insert(
            Kind::Client(client),
            Some(own_node),
            name,
            self.framework_weight(framework),
        );
        self.clients.entry(framework.clone()).or_default().insert(role_path, node);
        node
    }

    pub(super) fn find(&self, framework: &FrameworkId, role: &str) -> Option<NodeId> {
        self.clients.get(framework)?.get(role).copied()
    }

    /// Returns the nearest pinned role at or above `role`, where the quota accounting for `role`
    /// starts. Returns the root if there is no such role.
    pub(super) fn quota_role(&self, role: &str) -> NodeId {
        let nodes = role.split('/').scan(ROOT, |node, name| {
            *node = self.child(*node, name)?;
            Some(*node)
        });
        nodes.filter(|node| self.nodes[node.index()].is_pinned).last().unwrap_or(ROOT)
    }

    /// Returns the node of a role, and keeps the node in the tree, even if it is empty, until
    /// `unpin` is called.
    pub(super) fn pin(&mut self, role: &str) -> NodeId {
        let node = self.get_or_insert_role(role);
        if !std::mem::replace(&mut self.nodes[node.index()].is_pinned, true) {
            self.update_quota_roles(node);
        }
        node
    }

    pub(super) fn unpin(&mut self, role: NodeId) {
        self.nodes[role.index()].is_pinned = false;
        self.update_quota_roles(role);
        self.prune(role);
    }

    /// Updates the clients below a role that was pinned or unpinned.
    fn update_quota_roles(&mut self, role: NodeId) {
        let quota_role = self.quota_role(self.path(role));
        let mut pending = Vec::from_iter(self.nodes[role.index()].children.values().copied());
        while let Some(id) = pending.pop() {
            let node = &mut self.nodes[id.index()];
            match &mut node.kind {
                Kind::Client(client) => client.quota_role = quota_role,
                _ if node.is_pinned => {}
                _ => pending.extend(node.children.values()),
            }
        }
    }

    /// Returns the client (a framework in a role) of a leaf node.
    pub(super) fn client_of(&self, node: NodeId) -> Option<&Client> {
        match &self.nodes.get(node.index())?.kind {
            Kind::Client(client) => Some(client),
            Kind::Role { .. } | Kind::Own => None,
        }
    }

    /// Returns the full name of a role's node, or an empty string for any other node.
    pub(super) fn path(&self, node: NodeId) -> &str {
        match self.nodes.get(node.index()).map(|node| &node.kind) {
            Some(Kind::Role { path }) => path,
            _ => "",
        }
    }

    pub(super) fn clients(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.clients.values().flat_map(BTreeMap::values).copied()
    }

    pub(super) fn clients_of(&self, framework: &FrameworkId) -> Vec<NodeId> {
        self.clients.get(framework).into_iter().flat_map(BTreeMap::values).copied().collect()
    }

    /// Returns the frameworks in `role` itself, without those in its subroles.
    pub(super) fn clients_in(&self, role: &str) -> Vec<NodeId> {
        let own = self.find_role(role).and_then(|role| self.child(role, OWN));
        own.iter().flat_map(|own| self.nodes[own.index()].children.values()).copied().collect()
    }

    /// Removes a node that wants no offers and holds no resources, and any ancestors that become
    /// empty.
    pub(super) fn prune(&mut self, node: NodeId) {
        let mut id = node;
        while id != ROOT && self.nodes.get(id.index()).is_some_and(|node| !node.is_needed()) {
            self.remove_from_order(id);
            let removed = self.nodes.remove(id.index());
            self.nodes[removed.parent.index()].children.remove(&removed.name);
            if let Kind::Client(Client { framework, role, .. }) = &removed.kind
                && let Some(by_role) = self.clients.get_mut(framework)
            {
                by_role.remove(role);
                if by_role.is_empty() {
                    self.clients.swap_remove(framework);
                }
            }
            id = removed.parent;
        }
    }

    /// Sets the client's offer preferences. `None` excludes the client (a framework in a role) from
    /// allocation.
    pub(super) fn set_preferences(&mut self, client: NodeId, preferences: Option<Preferences>) {
        if let Kind::Client(client) = &mut self.nodes[client.index()].kind {
            client.preferences = preferences;
        }
        self.walk_up(client, |_| {});
    }

    pub(super) fn set_quota_priority(&mut self, role: NodeId, quota_priority: QuotaPriority) {
        if let Some(node) = self.nodes.get_mut(role.index()) {
            node.quota_priority = quota_priority;
            self.reposition(role);
        }
    }

    /// Adds `held` to the resources allocated to `client` (a framework in a role) and to its
    /// ancestors. `is_first` is true if the client held nothing before on the agent that these
    /// resources belong to.
    pub(super) fn charge(&mut self, client: NodeId, held: &Amounts, is_first: bool) {
        self.change_agent_count(client, |count| count + u32::from(is_first));
        self.walk_up(client, |node| node.held.add(held));
    }

    /// Like `charge`, but also counts an offer to the client (a framework in a role). The count
    /// breaks ties between equal shares. Under [`Sorter::Random`], also draws the client's next
    /// position in the allocation order. Used for the allocations that `allocate` makes.
    pub(super) fn charge_offer(&mut self, client: NodeId, held: &Amounts, is_first: bool) {
        self.change_agent_count(client, |count| count + u32::from(is_first));
        if self.role_sorter == Sorter::Random || self.framework_sorter == Sorter::Random {
            self.advance_turns(client);
        }
        self.walk_up(client, |node| {
            node.held.add(held);
            node.offer_count += 1;
        });
    }

    /// Subtracts `held` from the resources allocated to `client` (a framework in a role) and its
    /// ancestors. `is_last` is true if the client now holds nothing on the agent that these
    /// resources belong to.
    pub(super) fn discharge(&mut self, client: NodeId, held: &Amounts, is_last: bool) {
        self.change_agent_count(client, |count| count - u32::from(is_last));
        self.walk_up(client, |node| node.held.subtract(held));
    }

    pub(super) fn held(&self, node: NodeId) -> &Amounts {
        &self.nodes[node.index()].held
    }

    fn child(&self, parent: NodeId, name: &str) -> Option<NodeId> {
        self.nodes[parent.index()].children.get(name).copied()
    }

    pub(super) fn find_role(&self, path: &str) -> Option<NodeId> {
        path.split('/').try_fold(ROOT, |parent, name| self.child(parent, name))
    }

    /// Returns the node of a role, creating it and its ancestors if necessary.
    fn get_or_insert_role(&mut self, path: &str) -> NodeId {
        let mut node = ROOT;
        let mut end = 0;
        for name in path.split('/') {
            end += name.len();
            node = self.child(node, name).unwrap_or_else(|| {
                let kind = Kind::Role { path: path[..end].into() };
                let weight = self.effective_weight(&path[..end]);
                self.insert(kind, Some(node), name.into(), weight)
            });
            end += 1;
        }
        node
    }

    fn insert(
        &mut self,
        kind: Kind,
        parent: Option<NodeId>,
        name: Arc<str>,
        weight: Weight,
    ) -> NodeId {
        let name_key = parent.map_or(0, |parent| self.allocate_name_key(parent, &name));
        let id = NodeId(self.nodes.vacant_key() as u32);
        self.nodes.insert(Node {
            kind,
            parent: parent.unwrap_or(ROOT),
            name: name.clone(),
            name_key,
            weight,
            held: Amounts::default(),
            offer_count: 0,
            turn: 0.0,
            last_turn: 0.0,
            quota_priority: QuotaPriority::Normal,
            is_pinned: false,
            children: BTreeMap::new(),
            order: Siblings::default(),
            stored_rank: None,
        });

        if let Some(parent) = parent {
            self.nodes[parent.index()].children.insert(name, id);
        }
        id
    }

    /// Returns an integer sort key (`Node::name_key`) for a new child `name` of `parent`, such that
    /// the children's keys are in the same order as their names. Renumbers other children if
    /// necessary.
    fn allocate_name_key(&mut self, parent: NodeId, name: &str) -> u64 {
        if let Some(key) = self.unused_name_key(parent, name) {
            return key;
        }
        self.make_room(parent, name);
        self.unused_name_key(parent, name)
            .expect("`make_room` should leave a gap of at least `GAP`")
    }

    /// Returns an integer sort key (`Node::name_key`) for a new child `name` of `parent`, between
    /// the keys of its alphabetical neighbours. Returns `None` if no integer is free between them.
    fn unused_name_key(&self, parent: NodeId, name: &str) -> Option<u64> {
        let children = &self.nodes[parent.index()].children;
        let key_of =
            |child: Option<(&Arc<str>, &NodeId)>| Some(self.nodes[child?.1.index()].name_key);
        let before =
            key_of(children.range::<str, _>((Bound::Unbounded, Bound::Excluded(name))).next_back());
        let after =
            key_of(children.range::<str, _>((Bound::Excluded(name), Bound::Unbounded)).next());

        let low = before.unwrap_or(0);
        let high = after.unwrap_or(u64::MAX);
        let half = (high - low) / 2;
        if half == 0 {
            return None;
        }
        Some(match (before, after) {
            (Some(_), None) => low + half.min(STEP),
            (None, Some(_)) => high - half.min(STEP),
            _ => low + half,
        })
    }

    /// Frees an integer sort key (`Node::name_key`) for a new child `name`, by renumbering as few
    /// of its alphabetical neighbours as necessary. Renumbering all children would make each
    /// insertion linear in the number of roles.
    fn make_room(&mut self, parent: NodeId, name: &str) {
        let mut reach = 4;
        loop {
            let children = &self.nodes[parent.index()].children;
            let mut before =
                children.range::<str, _>((Bound::Unbounded, Bound::Excluded(name))).rev();
            let mut after = children.range::<str, _>((Bound::Excluded(name), Bound::Unbounded));
            let mut neighbours = Vec::from_iter(before.by_ref().take(reach).map(|(_, id)| *id));
            neighbours.reverse();
            neighbours.extend(after.by_ref().take(reach).map(|(_, id)| *id));

            let first = before.next().map_or(0, |(_, id)| self.nodes[id.index()].name_key);
            let last = after.next().map_or(u64::MAX, |(_, id)| self.nodes[id.index()].name_key);
            let count = neighbours.len() as u64;
            let gap = (last - first) / (count + 1);
            // The required gap between sort keys grows with the number of renumbered siblings. A
            // large, expensive renumbering then leaves room for many insertions before it is needed
            // again.
            if gap >= count * GAP {
                self.spread_name_keys(&neighbours, first, gap);
                return;
            }
            reach *= 2;
        }
    }

    fn spread_name_keys(&mut self, children: &[NodeId], first: u64, gap: u64) {
        let live = children
            .iter()
            .filter(|child| self.nodes[child.index()].stored_rank.is_some())
            .copied();
        let live = Vec::from_iter(live);

        // Take all these nodes out of the parent's sorted list before putting any back. Sort keys
        // must be unique, and a node's new key may equal another node's old key.
        for child in &live {
            self.remove_from_order(*child);
        }

        let mut key = first;
        for child in children {
            key += gap;
            self.nodes[child.index()].name_key = key;
        }

        for child in live {
            self.reinsert(child);
        }
        #[cfg(test)]
        (self.moved += children.len());
    }

    fn change_agent_count(&mut self, client: NodeId, change: impl Fn(u32) -> u32) {
        if let Kind::Client(client) = &mut self.nodes[client.index()].kind {
            client.agent_count = change(client.agent_count);
        }
    }

    fn walk_up(&mut self, from: NodeId, change: impl Fn(&mut Node)) {
        let mut id = from;
        loop {
            let node = &mut self.nodes[id.index()];
            change(node);
            if id == ROOT {
                return;
            }
            let parent = node.parent;
            self.reposition(id);
            id = parent;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: inserting sorted names between existing roles took linear time per role. A
    /// few hundred frameworks with a thousand roles each stalled the master.
    #[test]
    fn new_roles_cost_the_same_however_many_there_are() {
        const ROLES: usize = 20_000;
        for names in [Vec::from_iter(0..ROLES), Vec::from_iter((0..ROLES).rev())] {
            let mut tree = RoleTree::new(BTreeSet::new(), Sorter::Fair, Sorter::Fair);
            tree.get_or_insert_role("a");
            tree.get_or_insert_role("z");
            for number in names {
                tree.get_or_insert_role(&format!("m{number:06}"));
            }

            let keys =
                tree.nodes[0].children.values().map(|child| tree.nodes[child.index()].name_key);
            assert!(keys.is_sorted_by(|previous, next| previous < next));
            assert!(tree.moved < 20 * ROLES, "{} moves", tree.moved);
        }
    }

    /// Regression test. Sibling roles have `u64` sort keys in the order of their names. Renumbering
    /// can leave less than `STEP` between the first key and 0, or between the last key and
    /// `u64::MAX`. Adding a role before the first or after the last then found no free key, and the
    /// master crashed with a stack overflow.
    #[test]
    fn first_and_last_roles_find_a_sort_key_after_renumbering() {
        const ROLES: usize = 2_000;
        for names in [Vec::from_iter(0..ROLES), Vec::from_iter((0..ROLES).rev())] {
            let mut tree = RoleTree::new(BTreeSet::new(), Sorter::Fair, Sorter::Fair);
            tree.get_or_insert_role("b");
            tree.get_or_insert_role("y");
            for number in names {
                tree.get_or_insert_role(&format!("m{number:06}"));
                let outermost = [tree.get_or_insert_role("a"), tree.get_or_insert_role("z")];
                let children = tree.nodes[0].children.values();
                let keys = children.map(|child| tree.nodes[child.index()].name_key);
                assert!(keys.is_sorted_by(|previous, next| previous < next));
                for role in outermost {
                    tree.prune(role);
                }
            }
        }
    }
}
