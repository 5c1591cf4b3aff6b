//! Quota limits and guarantees of top-level roles.
//!
//! A role consumes the reservations of its subtree, used or not, plus the unreserved resources allocated to the
//! subtree. Revocable resources do not count (Mesos: `consumedQuota`). Two rules restrict the *open* (neither reserved
//! nor revocable) resources in an offer:
//!
//! - **Limit**: the offer must fit into the remainder of the role's limit.
//! - **Headroom**: the free resources of all active agents must still cover every unmet guarantee. A role may always
//!   receive the unmet part of its own guarantee.
//!
//! When a role's consumption drops below its limit again, all free resources are considered for the role. The allocator
//! also remembers the agents whose resources it withheld for guarantees. When more resources become free, it tries to
//! offer these agents again, a few at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_types::{
    AgentId, DiskKind, IdMap, Resource, ResourceName, Resources, Scalar, Value, top_level_role,
};
use smallvec::SmallVec;

use super::agents::{AgentIndex, is_open};
use super::amounts::Amounts;
use super::check::require;
use super::roles::{NodeId, RoleTree};
use crate::{Quota, Violation};

/// Maximum number of agents with withheld resources that one allocation pass checks again. The allocator withholds free
/// resources to cover quota guarantees. The limit keeps passes short, and there is rarely enough to spare for offers on
/// more agents.
const RECHECKS_PER_PASS: usize = 64;

/// The quota consumption of all roles, and the free resources that must cover their guarantees.
#[derive(Default)]
pub(super) struct Quotas {
    /// Quota state, keyed by the role's tree node.
    by_role: IdMap<NodeId, RoleQuota>,
    awaited: BTreeMap<AgentId, AwaitedAgent>,
    /// Sum of the free unreserved, non-revocable resources on all active agents.
    free: Amounts,
    /// Sum of all unmet guarantees.
    unmet: Amounts,
    /// Minimum offer size. A role has the priority `QuotaPriority::Full` if less than this is left of its quota limit.
    minimum: Arc<[Amounts]>,
    withheld: WithheldAgents,
    /// Roles whose [`QuotaPriority`] changed, and which must therefore be moved in the allocation order.
    priority_changes: Vec<NodeId>,
    /// Roles whose offers were cut by their quota limit and whose consumption has decreased since. They may get offers
    /// again.
    relieved: BTreeSet<NodeId>,
}

/// The effect of a role's quota on its position in the allocation order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum QuotaPriority {
    /// The guarantee is unmet, so the role is served first.
    GuaranteeUnmet,
    #[default]
    Normal,
    /// Too little of the role's limit is left for an offer. The role is served last, and can still get its reserved
    /// resources.
    Full,
}

/// A role with a quota.
#[derive(Default)]
struct RoleQuota {
    quota: Quota,
    guarantees: Amounts,
    consumed: Amounts,
    /// Unmet part of the guarantees.
    unmet: Amounts,
    quota_priority: QuotaPriority,
    /// True if the role's quota limit has made an offer smaller since the role's consumption last decreased.
    was_limited: bool,
}

impl RoleQuota {
    fn new(quota: Quota, consumed: Amounts) -> Self {
        let guarantees = Amounts::from(&quota.guarantees);
        RoleQuota { quota, guarantees, consumed, ..RoleQuota::default() }
    }

    fn recount(&mut self, minimum: &[Amounts]) {
        let mut unmet = Amounts::default();
        for (name, guaranteed) in self.guarantees.iter() {
            unmet.change(&name, guaranteed.saturating_sub(self.consumed.get(&name)).max(0));
        }
        self.unmet = unmet;
        let has_room = minimum.iter().any(|alternative| self.has_room(alternative));
        self.quota_priority = if !minimum.is_empty() && !has_room {
            QuotaPriority::Full
        } else if !self.unmet.is_zero() {
            QuotaPriority::GuaranteeUnmet
        } else {
            QuotaPriority::Normal
        };
    }

