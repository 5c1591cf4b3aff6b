//! The schedule by which demands search the cluster for room, a few agents at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_types::Now;

use super::demands::DemandId;

/// Number of agents that one step of a search examines, so that the step stays short.
pub(super) const AGENTS_PER_STEP: usize = 64;

/// Pause of all searches after a full step without a result. It bounds the master's work, however many demands wait.
const STEP_PAUSE: Duration = Duration::from_millis(10);

/// Time after which a search is repeated if the reason for its failure may be brief, such as an unanswered offer.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The searches of one kind. Methods ignore a demand whose search has not been started.
#[derive(Default)]
pub(super) struct Searches {
    by_demand: BTreeMap<DemandId, Search>,
    /// The demands, ordered by `Search::due`.
    queue: BTreeSet<(u64, DemandId)>,
    paused_until: u64,
}

struct Search {
    /// Monotonic time of the next step.
    due: u64,
    /// The position at which the next step starts.
    cursor: u64,
    /// True if the search must continue at the first position after the last position.
    must_wrap: bool,
}

impl Searches {
    /// Schedules the first step, unless the demand is searching already.
    pub(super) fn start(&mut self, id: DemandId, due: u64) {
        let search = Search { due, cursor: 0, must_wrap: false };
        let search = self.by_demand.entry(id).or_insert(search);
        self.queue.insert((search.due, id));
    }

    pub(super) fn stop(&mut self, id: DemandId) {
        if let Some(search) = self.by_demand.remove(&id) {
            self.queue.remove(&(search.due, id));
        }
    }

    pub(super) fn set_due(&mut self, id: DemandId, due: u64) {
        let Some(search) = self.by_demand.get_mut(&id) else { return };
        self.queue.remove(&(search.due, id));
        self.queue.insert((due, id));
        search.due = due;
    }

    /// Moves the next step to `due`, unless it is later anyway.
    pub(super) fn postpone(&mut self, id: DemandId, due: u64) {
        if self.by_demand.get(&id).is_some_and(|search| search.due < due) {
            self.set_due(id, due);
        }
    }

    /// Returns the time of the next step, its demand and its first position.
    pub(super) fn next(&self) -> Option<(u64, DemandId, u64)> {
        let (due, id) = *self.queue.first()?;
        Some((due.max(self.paused_until), id, self.by_demand.get(&id)?.cursor))
    }

    /// Pauses all searches in proportion to the number of agents that a step has examined in vain.
    pub(super) fn pause(&mut self, now: Now, examined: usize) {
        let examined = examined.clamp(1, AGENTS_PER_STEP) as u32;
        self.paused_until = now.plus(STEP_PAUSE * examined / AGENTS_PER_STEP as u32);
    }

    /// Records a step without a result. `rest` is the first position that remains to be examined. Returns true if all
    /// positions have been examined; the search then starts again after `retry`.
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
