//! The launches that a workload needs next.

use std::sync::Arc;

use mezzo_apps_model::App;

use super::Workload;
use super::target::{Mark, WorkloadKind, active};
use crate::queue::Need;

impl Workload {
    /// Returns the next launches, or `None` if the workload has no use for offers.
    pub fn need(&self) -> Option<Need> {
        let (app, mut count) = self.next_launches();
        if self.record.removed || self.has_given_up(app) {
            return None;
        }

        let unplaced = self.unplaced().next().map(|instance| instance.index);
        if self.awaited_writer.is_some() {
            unplaced?;
            count = 0;
        }

        let may_launch =
            self.instances.target().replacement().is_some() && self.launch_limit(app) > 0;
        let watches_agents =
            self.kind() == WorkloadKind::PerAgent && self.app().instances > 0 && may_launch;
        let has_lost_tasks =
            self.kind() == WorkloadKind::Job && self.instances.count(Mark::Lost) > 0;
        let wants_offers = count > 0
            || watches_agents
            || has_lost_tasks
            || unplaced.is_some()
            || self.seeks_move()
            || self.misfits().next().is_some();
        let delayed = self.delayed_launches();
        if (!wants_offers && delayed == 0) || app.check_expansion().is_err() {
            return None;
        }

        Some(Need {
            app: app.clone(),
            count: if wants_offers { count } else { delayed },
            unplaced,
            tasks: self.instances.counts().tasks,
            is_delayed: !wants_offers,
            is_ready_to_move: self.instances.count(Mark::Leaving) > 0 && self.is_between_moves(),
            has_priority: self.quota.drain.is_some() || self.instances.count(Mark::Placed) > 0,
        })
    }

    /// Returns the number of instances that would start but for their delays.
    pub(super) fn delayed_launches(&self) -> u32 {
        if self.gang_wait.is_paused() {
            self.waiting_ranks()
        } else {
            self.instances.delayed_launches()
        }
    }

    /// Returns the run of a gang that needs an attempt, once all earlier tasks have ended.
    pub fn waiting_gang(&self) -> Option<u64> {
        let is_free = self.app().gang().is_some()
            && self.record.attempt.is_none()
            && self.instances().next().is_none()
            && !self.record.runs.is_abandoned();
        if is_free { self.record.runs.first_active().map(|run| run.number) } else { None }
    }

    /// Returns the size of a [waiting gang](Self::waiting_gang), or else 0.
    pub(super) fn waiting_ranks(&self) -> u32 {
        let app = self.definition_of_run().unwrap_or(self.app());
        self.waiting_gang().and(app.gang()).map_or(0, |gang| gang.size)
    }

    /// Returns the definition of a gang's first active run, if that run has begun.
    pub fn definition_of_run(&self) -> Option<&Arc<App>> {
        self.releases.of_run(self.first_active_run()?.number)
    }

    /// Returns whether `mezzo.restart` forbids launches of `app`. It counts only the failures of
    /// the newest release.
    pub fn has_given_up(&self, app: &App) -> bool {
        self.gave_up() && self.instances.target().matches(app)
    }

    /// Returns the definition and the number of the instances that are due.
    pub(super) fn next_launches(&self) -> (&Arc<App>, u32) {
        let (app, count) = self.missing_launches();
        (app, count.min(self.launch_limit(app)))
    }

    /// Allows only one task of a release until that task has reported the release's digests.
    pub(super) fn launch_limit(&self, app: &App) -> u32 {
        let is_newest = app.config_version() == self.app().config_version();
        if !app.awaits_digest() || !is_newest {
            return u32::MAX;
        }
        let slots = self.instances.marked(Mark::Current).map(|key| self.instances.slot(key));
        let has_first = slots.flat_map(active).any(|instance| {
            instance.app.config_version() == app.config_version()
                && instance.task.started_at.is_none()
                && !instance.is_suspect()
        });
        u32::from(!has_first)
    }

    fn missing_launches(&self) -> (&Arc<App>, u32) {
        let Some(job) = &self.app().mezzo.job else {
            let capacity = self.capacity();
            let counts = self.instances.counts();
            // Above the minimum, the update would stop a stand-in again at once.
            let is_failing = self.record.failures.count() > 0
                && counts.healthy + counts.recovering < capacity.min_in_update
                && !self.app().is_sole_writer();
            return capacity.launches(&self.instances, self.is_stuck || is_failing);
        };

        let retries = self.instances.count(Mark::Vacant) - self.instances.count(Mark::DelayedEmpty);
        match self.instances.target().replacement() {
            Some(app) if job.gang.is_some() => {
                let count = if self.gang_wait.is_paused() { 0 } else { self.waiting_ranks() };
                (self.definition_of_run().unwrap_or(app), count)
            }
            Some(app) if !self.record.runs.is_abandoned() => {
                (app, self.record.runs.missing_slots(job).saturating_add(retries))
            }
            _ => (self.app(), 0),
        }
    }
}