    /// Returns whether the role can be allocated the amounts `extra` without exceeding its quota limit.
    fn has_room(&self, extra: &Amounts) -> bool {
        extra.iter().all(|(name, needed)| self.remaining(&name).is_none_or(|left| left >= needed))
    }

    /// Returns how much more of the resource the role may consume, or `None` if the resource has no limit.
    fn remaining(&self, name: &ResourceName) -> Option<i64> {
        let limit = self.quota.limits.get(name)?.thousandths();
        Some(limit.saturating_sub(self.consumed.get(name)).max(0))
    }
}

/// An agent that is known from before a failover and has not reregistered yet.
struct AwaitedAgent {
    total: Resources,
    used: BTreeMap<String, Resources>,
}

/// Agents whose resources were not offered, in order to keep enough free for quota guarantees.
#[derive(Default)]
struct WithheldAgents {
    /// Agents whose resources must still be withheld for quota guarantees, because nothing relevant has changed since
    /// an allocation pass last checked them.
    checked: BTreeSet<AgentIndex>,
    /// Agents whose withheld resources may have become offerable, so that an allocation pass must check them again.
    /// They are taken round-robin, starting at `next`.
    to_recheck: BTreeSet<AgentIndex>,
    next: AgentIndex,
    /// Number of agents that may still be moved from `to_recheck` back into the work queue. For each of these
    /// agents, the next allocation pass checks whether its free resources are still needed for quota guarantees.
    /// The limit keeps that pass short, and is reset after each pass.
    rechecks_left: usize,
    /// Names of the resources, such as `cpus`, that were kept out of offers to cover quota guarantees.
    names: SmallVec<[ResourceName; 2]>,
    /// True if the unmet part of a role's quota guarantee grew. That role may now receive resources that were
    /// kept out of offers, so the agents in `to_recheck` must be checked again even if nothing more is free.
    unmet_grew: bool,
}

impl WithheldAgents {
    fn mark_all_for_recheck(&mut self) {
        match self.to_recheck.is_empty() {
            true => self.to_recheck = std::mem::take(&mut self.checked),
            false => self.to_recheck.extend(std::mem::take(&mut self.checked)),
        }
    }

    fn add(&mut self, agent: AgentIndex) {
        self.to_recheck.remove(&agent);
        self.checked.insert(agent);
    }

    /// Removes and returns at most `self.rechecks_left` agents for the next allocation pass to check again. Their
    /// resources were kept free for quota guarantees. Returns an empty list if no agent needs another check.
    fn take_batch(&mut self) -> Vec<AgentIndex> {
        let round_robin =
            self.to_recheck.range(self.next..).chain(self.to_recheck.range(..self.next));
        let batch = Vec::from_iter(round_robin.take(self.rechecks_left).copied());
        for agent in &batch {
            self.to_recheck.remove(agent);
        }
        self.rechecks_left -= batch.len();
        self.next = batch.last().map_or(self.next, |last| last.successor());
        self.unmet_grew &= !self.to_recheck.is_empty();
        batch
    }

    fn forget(&mut self, agent: AgentIndex) {
        self.checked.remove(&agent);
        self.to_recheck.remove(&agent);
    }
}

