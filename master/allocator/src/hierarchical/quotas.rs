//! Quota limits and guarantees of roles.
//!
//! A role consumes the reservations of its subtree, used or not, plus the unreserved resources
//! allocated to the subtree. Revocable resources do not count (Mesos: `consumedQuota`). Two rules
//! restrict the *open* (neither reserved nor revocable) resources in an offer:
//!
//! - **Limit**: the offer must fit into the remainder of the limit of the role and of each
//!   ancestor, and leave room there for the unmet guarantees of other sub-roles.
//! - **Headroom**: the free resources of all active agents must still cover every unmet guarantee.
//!   A role may always receive the unmet part of its own guarantee.
//!
//! A role's unmet guarantee is its own shortfall, or the sum of its sub-roles' unmet guarantees if
//! that is larger.
//!
//! When a role's consumption drops below its limit again, all free resources are considered for the
//! role. The allocator also remembers the agents whose resources it withheld for guarantees. When
//! more resources become free, it tries to offer these agents again, a few at a time.

mod rivals;
mod role;
mod withheld;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_types::{
    AgentId, DiskKind, IdMap, Resource, ResourceName, Resources, Scalar, Value, is_same_or_subrole,
};

pub(super) use self::rivals::Guarantee;
use self::role::RoleQuota;
use self::withheld::WithheldAgents;
use super::agents::{AgentIndex, is_open};
use super::amounts::Amounts;
use super::check::require;
use super::roles::{NodeId, RoleTree};
use crate::{Quota, Violation};

/// Maximum number of agents with withheld resources that one allocation pass checks again. The
/// allocator withholds free resources to cover quota guarantees. The limit keeps passes short, and
/// there is rarely enough to spare for offers on more agents.
const RECHECKS_PER_PASS: usize = 64;

/// The quota consumption of all roles, and the free resources that must cover their guarantees.
#[derive(Default)]
pub(super) struct Quotas {
    /// The roles with quotas and their ancestors, keyed by tree node. Exactly these nodes are
    /// pinned in the role tree.
    by_role: IdMap<NodeId, RoleQuota>,
    awaited: BTreeMap<AgentId, AwaitedAgent>,
    /// Sum of the free unreserved, non-revocable resources on all active agents.
    free: Amounts,
    /// Sum of the unmet guarantees of the top-level roles.
    unmet: Amounts,
    /// Minimum offer size. A role has the priority `QuotaPriority::Full` if less than this is left
    /// of its quota limit.
    minimum: Arc<[Amounts]>,
    withheld: WithheldAgents,
    /// Roles whose [`QuotaPriority`] changed, and which must therefore be moved in the allocation
    /// order.
    priority_changes: Vec<NodeId>,
    /// Roles whose offers were cut by their quota limit and whose consumption has decreased since.
    /// They may get offers again.
    relieved: BTreeSet<NodeId>,
}

/// The effect of a role's quota on its position in the allocation order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum QuotaPriority {
    /// The guarantee is unmet, so the role is served first.
    GuaranteeUnmet,
    #[default]
    Normal,
    /// Too little of the role's limit is left for an offer. The role is served last, and can still
    /// get its reserved resources.
    Full,
}

/// An agent that is known from before a failover and has not reregistered yet.
struct AwaitedAgent {
    total: Resources,
    used: BTreeMap<String, Resources>,
}

/// The part of an agent's free resources that quotas allow to be offered to a role. The flags tell
/// whether the role's own limit (`by_limit`) or the guarantees of other roles (`by_headroom`) made
/// it smaller.
#[derive(Clone, Debug, Default)]
pub(super) struct QuotaAllowance {
    pub(super) resources: Resources,
    pub(super) by_limit: bool,
    pub(super) by_headroom: bool,
}

/// The effect of the quotas of a role and its ancestors on one resource, in thousandths.
#[derive(Default)]
struct Room {
    /// Amount that the role may still consume; `None` if there is no limit.
    below_limits: Option<i64>,
    /// Amount that would count towards unmet guarantees.
    owed: i64,
}

