//! The quota accounting of one role.

use mezzo_types::ResourceName;

use super::super::amounts::Amounts;
use super::super::roles::NodeId;
use super::QuotaPriority;
use crate::Quota;

/// A role with a quota, or an ancestor of such a role.
#[derive(Clone, Default)]
pub(super) struct RoleQuota {
    /// `None` if only sub-roles have quotas.
    pub(super) quota: Option<Quota>,
    pub(super) parent: Option<NodeId>,
    /// Number of roles whose `parent` is this role.
    pub(super) children: usize,
    pub(super) guarantees: Amounts,
    /// Consumption of the role and its sub-roles. Not tracked without a quota.
    pub(super) consumed: Amounts,
    /// Sum of the children's `unmet`.
    pub(super) unmet_below: Amounts,
    /// The role's own shortfall, or `unmet_below` where that is larger.
    pub(super) unmet: Amounts,
    pub(super) quota_priority: QuotaPriority,
    /// True if a quota limit has made an offer smaller since the role's consumption last decreased.
    pub(super) was_limited: bool,
}

impl RoleQuota {
    pub(super) fn recount(&mut self, minimum: &[Amounts]) {
        self.unmet.clone_from(&self.unmet_below);
        for (name, guaranteed) in self.guarantees.iter() {
            let shortfall = guaranteed.saturating_sub(self.consumed.get(&name));
            self.unmet.change(&name, shortfall.saturating_sub(self.unmet_below.get(&name)).max(0));
        }

        let has_room = minimum.iter().any(|alternative| self.has_room(alternative));
        // Only the role's own guarantee moves the role forward. Otherwise the idle guarantee of one
        // sub-role would put the other sub-roles ahead of the whole cluster.
        self.quota_priority = if !minimum.is_empty() && !has_room {
            QuotaPriority::Full
        } else if !self.consumed.covers(&self.guarantees) {
            QuotaPriority::GuaranteeUnmet
        } else {
            QuotaPriority::Normal
        };
    }

    fn has_room(&self, extra: &Amounts) -> bool {
        extra.iter().all(|(name, needed)| self.remaining(&name).is_none_or(|left| left >= needed))
    }

    /// Returns how much more of the resource the role may consume, or `None` if the resource has no
    /// limit.
    pub(super) fn remaining(&self, name: &ResourceName) -> Option<i64> {
        let limit = self.quota.as_ref()?.limits.get(name)?.thousandths();
        Some(limit.saturating_sub(self.consumed.get(name)).max(0))
    }

    /// Returns the part of the unmet guarantee that no sub-role is owed. Any framework below the
    /// role may take it.
    pub(super) fn unassigned(&self, name: &ResourceName) -> i64 {
        self.unmet.get(name).saturating_sub(self.unmet_below.get(name))
    }
}