/// The part of an agent's free resources that quotas allow to be offered to a role. The flags tell whether the role's
/// own limit (`by_limit`) or the guarantees of other roles (`by_headroom`) made it smaller.
#[derive(Clone, Debug, Default)]
pub(super) struct QuotaAllowance {
    pub(super) resources: Resources,
    pub(super) by_limit: bool,
    pub(super) by_headroom: bool,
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
        self.by_role.get(&role).map(|role_quota| &role_quota.quota)
    }

    pub(super) fn consumed(&self, role: NodeId) -> Option<&Amounts> {
        self.by_role.get(&role).map(|role_quota| &role_quota.consumed)
    }

    pub(super) fn free(&self) -> &Amounts {
        &self.free
    }

    /// Sets or replaces the quota of a role. `consumed` is the role's current consumption. It is ignored if the role
    /// already had a quota, because the consumption is then tracked already.
    pub(super) fn set(&mut self, role: NodeId, quota: Quota, consumed: Amounts) {
        let consumed = self.take_quota(role).map_or(consumed, |before| before.consumed);
        self.by_role.insert(role, RoleQuota::new(quota, consumed));
        self.change(role, |_| {});
    }

    /// Removes the role's quota.
    pub(super) fn remove(&mut self, role: NodeId) {
        if self.take_quota(role).is_some() {
            self.withheld.mark_all_for_recheck();
        }
    }

    fn take_quota(&mut self, role: NodeId) -> Option<RoleQuota> {
        let removed = self.by_role.swap_remove(&role)?;
        self.unmet.subtract(&removed.unmet);
        self.priority_changes.push(role);
        Some(removed)
    }

    /// Updates a role's consumption. Roles without a quota are not tracked.
    fn change(&mut self, role: NodeId, change: impl FnOnce(&mut RoleQuota)) {
        let Some(role_quota) = self.by_role.get_mut(&role) else { return };
        change(role_quota);
        let (unmet, quota_priority) =
            (std::mem::take(&mut role_quota.unmet), role_quota.quota_priority);
        role_quota.recount(&self.minimum);
        self.withheld.unmet_grew |= !unmet.covers(&role_quota.unmet);
        self.unmet.subtract(&unmet);
        self.unmet.add(&role_quota.unmet);
        if quota_priority != role_quota.quota_priority {
            self.priority_changes.push(role);
        }
    }

    /// Adds newly allocated resources to the role's consumption. `open` is their unreserved, non-revocable part.
    pub(super) fn charge(&mut self, role: NodeId, open: &Amounts) {
        self.change(role, |role_quota| role_quota.consumed.add(open));
    }

    /// Subtracts released resources from the role's consumption. `open` is their unreserved, non-revocable part.
    pub(super) fn discharge(&mut self, role: NodeId, open: &Amounts) {
        if self.by_role.contains_key(&role) {
            self.relieve(role, |consumed| consumed.subtract(open));
            self.withheld.mark_all_for_recheck();
        }
    }

    /// Lowers the role's consumption. If the limit had restricted the role's offers, adds the role to `relieved`, so
    /// that it gets offers again.
    fn relieve(&mut self, role: NodeId, change: impl FnOnce(&mut Amounts)) {
        let was_full = self.quota_priority(role) == QuotaPriority::Full;
        self.change(role, |role_quota| change(&mut role_quota.consumed));
        let Some(role_quota) = self.by_role.get_mut(&role) else { return };
        if was_full || std::mem::take(&mut role_quota.was_limited) {
            self.relieved.insert(role);
        }
    }

    /// Adds the reservations in `total` to the consumption of their roles.
    pub(super) fn reserve(&mut self, total: &Resources, tree: &RoleTree) {
        for (role, amounts) in self.reserved(total, tree) {
            self.change(role, |role_quota| role_quota.consumed.add(&amounts));
        }
        // A reservation fulfils part of its role's quota guarantee, so fewer free resources may be needed to cover the
        // guarantees. Check again the agents whose resources were kept out of offers for that purpose.
        self.withheld.mark_all_for_recheck();
    }

    /// Stops counting the reserved resources in `total` towards the quotas of their roles.
    pub(super) fn unreserve(&mut self, total: &Resources, tree: &RoleTree) {
        for (role, amounts) in self.reserved(total, tree) {
            self.relieve(role, |consumed| consumed.subtract(&amounts));
        }
        self.withheld.mark_all_for_recheck();
    }

    /// Returns the top-level role and the amount of each reserved scalar resource in `total`.
    fn reserved(&self, total: &Resources, tree: &RoleTree) -> Vec<(NodeId, Amounts)> {
        if self.by_role.is_empty() {
            return Vec::new();
        }
        let amount = |resource: &Resource| {
            let role = tree.top(reserved_for(resource)?)?;
            let Value::Scalar(amount) = resource.value else { return None };
            let mut amounts = Amounts::default();
            amounts.change(&resource.name, amount.thousandths());
            Some((role, amounts))
        };
        total.iter().filter_map(amount).collect()
    }

    /// Records an agent that has not reregistered since the master failover, and counts the reservations in its last
    /// known `total` towards quotas.
    pub(super) fn await_agent(&mut self, agent: AgentId, total: Resources, tree: &RoleTree) {
        self.end_await(&agent, tree);
        self.reserve(&total, tree);
        self.awaited.insert(agent, AwaitedAgent { total, used: BTreeMap::new() });
    }

    /// Adds to the resources that the role uses on an agent that has not reregistered since the failover.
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
        if let Some(role) = tree.top(role) {
            self.charge(role, &open_amounts(&resources));
        }
    }

    /// Subtracts from the resources that the role uses on an agent that has not reregistered since the failover.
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
        if let Some(role) = tree.top(role) {
            self.discharge(role, &open_amounts(&resources));
        }
    }

    /// Undoes `await_agent` when the agent reregisters or is removed: its reservations and allocations from
    /// before the master failover stop counting towards quotas.
    pub(super) fn end_await(&mut self, agent: &AgentId, tree: &RoleTree) {
        let Some(AwaitedAgent { total, used }) = self.awaited.remove(agent) else { return };
        self.unreserve(&total, tree);
        for (role, resources) in &used {
            if let Some(role) = tree.top(role) {
                self.discharge(role, &open_amounts(resources));
            }
        }
    }

    /// Returns the role's consumption on the agents that have not reregistered since the failover.
    pub(super) fn awaited(&self, role: &str) -> Amounts {
        let mut consumed = Amounts::default();
        for AwaitedAgent { total, used } in self.awaited.values() {
            consumed.add(&reserved_below(role, total));
            for (_, used) in used.iter().filter(|(holder, _)| top_level_role(holder) == role) {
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

    /// Returns the roles whose [`QuotaPriority`] changed since the last call, each with its new priority. The caller
    /// must move them in the allocation order.
    pub(super) fn take_priority_changes(&mut self) -> Vec<(NodeId, QuotaPriority)> {
        let changed = std::mem::take(&mut self.priority_changes);
        changed.into_iter().map(|role| (role, self.quota_priority(role))).collect()
    }

    pub(super) fn has_priority_changes(&self) -> bool {
        !self.priority_changes.is_empty()
    }

    /// Returns the roles whose offers were restricted by their quota limit, and whose consumption has decreased since
    /// the last call. These roles may be able to get offers again.
    pub(super) fn take_relieved(&mut self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.relieved)
    }

    /// Reduces `resources` to the part that fits the role's limit and leaves enough free for the guarantees of other
    /// roles.
    pub(super) fn allowance(&self, role: NodeId, resources: &Resources) -> QuotaAllowance {
        let role_quota = self.by_role.get(&role);
        let mut taken = Amounts::default();
        // Copy the reserved resources in one step. Inserting them one by one would compare their labels many times.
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
            let by_limit = role_quota
                .and_then(|role_quota| role_quota.remaining(name))
                .map(|left| left - already_taken);
            let by_headroom = self.spare(role_quota, name).map(|spare| spare - already_taken);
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

    /// Returns how much of a resource a role may get without endangering the guarantees of other roles. That is
    /// the free amount beyond all unmet guarantees, plus the unmet part of the role's own guarantee
    /// (`own_quota`). Returns `None` if no guarantee for the resource is unmet.
    fn spare(&self, own_quota: Option<&RoleQuota>, name: &ResourceName) -> Option<i64> {
        let total_unmet = self.unmet.get(name);
        if total_unmet == 0 {
            return None;
        }
        let own_unmet = own_quota.map_or(0, |role_quota| role_quota.unmet.get(name));
        Some(self.free.get(name).saturating_sub(total_unmet).max(0).saturating_add(own_unmet))
    }

    /// Records that resources of the agent were withheld for quota guarantees. `open` is the agent's free unreserved,
    /// non-revocable resources.
    pub(super) fn withhold(&mut self, agent: AgentIndex, open: &Amounts) {
        self.withheld.add(agent);
        for (name, free) in open.iter() {
            let is_held = self.spare(None, &name).is_some_and(|spare| spare < free);
            if is_held && !self.withheld.names.contains(&name) {
                self.withheld.names.push(name);
            }
        }
    }

    /// Records that the role's limit reduced an offer.
    pub(super) fn mark_limited(&mut self, role: NodeId) {
        if let Some(role_quota) = self.by_role.get_mut(&role) {
            role_quota.was_limited = true;
        }
    }

    /// Returns whether the role can be allocated the amounts `extra` without exceeding its quota limit.
    pub(super) fn has_room(&self, role: NodeId, extra: &Amounts) -> bool {
        self.by_role.get(&role).is_none_or(|role_quota| role_quota.has_room(extra))
    }

    /// Stops tracking that the agent's resources are kept free for quota guarantees. Call this when the agent is
    /// removed or has nothing left to offer.
    pub(super) fn forget_agent(&mut self, agent: AgentIndex) {
        self.withheld.forget(agent);
    }

    /// Returns the agents to put back into the work queue because resources that were withheld for quota guarantees may
    /// now be offered. That is the case if more is free than the guarantees need. It is also the case if a role's unmet
    /// guarantee grew, because that role may take the withheld resources.
    pub(super) fn take_agents_to_recheck(&mut self) -> Vec<AgentIndex> {
        let mut names = self.withheld.names.iter();
        let has_spare = names.any(|name| self.spare(None, name).is_none_or(|spare| spare > 0));
        if has_spare || self.withheld.unmet_grew { self.withheld.take_batch() } else { Vec::new() }
    }

    /// Resets the number of agents that `take_agents_to_recheck` may return to `RECHECKS_PER_PASS`. Called after
    /// each allocation pass.
    pub(super) fn reset_recheck_limit(&mut self) {
        self.withheld.rechecks_left = RECHECKS_PER_PASS;
    }

    /// Checks the incrementally updated quota sums against values computed from scratch. The caller computes `consumed`
    /// (per role) and `free` from the registered agents. This method adds the consumption on agents that have not
    /// reregistered since the master failover.
    pub(super) fn check(
        &self,
        tree: &RoleTree,
        consumed: impl Fn(&str) -> Amounts,
        free: &Amounts,
    ) -> Result<(), Violation> {
        let mut total_unmet = Amounts::default();
        for (node, role_quota) in &self.by_role {
            let role = tree.path(*node);
            let mut recomputed = consumed(role);
            recomputed.add(&self.awaited(role));
            require(recomputed == role_quota.consumed, "quota-consumption-is-the-sum", || {
                format!(
                    "role `{role}` consumes {recomputed:?}, but its quota accounting records {:?}",
                    role_quota.consumed
                )
            })?;
            total_unmet.add(&role_quota.unmet);
        }
        require(self.unmet == total_unmet, "owed-is-the-sum", || {
            format!(
                "the unmet quota guarantees sum to {total_unmet:?}, but the running total is {:?}",
                self.unmet
            )
        })?;
        require(self.free == *free, "headroom-is-the-sum", || {
            format!("the free resources sum to {free:?}, but the running total is {:?}", self.free)
        })
    }
}

pub(super) fn open_amounts(resources: &Resources) -> Amounts {
    Amounts::of(resources, is_open)
}

/// Returns the amounts reserved for a top-level role and its descendants.
pub(super) fn reserved_below(role: &str, total: &Resources) -> Amounts {
    Amounts::of(total, |resource| {
        reserved_for(resource).is_some_and(|other| top_level_role(other) == role)
    })
}

/// Returns the role whose quota the resource counts towards, or `None` if it is unreserved or revocable.
fn reserved_for(resource: &Resource) -> Option<&str> {
    resource.reservation_role().filter(|_| !resource.revocable)
}

/// Returns whether the resource can only be offered whole: a persistent volume, or a disk whose source is not `PATH`.
fn is_indivisible(resource: &Resource) -> bool {
    let disk = resource.disk.as_ref();
    disk.is_some_and(|disk| {
        disk.persistence.is_some()
            || disk.source.as_ref().is_some_and(|source| source.kind != DiskKind::Path)
    })
}
