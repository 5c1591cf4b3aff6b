//! The controller of one app or job. It compares the instances with the definition that is in
//! effect, stops surplus instances, and reports the missing instances to the launch queue.

mod adoption;
mod demands;
mod deploy_run;
mod evacuation;
mod external_volumes;
mod failed_starts;
mod failures;
mod growth;
mod instances;
mod launch;
mod problems;
mod quota;
mod rebalance;
mod replacements;
mod report;
mod resize;
mod rollout;
mod runs;
mod scale_order;
mod scaling;
mod silence;
mod slots;
mod spares;
mod stable;
mod target;
mod tasks;
mod unreachable;

use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_model::{App, PathId, Promote, Timestamp};
use mezzo_instances::Stop;
use mezzo_toolkit::Placement;
use serde::{Deserialize, Serialize};

use failed_starts::FailedStarts;
pub use failures::Failure;
use failures::Failures;
use instances::Instances;
use quota::QuotaState;
use rebalance::Rebalance;
use replacements::Replacements;
pub(crate) use report::counted;
use rollout::Capacity;
use runs::Runs;
use scale_order::StopOrder;
pub(crate) use scale_order::volumes_to_reclaim;
use scaling::Scaling;
use target::{Kind, Mark, Target};

use crate::autoscaler::Autoscaler;
use crate::catalog::VersionCache;
use crate::context::Context;
use crate::store::Table;
use crate::timers::{AppTimer, Timer};
use crate::volume_writers::Writer;
use crate::{Error, Goal, Instance, RestoreError};

/// Upper bound on `minHealthyTime` outside an update. No old instance is at stake, so only an
/// immediate crash matters.
const FIRST_HEALTHY_TIME_MAX: Duration = Duration::from_secs(1);
/// Longest wait for a job's schedule. Timers are monotonic, and the wall clock can jump.
const SCHEDULE_WAIT_MAX: Duration = Duration::from_secs(60);

/// The stored part of a [`Workload`].
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct WorkloadRecord {
    id: PathId,
    target: Timestamp,
    stable: Option<Timestamp>,
    /// Versions of the configurations that worked before `stable`, oldest first.
    #[serde(default)]
    earlier: Vec<Timestamp>,
    /// The version to which a rollback returns, until the target is stable.
    #[serde(default)]
    restores: Option<Timestamp>,
    /// True if the app no longer exists. The workload remains until its tasks have ended.
    removed: bool,
    #[serde(rename = "hold")]
    pause: Option<Pause>,
    failures: Failures,
    runs: Runs,
    /// Set while the app is autoscaled and not stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    scaling: Option<Scaling>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rebalance: Option<Rebalance>,
    #[serde(default, skip_serializing_if = "Replacements::is_empty")]
    replacements: Replacements,
}

/// The reason why an update waits for its promotion.
#[derive(PartialEq, Serialize, Deserialize)]
enum Pause {
    Canaries,
    #[serde(rename = "Paused")]
    Failure(String),
}

/// The state of an app's part in a deployment.
pub(crate) enum Progress {
    Ongoing,
    Complete,
    Failed(String),
}

/// Enforces `progressDeadline` and `maxFailures` during a deployment.
#[derive(Default)]
struct Watch {
    /// Highest number of available new instances so far.
    best: u32,
    is_overdue: bool,
}

pub(crate) struct Workload {
    record: WorkloadRecord,
    instances: Instances,
    /// The last definition that is known to work.
    stable: Option<Arc<App>>,
    watch: Option<Watch>,
    resize: Option<resize::Attempt>,
    failed_starts: FailedStarts,
    quota: QuotaState,
    awaited_writer: Option<Writer>,
    autoscaler: Autoscaler,
}

impl Workload {
    /// Creates a workload that counts as removed until [`set_target`](Self::set_target).
    pub fn new(app: &Arc<App>) -> Workload {
        let record = WorkloadRecord { id: app.id.clone(), removed: true, ..Default::default() };
        let instances = Instances::new(Target::new(app.clone(), app.instances, None));
        let resize = resize::Attempt::of(app);
        Workload {
            record,
            instances,
            stable: None,
            watch: None,
            resize,
            failed_starts: FailedStarts::default(),
            quota: QuotaState::default(),
            awaited_writer: None,
            autoscaler: Autoscaler::default(),
        }
    }

