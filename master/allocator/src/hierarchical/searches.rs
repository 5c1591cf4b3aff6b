//! The schedule by which demands search the cluster for room, a few agents at a time.
//!
//! The top-level roles take turns, so that the many demands of one tenant do not delay the demands
//! of another tenant.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_types::Now;

use super::demands::DemandId;
use super::roles::NodeId;

/// Number of agents that one step of a search examines, so that the step stays short.
pub(super) const AGENTS_PER_STEP: usize = 64;

/// Cost of examining one agent for a simple demand, in checks. Looking at one offer costs one
/// check.
pub(super) const AGENT_CHECKS: usize = 16;

/// Pause of all searches for each check of a step without a result: about 10 ms after a full step.
/// It bounds the master's work, however many demands wait.
const PAUSE_PER_CHECK: Duration = Duration::from_micros(8);

/// Time after which a search is repeated if the reason for its failure may be brief, such as an
/// unanswered offer.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The searches of one kind. Methods ignore a demand whose search has not been started.
#[derive(Default)]
pub(super) struct Searches {
    by_demand: BTreeMap<DemandId, Search>,
    by_role: BTreeMap<NodeId, RoleQueue>,
    /// The top-level roles, ordered by `RoleQueue::turn`.
    turns: BTreeSet<(u64, NodeId)>,
    paused_until: u64,
}

/// The searches below one top-level role.
#[derive(Default)]
struct RoleQueue {
    /// The demands, ordered by `Search::due`.
    demands: BTreeSet<(u64, DemandId)>,
    /// Monotonic time of the role's last step without a result.
    last_step: u64,
}

impl RoleQueue {
    /// Returns the time since which the role waits for its next step.
    fn turn(&self) -> Option<u64> {
        self.demands.first().map(|(due, _)| self.last_step.max(*due))
    }
}

struct Search {
    top_role: NodeId,
    /// Monotonic time of the next step.
    due: u64,
    /// The position at which the next step starts.
    cursor: u64,
    /// True if the search must continue at the first position after the last position.
    must_wrap: bool,
}

impl Searches {
    /// Schedules the first step, unless the demand is searching already.
    pub(super) fn start(&mut self, id: DemandId, top_role: NodeId, due: u64) {
        if let Entry::Vacant(entry) = self.by_demand.entry(id) {
            entry.insert(Search { top_role, due, cursor: 0, must_wrap: false });
            self.change_queue(top_role, |queue| {
                queue.demands.insert((due, id));
            });
        }
    }

    pub(super) fn stop(&mut self, id: DemandId) {
        let Some(search) = self.by_demand.remove(&id) else { return };
        self.change_queue(search.top_role, |queue| {
            queue.demands.remove(&(search.due, id));
        });
    }

    pub(super) fn set_due(&mut self, id: DemandId, due: u64) {
        let Some(search) = self.by_demand.get_mut(&id) else { return };
        let top_role = search.top_role;
        let before = std::mem::replace(&mut search.due, due);
        self.change_queue(top_role, |queue| {
            queue.demands.remove(&(before, id));
            queue.demands.insert((due, id));
        });
    }

    fn change_queue(&mut self, top_role: NodeId, change: impl FnOnce(&mut RoleQueue)) {
        let queue = self.by_role.entry(top_role).or_default();
        if let Some(turn) = queue.turn() {
            self.turns.remove(&(turn, top_role));
        }
        change(queue);
        if let Some(turn) = queue.turn() {
            self.turns.insert((turn, top_role));
        } else {
            self.by_role.remove(&top_role);
        }
    }

    /// Moves the next step to `due`, unless it is later anyway.
    pub(super) fn postpone(&mut self, id: DemandId, due: u64) {
        if self.by_demand.get(&id).is_some_and(|search| search.due < due) {
            self.set_due(id, due);
        }
    }

    /// Returns the time of the next step, its demand and its first position.
    pub(super) fn next(&self) -> Option<(u64, DemandId, u64)> {
        let (due, top_role) = *self.turns.first()?;
        let (_, id) = *self.by_role.get(&top_role)?.demands.first()?;
        Some((due.max(self.paused_until), id, self.by_demand.get(&id)?.cursor))
    }

    /// Pauses all searches in proportion to the cost of a step that had no result, and ends the
    /// turn of its role.
    pub(super) fn pause(&mut self, now: Now, id: DemandId, checks: usize) {
        let checks = u32::try_from(checks.max(AGENT_CHECKS)).unwrap_or(u32::MAX);
        self.paused_until = now.plus(PAUSE_PER_CHECK * checks);
        if let Some(top_role) = self.by_demand.get(&id).map(|search| search.top_role) {
            self.change_queue(top_role, |queue| queue.last_step = now.mono_ns);
        }
    }

    /// Records a step without a result. `rest` is the first position that remains to be examined.
    /// Returns true if all positions have been examined; the search then starts again after
    /// `retry`.
    pub(super) fn failed(
        &mut self,
        now: Now,
        id: DemandId,
        rest: Option<u64>,
        retry: Duration,
    ) -> bool {
        let Some(search) = self.by_demand.get_mut(&id) else { return false };
        let is_complete = rest.is_none() && !std::mem::take(&mut search.must_wrap);
        search.cursor = rest.unwrap_or_default();
        self.set_due(id, if is_complete { now.plus(retry) } else { now.mono_ns });
        is_complete
    }

    /// Records a step with a result. The search resumes at the same position at `due`.
    pub(super) fn succeeded(&mut self, id: DemandId, due: u64) {
        if let Some(search) = self.by_demand.get_mut(&id) {
            search.must_wrap = search.cursor != 0;
        }
        self.set_due(id, due);
    }
}