impl Quotas {
    pub(super) fn new(minimum: Arc<[Amounts]>) -> Self {
        Quotas { minimum, ..Quotas::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_role.is_empty()
    }

    /// Returns whether a quota limit or an unmet guarantee could reduce an offer in the role.
    pub(super) fn may_restrict(&self, role: NodeId) -> bool {
        !self.unmet.is_zero() || self.by_role.contains_key(&role)
    }

    pub(super) fn quota_priority(&self, role: NodeId) -> QuotaPriority {
        self.by_role.get(&role).map(|role_quota| role_quota.quota_priority).unwrap_or_default()
    }

    pub(super) fn get(&self, role: NodeId) -> Option<&Quota> {
        self.by_role.get(&role)?.quota.as_ref()
    }

    pub(super) fn consumed(&self, role: NodeId) -> Option<&Amounts> {
        self.by_role.get(&role).map(|role_quota| &role_quota.consumed)
    }

    pub(super) fn free(&self) -> &Amounts {
        &self.free
    }

    /// Iterates over the quotas that apply to the role, nearest first, each with its role and its
    /// consumption.
    pub(super) fn applying_to(
        &self,
        role: NodeId,
    ) -> impl Iterator<Item = (NodeId, &Quota, &Amounts)> {
        self.chain(role)
            .filter_map(|(role, entry)| Some((role, entry.quota.as_ref()?, &entry.consumed)))
    }

    /// Iterates over the entries of the role and its ancestors, nearest first.
    fn chain(&self, role: NodeId) -> impl Iterator<Item = (NodeId, &RoleQuota)> {
        let entry = |role| Some((role, self.by_role.get(&role)?));
        std::iter::successors(entry(role), move |(_, role_quota)| entry(role_quota.parent?))
    }

    /// Returns a copy of the accounting for `roles`, on which allocations in these roles can be
    /// tried out.
    pub(super) fn excerpt(&self, roles: impl IntoIterator<Item = NodeId>) -> Quotas {
        let mut by_role = IdMap::default();
        for (role, role_quota) in roles.into_iter().flat_map(|role| self.chain(role)) {
            by_role.entry(role).or_insert_with(|| role_quota.clone());
        }
        Quotas { by_role, free: self.free.clone(), unmet: self.unmet.clone(), ..Quotas::default() }
    }

    /// Sets or replaces the quota of a role. `consumed` is the role's current consumption.
    pub(super) fn set(&mut self, role: &str, quota: Quota, consumed: Amounts, tree: &mut RoleTree) {
        let node = self.track(role, tree);
        self.replace(node, Some(quota), consumed);
    }

    /// Adds entries for the role and its ancestors, unless they exist.
    fn track(&mut self, role: &str, tree: &mut RoleTree) -> NodeId {
        let node = tree.pin(role);
        if !self.by_role.contains_key(&node) {
            let parent = role.rsplit_once('/').map(|(parent, _)| self.track(parent, tree));
            if let Some(parent) = parent.and_then(|parent| self.by_role.get_mut(&parent)) {
                parent.children += 1;
            }
            self.by_role.insert(node, RoleQuota { parent, ..RoleQuota::default() });
        }
        node
    }

    /// Removes the role's quota. Returns the roles that the caller must unpin, sub-roles first.
    pub(super) fn remove(&mut self, role: NodeId) -> Vec<NodeId> {
        self.replace(role, None, Amounts::default());
        self.withheld.mark_all_for_recheck();

        let mut unused = Vec::new();
        let mut next = Some(role);
        while let Some(role) = next
            && let Some(RoleQuota { quota: None, children: 0, parent, .. }) =
                self.by_role.get(&role)
        {
            next = *parent;
            self.by_role.swap_remove(&role);
            unused.push(role);
            if let Some(parent) = next.and_then(|parent| self.by_role.get_mut(&parent)) {
                parent.children -= 1;
            }
        }
        unused
    }

    fn replace(&mut self, role: NodeId, quota: Option<Quota>, consumed: Amounts) {
        let Some(role_quota) = self.by_role.get_mut(&role) else { return };
        role_quota.guarantees =
            quota.as_ref().map(|quota| Amounts::from(&quota.guarantees)).unwrap_or_default();
        role_quota.quota = quota;
        role_quota.consumed = consumed;
        self.change(role, |_| {});
    }

    /// Updates the consumption of a role and its ancestors. Roles without a quota are not tracked.
    fn change(&mut self, role: NodeId, change: impl Fn(&mut Amounts)) {
        if self.by_role.is_empty() {
            return;
        }

        // The amount by which the unmet guarantee of the previous level grew; may be negative.
        let mut growth = Amounts::default();
        let mut next = Some(role);
        while let Some(role) = next
            && let Some(role_quota) = self.by_role.get_mut(&role)
        {
            if role_quota.quota.is_some() {
                change(&mut role_quota.consumed);
            }
            role_quota.unmet_below.add(&growth);

            let unmet = std::mem::take(&mut role_quota.unmet);
            let quota_priority = role_quota.quota_priority;
            role_quota.recount(&self.minimum);
            self.withheld.unmet_grew |= !unmet.covers(&role_quota.unmet);
            if quota_priority != role_quota.quota_priority {
                self.priority_changes.push(role);
            }

            growth.clone_from(&role_quota.unmet);
            growth.subtract(&unmet);
            next = role_quota.parent;
        }
        self.unmet.add(&growth);
    }

    /// Adds newly allocated resources to the role's consumption. `open` is their unreserved,
    /// non-revocable part.
    pub(super) fn charge(&mut self, role: NodeId, open: &Amounts) {
        self.change(role, |consumed| consumed.add(open));
    }

    /// Subtracts released resources from the role's consumption. `open` is their unreserved,
    /// non-revocable part.
    pub(super) fn discharge(&mut self, role: NodeId, open: &Amounts) {
        if self.by_role.contains_key(&role) {
            self.relieve(role, open);
            self.withheld.mark_all_for_recheck();
        }
    }

    /// Lowers the consumption of the role and its ancestors. Adds the roles whose limits had
    /// restricted offers to `relieved`, so that they get offers again.
    fn relieve(&mut self, role: NodeId, released: &Amounts) {
        let mut next = Some(role);
        while let Some(role) = next
            && let Some(role_quota) = self.by_role.get_mut(&role)
        {
            if role_quota.quota_priority == QuotaPriority::Full
                || std::mem::take(&mut role_quota.was_limited)
            {
                self.relieved.insert(role);
            }
            next = role_quota.parent;
        }

        self.change(role, |consumed| consumed.subtract(released));
    }

    /// Adds the reservations in `total` to the consumption of their roles.
    pub(super) fn reserve(&mut self, total: &Resources, tree: &RoleTree) {
        for (role, amounts) in self.reserved(total, tree) {
            self.charge(role, &amounts);
        }
        // A reservation fulfils part of its role's quota guarantee, so fewer free resources may be
        // needed to cover the guarantees. Check again the agents whose resources were kept out of
        // offers for that purpose.
        self.withheld.mark_all_for_recheck();
    }

    /// Stops counting the reserved resources in `total` towards the quotas of their roles.
    pub(super) fn unreserve(&mut self, total: &Resources, tree: &RoleTree) {
        for (role, amounts) in self.reserved(total, tree) {
            self.relieve(role, &amounts);
        }
        self.withheld.mark_all_for_recheck();
    }

    /// Returns the role to charge and the amount of each reserved scalar resource in `total`.
    fn reserved(&self, total: &Resources, tree: &RoleTree) -> Vec<(NodeId, Amounts)> {
        if self.by_role.is_empty() {
            return Vec::new();
        }
        let amount = |resource: &Resource| {
            let role = tree.quota_role(reserved_for(resource)?);
            let Value::Scalar(amount) = resource.value else { return None };
            let mut amounts = Amounts::default();
            amounts.change(&resource.name, amount.thousandths());
            Some((role, amounts))
        };
        total.iter().filter_map(amount).collect()
    }

    /// Records an agent that has not reregistered since the master failover, and counts the
    /// reservations in its last known `total` towards quotas.
    pub(super) fn await_agent(&mut self, agent: AgentId, total: Resources, tree: &RoleTree) {
        self.end_await(&agent, tree);
        self.reserve(&total, tree);
        self.awaited.insert(agent, AwaitedAgent { total, used: BTreeMap::new() });
    }

    /// Adds to the resources that the role uses on an agent that has not reregistered since the
    /// failover.
    pub(super) fn charge_awaited(
        &mut self,
        agent: &AgentId,
        role: &str,
        resources: &Resources,
        tree: &RoleTree,
    ) {
        let Some(awaited) = self.awaited.get_mut(agent) else { return };
        let resources = resources.unallocated();
        *awaited.used.entry(role.to_owned()).or_default() += &resources;
        self.charge(tree.quota_role(role), &open_amounts(&resources));
    }

    /// Subtracts from the resources that the role uses on an agent that has not reregistered since
    /// the failover.
    pub(super) fn discharge_awaited(
        &mut self,
        agent: &AgentId,
        role: &str,
        resources: &Resources,
        tree: &RoleTree,
    ) {
        let used = self.awaited.get_mut(agent).and_then(|awaited| awaited.used.get_mut(role));
        let Some(used) = used else { return };
        let resources = resources.unallocated();
        let Some(left) = used.checked_sub(&resources) else { return };
        *used = left;
        self.discharge(tree.quota_role(role), &open_amounts(&resources));
    }

    /// Undoes `await_agent` when the agent reregisters or is removed: its reservations and
    /// allocations from before the master failover stop counting towards quotas.
    pub(super) fn end_await(&mut self, agent: &AgentId, tree: &RoleTree) {
        let Some(AwaitedAgent { total, used }) = self.awaited.remove(agent) else { return };
        self.unreserve(&total, tree);
        for (role, resources) in &used {
            self.discharge(tree.quota_role(role), &open_amounts(resources));
        }
    }

    /// Returns the role's consumption on the agents that have not reregistered since the failover.
    pub(super) fn awaited(&self, role: &str) -> Amounts {
        let mut consumed = Amounts::default();
        for AwaitedAgent { total, used } in self.awaited.values() {
            consumed.add(&reserved_below(role, total));
            for (_, used) in used.iter().filter(|(holder, _)| is_same_or_subrole(holder, role)) {
                consumed.add(&open_amounts(used));
            }
        }
        consumed
    }

    /// Records a change in the free unreserved, non-revocable resources of an active agent.
    pub(super) fn change_free(&mut self, before: &Amounts, after: &Amounts) {
        self.free.subtract(before);
        self.free.add(after);
        if !self.by_role.is_empty() && !before.covers(after) {
            self.withheld.mark_all_for_recheck();
        }
    }

    /// Returns the roles whose [`QuotaPriority`] changed since the last call, each with its new
    /// priority. The caller must move them in the allocation order.
    pub(super) fn take_priority_changes(&mut self) -> Vec<(NodeId, QuotaPriority)> {
        let changed = std::mem::take(&mut self.priority_changes);
        changed.into_iter().map(|role| (role, self.quota_priority(role))).collect()
    }

    pub(super) fn has_priority_changes(&self) -> bool {
        !self.priority_changes.is_empty()
    }

    /// Returns the roles whose offers were restricted by their quota limit, and whose consumption
    /// has decreased since the last call. These roles may be able to get offers again.
    pub(super) fn take_relieved(&mut self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.relieved)
    }