    pub fn restore(
        record: WorkloadRecord,
        versions: &mut VersionCache,
        cx: &mut Context,
    ) -> Result<Workload, RestoreError> {
        let app = versions.get(&record.id, record.target)?;
        let stable = record.stable.map(|version| versions.get(&record.id, version)).transpose()?;
        let mut workload = Workload { record, stable, ..Workload::new(&app) };
        workload.aim_at(app, cx);
        Ok(workload)
    }

    pub fn id(&self) -> &PathId {
        &self.record.id
    }

    /// Returns the definition that is in effect.
    pub fn app(&self) -> &Arc<App> {
        &self.instances.target().app
    }

    fn kind(&self) -> Kind {
        self.instances.target().kind
    }

    /// Puts a definition into effect. A rollback, which `restores` an earlier version, skips the
    /// canaries.
    pub fn set_target(&mut self, app: &Arc<App>, restores: Option<Timestamp>, cx: &mut Context) {
        let is_new = std::mem::take(&mut self.record.removed);
        if !is_new && app.version == self.app().version {
            return;
        }

        self.end_rebalance(None, cx);
        self.record.rebalance = None;
        self.carry_count_over(app, is_new, cx);
        if restores.is_some() || !app.same_configuration(self.app()) {
            self.record.restores = restores;
        }

        // The failures of a version that ran nowhere say nothing about the agents.
        if !self.instances.iter().any(|instance| self.serves(instance)) {
            self.failed_starts = FailedStarts::default();
        }

        let has_canaries = app.mezzo.canary > Some(0);
        if !self.instances.target().matches(app) {
            let has_old_instances = self.is_update(app) && self.app().instances > 0;
            let waits = has_canaries && has_old_instances && restores.is_none();
            self.record.pause = waits.then_some(Pause::Canaries);
        } else if !has_canaries && self.record.pause == Some(Pause::Canaries) {
            self.record.pause = None;
        }

        self.resize = resize::Attempt::of(app);
        self.quota.shortage = None;
        self.record.failures.reset();
        if let Some(job) = &app.mezzo.job {
            self.record.runs.define(job, is_new, &mut self.instances, cx);
            if job.run_on_deploy {
                self.start_deploy_run(app, is_new, cx);
            }
        }

        self.aim_at(app.clone(), cx);
        self.leave_excluded_agents(cx);
        self.save(cx);
    }

    /// Stops the instances of an app with one instance per agent that its constraints no longer
    /// allow.
    fn leave_excluded_agents(&mut self, cx: &mut Context) {
        if self.kind() != Kind::PerAgent {
            return;
        }
        let app = self.app();
        let rules = Placement::new([app.plain_constraints(), app.pattern_constraints()].concat());
        for id in self.instances.ids(|instance| !rules.check(&instance.agent, 1).is_empty()) {
            self.instances.stop(&id, Goal::Decommissioned, Stop::Retire, cx);
        }
    }

    /// Stops all instances for good. `goal` decides the fate of their volumes.
    pub fn remove(&mut self, goal: Goal, cx: &mut Context) {
        if self.record.removed {
            return;
        }

        // A later app with fewer instances must get the volumes that ran last.
        scale_order::put_first(&mut self.instances, &[], cx);

        self.record = Workload::new(self.app()).record;
        self.stable = None;
        self.awaited_writer = None;
        for id in self.instances.ids(|_| true) {
            self.instances.stop(&id, goal, Stop::Requested, cx);
        }
        self.set_schedule_timer(cx);
        self.save(cx);
    }

    /// Keeps the volumes that would be destroyed when their tasks end.
    pub fn keep_volumes(&mut self, cx: &mut Context) {
        let is_doomed =
            |instance: &Instance| instance.is_resident() && instance.goal == Goal::Decommissioned;
        for id in self.instances.ids(is_doomed) {
            self.instances.edit(&id, cx, |instance| instance.goal = Goal::Kept);
        }
    }

    fn stop_order(&self) -> StopOrder {
        StopOrder::new(&self.instances, self.stable.as_deref())
    }

    /// Returns the instances with volumes that stop if the app is scaled to `count`.
    pub fn stopped_by_scaling(&self, count: u32) -> Vec<&Instance> {
        if self.kind() != Kind::Resident {
            return Vec::new();
        }
        let slots = self.stop_order().surplus_slots(&self.instances, count);
        let instances = slots.into_iter().flat_map(|key| self.instances.slot(key));
        instances.filter(|instance| instance.goal == Goal::Running).collect()
    }

