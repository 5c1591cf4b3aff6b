//! The runs of a job.
//!
//! A waiting run uses the definition that the job has when the run's tasks start. A gang's run then
//! keeps that definition for all attempts; only new `retries` and launch delays apply at once.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_apps_model::api::{Run, RunState};
use mezzo_apps_model::{Job, Overlap, Timestamp};
use mezzo_apps_volumes::Volumes;
use mezzo_instances::Stop;
use serde::{Deserialize, Serialize};

use super::instances::Instances;
use super::slots::SlotKey;
use crate::Goal;
use crate::cluster::Cluster;
use crate::round::Round;

/// Maximum number of active runs. Runs that last longer than their schedule's period would
/// otherwise accumulate. At the limit, a manual run gets 409, and a scheduled run is skipped.
const ACTIVE_MAX: usize = 32;
/// Number of ended runs that are kept.
const ENDED_MAX: usize = 20;
/// A clock that is set back by less than this time repeats no run.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(60);

/// An event that the journal still lacks.
pub(crate) enum RunNews {
    /// The run with this number has reached its final state.
    Ended(u64, RunState),
    /// A scheduled time has got no run, for the cause in this clause.
    Missed(Timestamp, &'static str),
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Runs {
    /// Oldest first.
    runs: Vec<Run>,
    /// For each active run, the number of indexes that have had an instance.
    launched: BTreeMap<u64, u32>,
    /// The variables of the active runs that have any.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    variables: BTreeMap<u64, BTreeMap<String, String>>,
    /// The next scheduled time. Times that pass while no scheduler leads result in one late run.
    due: Option<Timestamp>,
    /// True if the active runs belong to a release that was rolled back. Their tasks may finish,
    /// but no task follows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_abandoned: bool,
    #[serde(skip)]
    news: Vec<RunNews>,
    /// The end of the latest successful run that has left `runs`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dropped_success: Option<Timestamp>,
}

impl Runs {
    pub fn all(&self) -> &[Run] {
        &self.runs
    }

    /// Returns the oldest active run.
    pub fn first_active(&self) -> Option<&Run> {
        self.runs.iter().find(|run| run.state == RunState::Active)
    }

    /// Returns the run that shows the job's state. A run that is queued, or was withdrawn from the
    /// queue, must not hide the run ahead of it.
    pub fn current(&self, job: &Job) -> Option<&Run> {
        if !job.queues_runs() {
            return self.runs.last();
        }
        self.first_active().or_else(|| self.runs.iter().max_by_key(|run| run.ended_at))
    }

    pub fn active(&self, number: u64) -> Option<&Run> {
        self.runs.iter().find(|run| run.number == number && run.state == RunState::Active)
    }

    pub fn active_mut(&mut self, number: u64) -> Option<&mut Run> {
        self.runs.iter_mut().find(|run| run.number == number && run.state == RunState::Active)
    }

    pub fn variables(&self, run: Option<u64>) -> BTreeMap<String, String> {
        run.and_then(|number| self.variables.get(&number)).cloned().unwrap_or_default()
    }

    /// Returns the runs that wait for the end of an earlier run, oldest first.
    pub fn queued(&self, job: &Job) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(move |run| self.is_queued(job, run))
    }

    /// A run that has begun under an earlier definition continues.
    fn is_queued(&self, job: &Job, run: &Run) -> bool {
        job.queues_runs()
            && self.launched.get(&run.number) == Some(&0)
            && self.launched.range(..run.number).next().is_some()
    }

    pub fn last_success(&self) -> Option<Timestamp> {
        self.runs.iter().filter_map(success_time).max().max(self.dropped_success)
    }

    pub fn due(&self) -> Option<Timestamp> {
        self.due
    }

    pub fn take_news(&mut self) -> Vec<RunNews> {
        std::mem::take(&mut self.news)
    }

    /// Adopts a new definition, which also applies to the remaining tasks of active runs, except in
    /// a gang.
    pub fn define(
        &mut self,
        job: &Job,
        is_new: bool,
        instances: &mut Instances,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        self.skip_missed(job, round.time());
        self.end_decided(job, instances, round, cluster, volumes);
        if is_new && job.runs_when_created() {
            self.start(round.time());
        }
    }

    /// Schedules the next run after `time`, and drops the times that have passed.
    pub fn skip_missed(&mut self, job: &Job, time: Timestamp) {
        if let Some(due) = self.due.filter(|due| *due <= time && job.schedule.is_some()) {
            self.news.push(RunNews::Missed(due, "the job was held or being changed"));
        }
        self.due = job.schedule.as_ref().and_then(|schedule| schedule.next_after(time));
    }

    /// Brings the next run forward if it was scheduled while the clock was ahead.
    pub fn correct_clock_jump(&mut self, job: &Job, time: Timestamp) {
        let Some(schedule) = &job.schedule else { return };
        let latest = schedule.next_after(time.plus(CLOCK_TOLERANCE));
        if latest.is_some() && self.due > latest {
            self.due = schedule.next_after(time);
        }
    }

    /// Starts a run if its time has come. Returns false if nothing changed.
    pub fn follow_schedule(
        &mut self,
        job: &Job,
        instances: &mut Instances,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) -> bool {
        let Some(due) = self.due.filter(|due| *due <= round.time()) else { return false };
        let Some(schedule) = &job.schedule else { return false };
        self.due = schedule.next_after(round.time());
        if schedule.next_after(due) != self.due {
            self.news.push(RunNews::Missed(due, "no scheduler could start it in time"));
        }

        if schedule.overlap == Overlap::Replace {
            self.stop(instances, Stop::Retire, round, cluster, volumes);
        }
        let may_start =
            matches!(schedule.overlap, Overlap::Allow | Overlap::Queue) || self.launched.is_empty();
        if !may_start || !self.start(round.time()) {
            self.news.push(RunNews::Missed(due, "an earlier run had not ended"));
        }
        true
    }

    /// Starts a run, or returns false if too many runs are active.
    pub fn start(&mut self, started_at: Timestamp) -> bool {
        if self.launched.len() == ACTIVE_MAX || self.is_abandoned {
            return false;
        }
        let number = self.runs.last().map_or(1, |run| run.number + 1);
        self.runs.push(Run {
            number,
            state: RunState::Active,
            started_at,
            launched_at: None,
            ended_at: None,
            succeeded: 0,
            failed: 0,
            attempt: 0,
            size: 0,
            interruption: None,
            variables: Vec::new(),
            waiting: None,
        });
        self.launched.insert(number, 0);
        true
    }

    /// Like [`start`](Self::start), for a run with its own variables.
    pub fn start_with(
        &mut self,
        started_at: Timestamp,
        variables: BTreeMap<String, String>,
    ) -> bool {
        let has_started = self.start(started_at);
        if has_started
            && !variables.is_empty()
            && let Some(run) = self.runs.last_mut()
        {
            run.variables = variables.keys().cloned().collect();
            self.variables.insert(run.number, variables);
        }
        has_started
    }

    /// Stops one run at a user's request. Returns false if that run is not active.
    pub fn stop_one(
        &mut self,
        number: u64,
        instances: &mut Instances,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) -> bool {
        if !self.launched.contains_key(&number) {
            return false;
        }
        self.end(round.time(), |run| (run.number == number).then_some(RunState::Stopped));
        self.stop_ended(instances, Stop::Requested, round, cluster, volumes);
        true
    }

    pub fn stop(
        &mut self,
        instances: &mut Instances,
        reason: Stop,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        self.end(round.time(), |_| Some(RunState::Stopped));
        self.stop_ended(instances, reason, round, cluster, volumes);
    }

    /// Ends the run of a gang whose attempt has succeeded.
    pub fn succeed(
        &mut self,
        number: u64,
        instances: &mut Instances,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        self.end(round.time(), |run| (run.number == number).then_some(RunState::Succeeded));
        self.stop_ended(instances, Stop::Retire, round, cluster, volumes);
    }

    pub fn abandon(&mut self) {
        self.is_abandoned = !self.launched.is_empty();
    }

    pub fn is_abandoned(&self) -> bool {
        self.is_abandoned
    }

    /// Stops the instances of the ended runs. They outlast a run that ends during a hold.
    pub fn stop_ended(
        &self,
        instances: &mut Instances,
        reason: Stop,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let Some(last) = self.runs.last() else { return };
        let has_ended = |number| number <= last.number && !self.launched.contains_key(&number);
        for id in instances.ids(|instance| instance.run.is_some_and(has_ended)) {
            instances.stop(&id, Goal::Decommissioned, reason, round, cluster, volumes);
        }
    }

    /// Counts the end of a task. Call [`end_decided`](Self::end_decided) afterwards.
    pub fn count(&mut self, number: u64, succeeded: bool) {
        if let Some(run) = self.runs.iter_mut().find(|run| run.number == number) {
            *(if succeeded { &mut run.succeeded } else { &mut run.failed }) += 1;
        }
    }

    /// Returns the number of new indexes that may start now.
    pub fn missing_slots(&self, job: &Job) -> u32 {
        self.runs.iter().map(|run| self.room(job, run)).fold(0, u32::saturating_add)
    }

    /// Returns the slot that [`take_slot`](Self::take_slot) would take.
    pub fn next_slot(&self, job: &Job) -> Option<SlotKey> {
        let number = self.runs.iter().find(|run| self.room(job, run) > 0)?.number;
        Some((Some(number), *self.launched.get(&number)?))
    }

    pub fn take_slot(&mut self, job: &Job) -> Option<SlotKey> {
        let (run, index) = self.next_slot(job)?;
        self.launched.insert(run?, index + 1);
        Some((run, index))
    }

    fn room(&self, job: &Job, run: &Run) -> u32 {
        if self.is_queued(job, run) {
            return 0;
        }
        let allowed = job.completions.min(run.succeeded.saturating_add(job.parallelism));
        self.launched.get(&run.number).map_or(0, |launched| allowed.saturating_sub(*launched))
    }

    /// Ends the runs that have succeeded or failed.
    pub fn end_decided(
        &mut self,
        job: &Job,
        instances: &mut Instances,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let active_count = self.launched.len();
        self.end(round.time(), |run| outcome(job, run));
        if self.launched.len() < active_count {
            self.stop_ended(instances, Stop::Retire, round, cluster, volumes);
        }
    }

    /// Ends the active runs that have an outcome.
    fn end(&mut self, time: Timestamp, outcome: impl Fn(&Run) -> Option<RunState>) {
        for run in self.runs.iter_mut().filter(|run| run.state == RunState::Active) {
            let Some(state) = outcome(run) else { continue };
            run.state = state;
            run.ended_at = Some(time);
            self.launched.remove(&run.number);
            self.variables.remove(&run.number);
            self.news.push(RunNews::Ended(run.number, state));
        }

        self.is_abandoned &= !self.launched.is_empty();

        self.drop_oldest();
    }

    /// Drops the runs that ended first. The last run stays, because it has the highest number.
    fn drop_oldest(&mut self) {
        let excess = self.runs.len().saturating_sub(self.launched.len() + ENDED_MAX);
        let earlier = self.runs.iter().rev().skip(1);
        let mut ends = Vec::from_iter(earlier.filter_map(|run| Some((run.ended_at?, run.number))));
        ends.sort_unstable();
        ends.truncate(excess);

        let is_dropped = |run: &mut Run| ends.iter().any(|(_, number)| *number == run.number);
        for run in self.runs.extract_if(.., is_dropped) {
            self.dropped_success = self.dropped_success.max(success_time(&run));
        }
    }
}

fn success_time(run: &Run) -> Option<Timestamp> {
    if run.state == RunState::Succeeded { run.ended_at } else { None }
}

fn outcome(job: &Job, run: &Run) -> Option<RunState> {
    // An attempt decides its own success, because it keeps the size with which it began.
    if job.gang.is_none() && run.succeeded >= job.completions {
        Some(RunState::Succeeded)
    } else if run.failed > job.retries {
        Some(RunState::Failed)
    } else {
        None
    }
}