    /// Reduces `resources` to the part that fits the role's limit and leaves enough free for the
    /// guarantees of other roles.
    pub(super) fn allowance(&self, role: NodeId, resources: &Resources) -> QuotaAllowance {
        let mut taken = Amounts::default();
        // Copy the reserved resources in one step. Inserting them one by one would compare their
        // labels many times.
        let exempt = resources.filter(|resource| !is_open(resource));
        let mut allowance = QuotaAllowance { resources: exempt, ..QuotaAllowance::default() };
        for resource in resources.iter().filter(|resource| is_open(resource)) {
            let Value::Scalar(amount) = resource.value else {
                allowance.resources.insert(resource.clone());
                continue;
            };

            let name = &resource.name;
            let already_taken = taken.get(name);
            let amount = amount.thousandths();
            let Room { below_limits, owed } = self.room(role, name);
            let by_limit = below_limits.map(|left| left - already_taken);
            let by_headroom = self.spare(owed, name).map(|spare| spare - already_taken);
            let allowed = by_limit.unwrap_or(amount).min(by_headroom.unwrap_or(amount)).min(amount);
            allowance.by_limit |= by_limit.is_some_and(|left| left < amount);
            allowance.by_headroom |= by_headroom.is_some_and(|spare| spare < amount);

            let allowed =
                if allowed < amount && is_indivisible(resource) { 0 } else { allowed.max(0) };
            if allowed > 0 {
                let part = Value::Scalar(Scalar::from_thousandths(allowed));
                taken.change(name, allowed);
                allowance.resources.insert(Resource { value: part, ..resource.clone() });
            }
        }
        allowance
    }

