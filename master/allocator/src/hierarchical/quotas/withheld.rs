//! Agents whose resources are kept free for guarantees.

use std::collections::BTreeSet;

use mezzo_types::ResourceName;
use smallvec::SmallVec;

use super::super::agents::AgentIndex;

/// Agents whose resources were not offered, in order to keep enough free for quota guarantees.
#[derive(Default)]
pub(super) struct WithheldAgents {
    /// Agents whose resources must still be withheld for quota guarantees, because nothing relevant
    /// has changed since an allocation pass last checked them.
    checked: BTreeSet<AgentIndex>,
    /// Agents whose withheld resources may have become offerable, so that an allocation pass must
    /// check them again. They are taken round-robin, starting at `next`.
    to_recheck: BTreeSet<AgentIndex>,
    next: AgentIndex,
    /// Number of agents that may still be moved from `to_recheck` back into the work queue. For
    /// each of these agents, the next allocation pass checks whether its free resources are still
    /// needed for quota guarantees. The limit keeps that pass short, and is reset after each pass.
    pub(super) rechecks_left: usize,
    /// Names of the resources, such as `cpus`, that were kept out of offers to cover quota
    /// guarantees.
    pub(super) names: SmallVec<ResourceName, 2>,
    /// True if the unmet part of a role's quota guarantee grew. That role may now receive resources
    /// that were kept out of offers, so the agents in `to_recheck` must be checked again even if
    /// nothing more is free.
    pub(super) unmet_grew: bool,
}

impl WithheldAgents {
    pub(super) fn mark_all_for_recheck(&mut self) {
        if self.to_recheck.is_empty() {
            self.to_recheck = std::mem::take(&mut self.checked);
        } else {
            self.to_recheck.extend(std::mem::take(&mut self.checked));
        }
    }

    pub(super) fn add(&mut self, agent: AgentIndex) {
        self.to_recheck.remove(&agent);
        self.checked.insert(agent);
    }

    /// Removes and returns at most `self.rechecks_left` agents for the next allocation pass to
    /// check again. Their resources were kept free for quota guarantees. Returns an empty list if
    /// no agent needs another check.
    pub(super) fn take_batch(&mut self) -> Vec<AgentIndex> {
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

    pub(super) fn forget(&mut self, agent: AgentIndex) {
        self.checked.remove(&agent);
        self.to_recheck.remove(&agent);
    }
}
