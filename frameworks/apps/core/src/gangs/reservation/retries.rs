//! The room that gangs keep between two attempts of a run.
//!
//! Small tasks would take the resources of the ranks during the launch delay, and each failure
//! would then cost a whole reservation. These rooms do not overlap, and end soon, so any number of
//! gangs may keep them.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_apps_model::{PathId, Timestamp};
use mezzo_types::Now;

use super::holder::Holder;
use crate::gangs::run_queue::RunQueue;
use crate::gangs::trial::Places;
use crate::workload::Workload;
use crate::workload::gang::SHORT_DELAY;

/// Time for which a room is kept. It covers the end of the ranks, and a short launch delay.
const KEEPING_TIME: Duration = SHORT_DELAY.saturating_mul(2);

#[derive(Default)]
pub(super) struct Retries {
    /// The places of each whole attempt, with the request of its run.
    running: BTreeMap<PathId, (Timestamp, Places)>,
    /// The gangs between two attempts, each with the time at which it gives its room up.
    waiting: BTreeMap<PathId, (Holder, u64)>,
}

impl Retries {
    /// Follows the change of a workload. Call this after the queue has that change.
    pub fn update(&mut self, now: Now, id: &PathId, job: Option<&Workload>, queue: &RunQueue) {
        let gang = job.filter(|job| job.app().gang().is_some());
        let Some((job, run)) = gang.and_then(|job| Some((job, job.first_active_run()?))) else {
            self.running.remove(id);
            self.waiting.remove(id);
            return;
        };

        let request = run.started_at;
        let running = self.running.remove(id).filter(|(own, _)| *own == request);
        let waiting = self.waiting.remove(id).filter(|(own, _)| own.requested_at == request);
        if let Some(app) = queue.due_app(id) {
            let begun = running.map(|(_, places)| {
                let mut holder = Holder::new(app.clone(), request, now.into());
                holder.set_places(places);
                (holder, now.plus(KEEPING_TIME))
            });
            self.waiting.extend(waiting.or(begun).map(|room| (id.clone(), room)));
        } else if job.instances().next().is_some() {
            self.running.insert(id.clone(), running.unwrap_or_else(|| (request, places_of(job))));
        }
    }

    pub fn has_room(&self, id: &PathId) -> bool {
        self.waiting.contains_key(id)
    }

    /// Returns the gangs that keep their rooms.
    pub fn holders(&self, now: Now) -> impl Iterator<Item = &Holder> {
        let kept = self.waiting.values().filter(move |(_, until_ns)| !now.reached(*until_ns));
        kept.map(|(holder, _)| holder)
    }
}

fn places_of(gang: &Workload) -> Places {
    let mut places = Places::new();
    for rank in gang.instances() {
        *places.entry(rank.agent.id.clone()).or_default() += 1;
    }
    places
}