    fn room(&self, role: NodeId, name: &ResourceName) -> Room {
        let mut room = Room::default();
        for (_, role_quota) in self.chain(role) {
            if let Some(left) = role_quota.remaining(name) {
                let spare = left.saturating_sub(role_quota.unmet_below.get(name)).max(0);
                let left = left.min(spare.saturating_add(room.owed));
                room.below_limits = Some(room.below_limits.map_or(left, |below| below.min(left)));
            }
            room.owed = room.owed.saturating_add(role_quota.unassigned(name));
        }
        room
    }

    /// Returns how much of a resource a role may get without endangering the guarantees of other
    /// roles. That is the free amount beyond all unmet guarantees, plus the unmet part of the
    /// role's own guarantee (`owed`). Returns `None` if no guarantee for the resource is unmet.
    fn spare(&self, owed: i64, name: &ResourceName) -> Option<i64> {
        let total_unmet = self.unmet.get(name);
        if total_unmet == 0 {
            return None;
        }
        Some(self.free.get(name).saturating_sub(total_unmet).max(0).saturating_add(owed))
    }

    /// Records that resources of the agent were withheld for quota guarantees. `open` is the
    /// agent's free unreserved, non-revocable resources.
    pub(super) fn withhold(&mut self, agent: AgentIndex, open: &Amounts) {
        self.withheld.add(agent);
        for (name, free) in open.iter() {
            let is_held = self.spare(0, &name).is_some_and(|spare| spare < free);
            if is_held && !self.withheld.names.contains(&name) {
                self.withheld.names.push(name);
            }
        }
    }