    /// Returns the stopped instances that start again if the app is scaled to `count`.
    pub fn resumed_by_scaling(&self, count: u32) -> Vec<&Instance> {
        let replaced = self.record.replacements.waiting(&self.instances).count() as u32;
        let missing = count.saturating_sub(self.instances.count(Mark::Member) + replaced);
        scale_order::instances_to_resume(&self.instances, missing)
    }

    /// Returns the instances of a removed app whose volumes are kept once their tasks have ended.
    pub fn keeping(&self) -> Vec<&Instance> {
        self.instances.keeping()
    }

    pub fn is_removed(&self) -> bool {
        self.record.removed
    }

    /// Returns whether nothing is left of a removed app.
    pub fn has_ended(&self) -> bool {
        self.record.removed && self.instances.iter().next().is_none()
    }

    /// Starts or ends the enforcement of the deployment's limits.
    pub fn watch(&mut self, is_watched: bool, cx: &mut Context) {
        self.watch = is_watched.then(Watch::default);
        self.restart_deadline(cx);
    }

    pub fn pause(&mut self, reason: String, cx: &mut Context) {
        self.set_pause(Some(Pause::Failure(reason)), cx);
    }

    pub fn promote(&mut self, cx: &mut Context) -> Result<(), Error> {
        self.record.pause.as_ref().ok_or_else(|| Error::NothingToPromote(self.id().clone()))?;
        self.record.failures.reset();
        self.set_pause(None, cx);
        Ok(())
    }

    pub fn reset_failures(&mut self, cx: &mut Context) {
        self.record.failures.reset();
        self.save(cx);
    }

    /// Acts on the changes since the last call.
    pub fn converge(&mut self, cx: &mut Context) -> Progress {
        let delay = Some(self.delay(cx.now)).filter(|delay| !delay.is_zero());
        self.set_timer(AppTimer::Backoff, delay, cx);
        if self.record.removed {
            let is_complete = self.instances.iter().all(Instance::may_stop_later);
            return if is_complete { Progress::Complete } else { Progress::Ongoing };
        }

        if self.awaits_promotion() && self.app().mezzo.promote == Some(Promote::Auto) {
            self.set_pause(None, cx);
        }
        if self.record.pause.is_none()
            && self.resize.take_if(|attempt| !attempt.advance(&self.instances, cx)).is_some()
        {
            self.aim_at(self.app().clone(), cx);
        }

        self.advance_rebalance(cx);
        self.end_replacements(cx);
        if self.kind() != Kind::Job {
            let mut capacity = self.capacity();
            if self.must_stop_first(cx) {
                capacity.min_healthy = 0;
            }
            let order = self.stop_order();
            rollout::converge(&mut self.instances, capacity, order, &self.record.replacements, cx);
        }

        self.awaited_writer = self.find_awaited_writer(cx);
        self.update_stable(cx);
        self.forget_past_limits(cx.now);

        let is_complete = match self.kind() {
            Kind::Job => !self.lacks_deploy_run(),
            _ => self.capacity().is_reached(&self.instances) || self.is_within_bounds(),
        };
        let done = self.instances.count(Mark::Done);
        if is_complete {
            // Without instances, the update has shown nothing.
            if self.record.pause.is_some() && self.is_proven() {
                self.set_pause(None, cx);
            }
            self.watch(false, cx);
            return Progress::Complete;
        }

        // Only a new maximum of available instances counts as progress.
        if let Some(watch) = self.watch.as_mut().filter(|watch| done > watch.best) {
            watch.best = done;
            self.restart_deadline(cx);
        }
        self.exceeded_limit().map_or(Progress::Ongoing, Progress::Failed)
    }

