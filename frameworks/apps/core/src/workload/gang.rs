//! The attempts of one gang to start all its ranks together. The turns of the gangs are decided in
//! [`gangs`](crate::gangs).

pub(super) mod attempt;
mod declined_offers;
pub(crate) mod placement;
pub(super) mod wait;

use std::time::Duration;

use mezzo_apps_model::Job;
use mezzo_apps_volumes::Volumes;
use mezzo_types::Now;

use self::attempt::Sequel;
use self::wait::GangWait;
use super::Workload;
use crate::cluster::Cluster;
use crate::round::Round;

/// Maximum launch delay, and maximum time for the end of an attempt, through which a run keeps its
/// turn. A later gang would otherwise take the agents of each retry, and a longer time would leave
/// them idle.
pub(crate) const SHORT_DELAY: Duration = Duration::from_secs(60);

impl Workload {
    /// Returns whether a gang's first active run waits only for the end of an attempt's last tasks.
    /// A task may never end, so this holds only for a short time.
    pub fn awaits_teardown(&self, now: Now) -> bool {
        if self.gang_wait.is_teardown_late(now) {
            return false;
        }

        let runs = &self.record.runs;
        let attempt = self.record.attempt.as_ref().zip(self.app().mezzo.job.as_ref());
        attempt.is_some_and(|(attempt, job)| {
            !attempt.is_whole(runs, &self.instances) && !attempt.fails_run(job, runs)
        })
    }

    /// Stops all ranks if a rank is missing for any reason. Counts the attempt once all tasks have
    /// ended.
    pub(super) fn advance_gang(
        &mut self,
        job: &Job,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        for id in attempt::lost_ranks(&self.instances) {
            self.give_up(&id, round, cluster, volumes);
        }

        let runs = &self.record.runs;
        if self.releases.unbind_run(|number| runs.active(number).is_some_and(|run| run.attempt > 0))
        {
            self.save(&mut round.store);
        }

        let is_whole = match &self.record.attempt {
            Some(attempt) => attempt.is_whole(&self.record.runs, &self.instances),
            // The record of the attempt was unreadable.
            None => self.instances().all(attempt::is_live),
        };
        if is_whole {
            return;
        }

        attempt::stop_ranks(&mut self.instances, round, cluster, volumes);
        if self.instances().next().is_some() {
            self.gang_wait.note_teardown(&self.instances.target().app.id, round);
        } else if let Some(attempt) = self.record.attempt.take() {
            let sequel = attempt.conclude(
                job,
                &mut self.record.runs,
                &mut self.instances,
                round,
                cluster,
                volumes,
            );
            let app = &self.instances.target().app;
            match sequel {
                Sequel::Nothing => {
                    self.releases.unbind_run(|_| false);
                    self.gang_wait = GangWait::default();
                }
                Sequel::Retry => self.gang_wait.pause_after_failure(app, round),
                Sequel::Restart => self.gang_wait.pause_briefly(&app.id, round),
            }
            self.save(&mut round.store);
        }
    }
}