    /// Records that the limit of the role or of an ancestor reduced an offer.
    pub(super) fn mark_limited(&mut self, role: NodeId) {
        let mut next = Some(role);
        while let Some(role_quota) = next.and_then(|role| self.by_role.get_mut(&role)) {
            role_quota.was_limited =
                role_quota.quota.as_ref().is_some_and(|quota| !quota.limits.is_empty());
            next = role_quota.parent;
        }
    }

    /// Returns whether the role can be allocated the amounts `extra` without exceeding its quota
    /// limit.
    pub(super) fn has_room(&self, role: NodeId, extra: &Amounts) -> bool {
        extra.iter().all(|(name, needed)| {
            self.room(role, &name).below_limits.is_none_or(|left| left >= needed)
        })
    }

    /// Stops tracking that the agent's resources are kept free for quota guarantees. Call this when
    /// the agent is removed or has nothing left to offer.
    pub(super) fn forget_agent(&mut self, agent: AgentIndex) {
        self.withheld.forget(agent);
    }

    /// Returns the agents to put back into the work queue because resources that were withheld for
    /// quota guarantees may now be offered. That is the case if more is free than the guarantees
    /// need. It is also the case if a role's unmet guarantee grew, because that role may take the
    /// withheld resources.
    pub(super) fn take_agents_to_recheck(&mut self) -> Vec<AgentIndex> {
        let mut names = self.withheld.names.iter();
        let has_spare = names.any(|name| self.spare(0, name).is_none_or(|spare| spare > 0));
        if has_spare || self.withheld.unmet_grew { self.withheld.take_batch() } else { Vec::new() }
    }