    pub fn handle_timer(&mut self, timer: AppTimer, cx: &mut Context) {
        match timer {
            AppTimer::Rebalance => self.handle_rebalance_timeout(cx),
            _ if self.is_frozen(cx) => {}
            AppTimer::Backoff => {}
            AppTimer::Resize => {
                if self.resize.take_if(|attempt| attempt.awaits_agents()).is_some() {
                    self.aim_at(self.app().clone(), cx);
                    self.restart_deadline(cx);
                }
            }
            AppTimer::ProgressDeadline => {
                // The new version is not to blame while it waits for a user, a master, an agent, or
                // the end of old tasks.
                let is_excused = self.awaits_promotion()
                    || !cx.is_subscribed()
                    || self.awaits_silent_agents()
                    || self.resize.as_ref().is_some_and(resize::Attempt::awaits_agents)
                    || self.instances.counts().unconfirmed > 0
                    || self.instances.count(Mark::Done)
                        >= self.capacity().desired.max(self.instances.target().count.min(1));
                match &mut self.watch {
                    Some(watch) if !is_excused => watch.is_overdue = true,
                    _ => self.restart_deadline(cx),
                }
            }
            AppTimer::Schedule => {
                if let Some(job) = &self.app().clone().mezzo.job
                    && self.record.runs.follow_schedule(job, &mut self.instances, cx)
                {
                    self.save(cx);
                }
                self.set_schedule_timer(cx);
            }
        }
    }

    /// Returns whether the scheduler must neither start nor stop instances by its own decision.
    fn is_frozen(&self, cx: &Context) -> bool {
        cx.engine.holds.contains(self.id()) || cx.config.no_launches
    }

    fn capacity(&self) -> Capacity {
        let canaries = match self.record.pause {
            Some(Pause::Canaries) => self.app().mezzo.canary.unwrap_or(0),
            _ => 0,
        };
        Capacity::new(&self.instances, canaries)
    }

    /// Returns whether an instance has the target's configuration and receives requests.
    fn serves(&self, instance: &Instance) -> bool {
        instance.is_ready() && self.instances.target().is_current(instance)
    }

    fn awaits_promotion(&self) -> bool {
        self.record.pause == Some(Pause::Canaries)
            && self.capacity().canaries > 0
            && self.instances.count(Mark::Done) >= self.capacity().canaries
    }

    /// Returns whether `app` replaces instances that are known to work.
    fn is_update(&self, app: &App) -> bool {
        let stable = self.stable.as_ref().filter(|stable| stable.instances > 0);
        stable.is_some_and(|stable| stable.config_version() != app.config_version())
    }

    fn set_pause(&mut self, pause: Option<Pause>, cx: &mut Context) {
        self.record.pause = pause;
        self.aim_at(self.app().clone(), cx);
        self.watch(self.watch.is_some(), cx);
        self.save(cx);
    }

    fn aim_at(&mut self, app: Arc<App>, cx: &mut Context) {
        let wanted = app.mezzo.min_healthy_time.unwrap_or_default().0;
        let replaces_instances =
            self.is_update(&app) || self.instances.iter().any(|instance| instance.is_foreign);
        let min_healthy_time =
            if replaces_instances { wanted } else { wanted.min(FIRST_HEALTHY_TIME_MAX) };

        let fallback = if self.record.pause.is_some() {
            Some(self.stable.as_ref().unwrap_or(&app).clone())
        } else if self.resize.is_some() {
            Some(app.clone())
        } else {
            None
        };

        let count = self.autoscaled_count().unwrap_or(app.instances);
        self.instances.set_target(Target::new(app, count, fallback), min_healthy_time);
        self.set_schedule_timer(cx);
    }

    fn restart_deadline(&self, cx: &mut Context) {
        let deadline = if self.watch.is_some() { self.app().mezzo.progress_deadline } else { None };
        let delay = deadline.map(|deadline| deadline.0).filter(|delay| !delay.is_zero());
        self.set_timer(AppTimer::ProgressDeadline, delay, cx);
    }

    fn set_schedule_timer(&mut self, cx: &mut Context) {
        if let Some(job) = &self.instances.target().app.mezzo.job {
            self.record.runs.correct_clock_jump(job, cx.time());
        }
        let delay = self.record.runs.due().map(|due| due.since(cx.time()).min(SCHEDULE_WAIT_MAX));
        self.set_timer(AppTimer::Schedule, delay, cx);
    }

    fn set_timer(&self, timer: AppTimer, delay: Option<Duration>, cx: &mut Context) {
        cx.set_timer(Timer::App(self.id().clone(), timer), delay);
    }

    fn save(&mut self, cx: &mut Context) {
        self.record.target = self.app().version;
        self.record.stable = self.stable.as_ref().map(|stable| stable.version);
        cx.store.put(Table::Workloads, self.id(), &self.record);
    }
}