    /// Resets the number of agents that `take_agents_to_recheck` may return to `RECHECKS_PER_PASS`.
    /// Called after each allocation pass.
    pub(super) fn reset_recheck_limit(&mut self) {
        self.withheld.rechecks_left = RECHECKS_PER_PASS;
    }

    /// Checks the incrementally updated quota sums against values computed from scratch. The caller
    /// computes `consumed` (per role) and `free` from the registered agents. This method adds the
    /// consumption on agents that have not reregistered since the master failover.
    pub(super) fn check(
        &self,
        tree: &RoleTree,
        consumed: impl Fn(&str) -> Amounts,
        free: &Amounts,
    ) -> Result<(), Violation> {
        let mut unmet_below = BTreeMap::<Option<NodeId>, Amounts>::new();
        for (node, role_quota) in &self.by_role {
            unmet_below.entry(role_quota.parent).or_default().add(&role_quota.unmet);
            if role_quota.quota.is_none() {
                continue;
            }
            let role = tree.path(*node);
            let mut recomputed = consumed(role);
            recomputed.add(&self.awaited(role));
            require(recomputed == role_quota.consumed, "quota-consumption-is-the-sum", || {
                format!(
                    "role `{role}` consumes {recomputed:?}, but its quota accounting records {:?}",
                    role_quota.consumed
                )
            })?;
        }

        let recorded =
            self.by_role.iter().map(|(node, role_quota)| (Some(*node), &role_quota.unmet_below));
        for (parent, recorded) in recorded.chain([(None, &self.unmet)]) {
            let sum = unmet_below.remove(&parent).unwrap_or_default();
            require(sum == *recorded, "owed-is-the-sum", || {
                format!(
                    "the unmet quota guarantees sum to {sum:?}, but the running total is {recorded:?}"
                )
            })?;
        }

        require(self.free == *free, "headroom-is-the-sum", || {
            format!("the free resources sum to {free:?}, but the running total is {:?}", self.free)
        })
    }
}

pub(super) fn open_amounts(resources: &Resources) -> Amounts {
    Amounts::of(resources, is_open)
}

/// Returns the amounts reserved for a role and its descendants.
pub(super) fn reserved_below(role: &str, total: &Resources) -> Amounts {
    Amounts::of(total, |resource| {
        reserved_for(resource).is_some_and(|other| is_same_or_subrole(other, role))
    })
}

/// Returns the role whose quota the resource counts towards, or `None` if it is unreserved or
/// revocable.
fn reserved_for(resource: &Resource) -> Option<&str> {
    if resource.revocable { None } else { resource.reservation_role() }
}

/// Returns whether the resource can only be offered whole: a persistent volume, or a disk whose
/// source is not `PATH`.
fn is_indivisible(resource: &Resource) -> bool {
    let disk = resource.disk.as_ref();
    disk.is_some_and(|disk| {
        disk.persistence.is_some()
            || disk.source.as_ref().is_some_and(|source| source.kind != DiskKind::Path)
    })
}
