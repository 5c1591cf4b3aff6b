//! The controller of one app or job. It compares the instances with the definition that is in
//! effect, stops surplus instances, and reports the missing instances to the launch queue.

mod adoption;
mod conditions;
mod crashes;
mod delays;
mod demands;
mod evacuation;
mod external_volumes;
mod failed_starts;
mod failures;
pub(crate) mod gang;
mod growth;
mod inputs;
mod instances;
mod launch;
mod launch_checks;
mod migration;
mod need;
mod places;
mod pulls;
mod quota;
mod rebalance;
mod regression;
mod releases;
mod replacements;
mod report;
mod resize;
mod response_check;
mod rollout;
mod runs;
mod scale_order;
mod scaling;
mod silence;
mod slots;
mod spares;
mod target;
mod tasks;
mod unreachable;
mod watched_tasks;

use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_model::api::{RunCommand, RunState};
use mezzo_apps_model::routing::{Counts, Sample};
use mezzo_apps_model::{App, OneOff, PathId, Promote, Timestamp};
use mezzo_apps_volumes::Volumes;
use mezzo_instances::Stop;
use mezzo_proto::v1::TaskState;
use mezzo_toolkit::Placement;
use serde::{Deserialize, Serialize};

pub(crate) use crashes::last_failure;
use delays::DelayChange;
pub(crate) use demands::{PLACE_DEMANDS_MAX, may_preempt_anywhere};
use failed_starts::FailedStarts;
pub use failures::Failure;
use failures::Failures;
use gang::attempt::GangAttempt;
use gang::wait::GangWait;
pub(crate) use inputs::{AppInputs, CompletionInputs};
use instances::Instances;
pub(crate) use launch::{LaunchOrder, check_machine};
use launch_checks::LaunchChecks;
use places::PlaceSearch;
use pulls::Pulls;
use quota::QuotaState;
use rebalance::Rebalancing;
use releases::{Releases, ReleasesRecord};
use replacements::Replacements;
use response_check::ResponseCheck;
use rollout::Capacity;
pub(crate) use rollout::min_healthy_in_update;
pub(crate) use runs::RunNews;
use runs::Runs;
use scale_order::StopOrder;
pub(crate) use scale_order::volumes_to_reclaim;
use scaling::Scaling;
use target::{Mark, RolloutPhase, Target, WorkloadKind};
pub(crate) use tasks::CommitAnswer;

use crate::autoscaler::Autoscaler;
use crate::built_images::ImageView;
use crate::catalog::VersionCache;
use crate::cluster::Cluster;
use crate::peerings::Peerings;
use crate::reservation_id::InstanceEngine;
use crate::round::Round;
use crate::store::{Store, Table};
use crate::timers::{AppTimer, Timer};
use crate::volume_writers::Writer;
use crate::{Config, Goal, Instance, InstanceId, LaunchCheck, Pull, RestoreError, Transition};

/// Time without a launch after which the stable release fills the empty slots. The master needs 5 s
/// to rescind the offers of other frameworks.
const STAND_IN_DELAY: Duration = Duration::from_secs(10);
/// Longest wait for a job's schedule. Timers are monotonic, and the wall clock can jump.
const SCHEDULE_WAIT_MAX: Duration = Duration::from_secs(60);
/// Time for which the job of `mezzo app run --detach` outlasts its run.
const DETACHED_RETENTION: Duration = Duration::from_secs(3600);

/// The stored part of a [`Workload`].
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct WorkloadRecord {
    id: PathId,
    #[serde(flatten)]
    releases: ReleasesRecord,
    /// True if the app no longer exists. The workload remains until its tasks have ended.
    removed: bool,
    failures: Failures,
    runs: Runs,
    /// Set from the COMMIT of a gang until all its tasks have ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    attempt: Option<GangAttempt>,
    /// Set while the app is autoscaled and not stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    scaling: Option<Scaling>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rebalance: Option<Rebalancing>,
    #[serde(default, skip_serializing_if = "Replacements::is_empty")]
    replacements: Replacements,
    /// The state of the app's dependencies and volumes at its last completion.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "basis")]
    inputs: Option<CompletionInputs>,
    /// Set while the newest release is an update that its responses can fail.
    #[serde(skip_serializing_if = "Option::is_none")]
    response_check: Option<ResponseCheck>,
}

/// The state of an app's part in a deployment.
pub(crate) enum DeploymentProgress {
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
    releases: Releases,
    /// True if the newest release has not started an instance for [`STAND_IN_DELAY`].
    is_stuck: bool,
    search: PlaceSearch,
    /// True until the instances have been compared with the constraints.
    may_have_excluded_agents: bool,
    watch: Option<Watch>,
    resize: Option<resize::ResizeAttempt>,
    failed_starts: FailedStarts,
    gang_wait: GangWait,
    quota: QuotaState,
    awaited_writer: Option<Writer>,
    autoscaler: Autoscaler,
    /// True if a task has completed in this round, so that `inputs` is out of date.
    has_new_completion: bool,
}

impl Workload {
    /// Creates a workload that counts as removed until [`define`](Self::define).
    pub fn new(app: &Arc<App>) -> Workload {
        let record = WorkloadRecord { id: app.id.clone(), removed: true, ..Default::default() };
        let releases = Releases::new(app.clone());
        let instances = Instances::new(Target::new(&releases, app.instances, false));
        let resize = resize::ResizeAttempt::of(app);
        Workload {
            record,
            instances,
            releases,
            is_stuck: false,
            may_have_excluded_agents: true,
            search: PlaceSearch::default(),
            watch: None,
            resize,
            failed_starts: FailedStarts::default(),
            gang_wait: GangWait::default(),
            quota: QuotaState::default(),
            awaited_writer: None,
            autoscaler: Autoscaler::default(),
            has_new_completion: false,
        }
    }

    /// Reads a record. Restore the instances next, and then [update the
    /// target](Self::update_target).
    pub fn restore(
        mut record: WorkloadRecord,
        versions: &mut VersionCache,
    ) -> Result<Workload, RestoreError> {
        let releases =
            Releases::restore(&record.id, std::mem::take(&mut record.releases), versions)?;
        let app = releases.newest().clone();
        Ok(Workload { record, releases, ..Workload::new(&app) })
    }

    pub fn id(&self) -> &PathId {
        &self.record.id
    }

    pub fn releases(&self) -> &Releases {
        &self.releases
    }

    /// Returns the app's current definition.
    pub fn app(&self) -> &Arc<App> {
        &self.instances.target().app
    }

    fn kind(&self) -> WorkloadKind {
        self.instances.target().kind
    }

    /// Puts a definition into effect. `transition` has the conditions, if the release is new.
    pub fn define(
        &mut self,
        app: &Arc<App>,
        transition: &Transition,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let is_new = std::mem::take(&mut self.record.removed);
        if !is_new && app.version == self.app().version {
            return;
        }

        self.end_rebalance(None, round, cluster, volumes);
        self.record.rebalance = None;
        self.carry_count_over(app, is_new, round);
        if let Some(job) = &app.mezzo.job {
            let runs_now = is_new && transition.restores.is_none();
            self.record.runs.define(job, runs_now, &mut self.instances, round, cluster, volumes);
        }

        if is_new || app.config_version() != self.app().config_version() {
            self.begin_release(app, transition, round, cluster, volumes);
        } else {
            self.releases.configure(app.clone());
            // Scaling must not save a release that is about to fail.
            if self.watch.is_some() {
                self.record.failures.resume();
            } else {
                self.record.failures.reset();
            }
        }

        // The completions of other releases stay, because a rollback may need them.
        if !app.may_complete() {
            let is_void = |old: &Instance| {
                old.has_completed() && old.app.config_version() == app.config_version()
            };
            for id in self.instances.ids(is_void) {
                self.instances.forget(&id, round, cluster);
            }
        }

        self.resize = resize::ResizeAttempt::of(app);
        self.quota.shortage = None;
        self.gang_wait.reset_delay();
        self.instances.change_delays(DelayChange::ResetAll, round.now);
        self.releases_changed(round, &mut cluster.peerings);
        // The `unreachableStrategy` may be new.
        for instance in self.instances.iter().filter(|instance| instance.is_unreachable()) {
            self.instances.set_timer(instance, round, cluster, volumes);
        }
    }

    fn begin_release(
        &mut self,
        app: &Arc<App>,
        transition: &Transition,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        // The failures of a version that ran nowhere say nothing about the agents.
        if !self.instances.iter().any(|instance| self.serves(instance)) {
            self.failed_starts = FailedStarts::default();
        }
        self.record.failures.reset();
        self.search = PlaceSearch::default();
        self.restart_stand_in_delay(round);

        let was_migrating = self.releases.conditions.needs_run;
        self.releases.push(app.clone(), transition.restores, transition.after.clone());
        self.releases.conditions.needs_run |= transition.repeats && app.mezzo.runs_on_deploy();
        if self.releases.conditions.needs_run {
            // The success of an earlier run must not count for this release.
            self.record.runs.stop(&mut self.instances, Stop::Retire, round, cluster, volumes);
            self.record.runs.start(round.time());
        } else if was_migrating {
            self.record.runs.abandon();
        }

        let check = self
            .record
            .response_check
            .take()
            .map(|own| own.pass_on(&self.instances, round, cluster, volumes));
        if transition.checks_responses && ResponseCheck::applies_to(&self.releases) {
            self.record.response_check = Some(check.unwrap_or_default());
        }
    }

    /// Stops the instances of an app with one instance per agent that its constraints no longer
    /// allow. A mistyped constraint must not end the app.
    fn leave_excluded_agents(
        &mut self,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        if self.kind() != WorkloadKind::PerAgent || self.releases.conditions.are_limiting() {
            self.may_have_excluded_agents = false;
            return;
        }

        let app = self.app();
        let rules = Placement::new([app.plain_constraints(), app.pattern_constraints()].concat());
        let is_excluded = |Instance { agent, .. }: &Instance| {
            rules.check(agent, 1).iter().any(|mismatch| !agent.may_lack_facts_for(mismatch))
        };
        let has_excluded =
            self.instances().any(|old| is_excluded(old) && old.goal == Goal::Running);
        let works = |instance: &Instance| {
            !is_excluded(instance) && self.instances.target().counts_as_healthy(instance)
        };
        let may_serve = self.releases.is_update() || self.instances().any(Instance::is_ready);
        if has_excluded && may_serve && !self.instances().any(works) {
            return;
        }

        self.may_have_excluded_agents = false;
        for id in self.instances.ids(is_excluded) {
            self.instances.stop(&id, Goal::Decommissioned, Stop::Retire, round, cluster, volumes);
        }
    }

    /// Stops all instances for good. `goal` decides the fate of their volumes.
    pub fn remove(
        &mut self,
        goal: Goal,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        if self.record.removed {
            return;
        }

        // A later app with fewer instances must get the volumes that ran last.
        scale_order::put_first(&mut self.instances, &[], round, cluster, volumes);

        self.record = Workload::new(self.app()).record;
        self.releases = Releases::new(self.app().clone());
        self.search = PlaceSearch::default();
        self.watch = None;
        self.awaited_writer = None;
        cluster.peerings.undefine(self.id());
        for id in self.instances.ids(|_| true) {
            match goal {
                Goal::Decommissioned => self.instances.wipe(&id, round, cluster, volumes),
                _ => self.instances.stop(&id, goal, Stop::Requested, round, cluster, volumes),
            }
        }
        self.set_schedule_timer(round);
        self.save(&mut round.store);
    }

    /// Keeps the volumes that would be destroyed when their tasks end.
    pub fn keep_volumes(
        &mut self,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let is_doomed =
            |instance: &Instance| instance.is_resident() && instance.goal == Goal::Decommissioned;
        for id in self.instances.ids(is_doomed) {
            volumes.spare(&id);
            self.instances
                .edit(&id, round, cluster, volumes, |instance| instance.goal = Goal::Kept);
        }
    }

    fn stop_order(&self) -> StopOrder {
        StopOrder::new(&self.instances, self.releases.stable().map(Arc::as_ref))
    }

    /// Returns the instances with volumes that stop if the app is scaled to `count`.
    pub fn stopped_by_scaling(&self, count: u32) -> Vec<&Instance> {
        if self.kind() != WorkloadKind::Resident {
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
    pub fn watch(&mut self, is_watched: bool, round: &mut Round) {
        self.watch = is_watched.then(Watch::default);
        self.restart_deadline(round);
    }

    /// Keeps a failed release and the old instances as they are.
    pub fn pause(&mut self, reason: String, round: &mut Round, peerings: &mut Peerings) {
        self.releases.conditions.failure = Some(reason);
        self.releases_changed(round, peerings);
    }

    /// Stops instances, which are replaced once the workload converges again.
    pub fn suspend(
        &mut self,
        ids: &[InstanceId],
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        for id in ids {
            self.instances.stop(id, Goal::Running, Stop::Failed, round, cluster, volumes);
        }
    }

    /// Keeps the release that a rollback leaves from starting again.
    pub fn keep_stopped(&mut self, round: &mut Round, peerings: &mut Peerings) {
        self.releases.keep_stopped();
        self.review_stand_in(round, peerings);
    }

    /// Ends the wait for another app.
    pub fn dependency_deployed(&mut self, id: &PathId, round: &mut Round, peerings: &mut Peerings) {
        self.releases.conditions.after.remove(id);
        self.releases_changed(round, peerings);
    }

    pub fn promote(&mut self, round: &mut Round, peerings: &mut Peerings) {
        self.releases.conditions.promote();
        self.retry_responses(round);
        self.reset_failures(round);
        self.releases_changed(round, peerings);
    }

    pub fn reset_failures(&mut self, round: &mut Round) {
        self.gang_wait.reset_delay();
        self.instances.change_delays(DelayChange::ResetAll, round.now);
        self.record.failures.reset();
        self.save(&mut round.store);
    }

    /// Lets the limits of the deployment begin again, but keeps the launch delays.
    pub fn excuse_failures(&mut self, round: &mut Round) {
        self.record.failures.reset();
        self.retry_responses(round);
        self.watch(self.watch.is_some(), round);
        self.save(&mut round.store);
    }

    /// Returns the old and the new release, while the routers should compare them.
    pub fn compared(&self) -> Option<[Timestamp; 2]> {
        self.record.response_check.as_ref().filter(|check| check.is_comparing())?;
        Some([self.releases.stable()?, self.app()].map(|app| app.config_version()))
    }

    /// Returns the newest release, if its responses have failed it.
    pub fn rejected_release(&self) -> Option<Timestamp> {
        self.record.response_check.as_ref()?.failure().map(|_| self.app().config_version())
    }

    pub fn set_traffic(&mut self, traffic: Option<Counts>) {
        if let Some(check) = &mut self.record.response_check {
            check.set_traffic(traffic);
        }
    }

    /// `has_starting_peer` is true while another app of the deployment may cause errors.
    pub fn record_responses(
        &mut self,
        sample: Sample,
        has_starting_peer: bool,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &Volumes,
    ) {
        // Old instances that stay would fail without that peer too, which excuses the new release.
        let is_disturbed = has_starting_peer && self.capacity().stops_first();
        let Some(check) = &mut self.record.response_check else { return };
        let was_waiting = check.awaits_baseline();
        if check.record(sample, is_disturbed, &mut self.instances, round, cluster, volumes) {
            self.save(&mut round.store);
        }

        // The wait for the old release takes no time from the new release.
        if was_waiting {
            self.restart_deadline(round);
        }
    }

    fn retry_responses(&mut self, round: &mut Round) {
        if let Some(check) = &mut self.record.response_check {
            check.retry(&self.instances, round);
        }
    }

    fn review_responses(&mut self, round: &mut Round, cluster: &mut Cluster, volumes: &Volumes) {
        let Some(check) = &mut self.record.response_check else { return };
        let has_just_failed = check.is_comparing() && check.failure().is_some();
        check.review(
            self.watch.is_some(),
            &self.releases,
            &mut self.instances,
            round,
            cluster,
            volumes,
        );

        if self.releases.is_proven() {
            self.record.response_check = None;
        } else if has_just_failed {
            // `mezzo app logs --failed` prints the output of this instance.
            if let Some(instance) = self.instances.iter().find(|own| self.serves(own)) {
                let cause = "the instance answered its requests with errors".to_owned();
                self.record.failures.set_last(instance, cause, round.time());
            }
            self.save(&mut round.store);
        }
    }

    /// Returns whether a completion since the last call needs [`set_inputs`](Self::set_inputs).
    pub fn take_new_completion(&mut self) -> bool {
        std::mem::take(&mut self.has_new_completion) && self.app().repeats_after_changes()
    }

    pub fn set_inputs(&mut self, inputs: CompletionInputs, store: &mut Store) {
        self.record.inputs = Some(inputs);
        self.save(store);
    }

    /// Returns the inputs of the completion that keeps the newest release from running.
    pub fn inputs(&self) -> Option<&CompletionInputs> {
        let has_completion = self.kind() == WorkloadKind::Job || self.completed() > 0;
        if has_completion && self.releases.is_proven() { self.record.inputs.as_ref() } else { None }
    }

    /// Acts on the changes since the last call.
    pub fn converge(
        &mut self,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
        images: ImageView,
    ) -> DeploymentProgress {
        self.instances.change_delays(DelayChange::Expire, round.now);
        self.set_timer(AppTimer::Backoff, self.instances.delays().shortest(round.now), round);
        if !self.record.removed {
            self.advance(round, cluster, volumes, images);
        }
        if self.is_complete() {
            self.watch(false, round);
            // The agents may delete the images that no task uses.
            if self.rebalancing().is_none() {
                self.search.pulls = Pulls::default();
                self.search.checks = LaunchChecks::default();
            }
            return DeploymentProgress::Complete;
        }

        // Only a new maximum of available instances counts as progress.
        let done = self.instances.count(Mark::Done);
        let Some(watch) = &mut self.watch else { return DeploymentProgress::Ongoing };
        if done > watch.best {
            watch.best = done;
            self.restart_deadline(round);
        }
        self.exceeded_limit().map_or(DeploymentProgress::Ongoing, DeploymentProgress::Failed)
    }

    fn advance(
        &mut self,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
        images: ImageView,
    ) {
        self.review_responses(round, cluster, volumes);
        let promotes_itself = self.app().mezzo.promote == Some(Promote::Auto) && self.desired() > 0;
        if promotes_itself && self.awaits_promotion() {
            self.promote(round, &mut cluster.peerings);
        }
        if self.releases.conditions.is_empty()
            && self
                .resize
                .take_if(|attempt| !attempt.advance(&self.instances, round, &cluster.engine))
                .is_some()
        {
            self.update_target(round, &mut cluster.peerings);
        }

        if self.may_have_excluded_agents {
            self.leave_excluded_agents(round, cluster, volumes);
        }
        self.advance_rebalance(round, cluster, volumes);
        self.end_replacements(round, cluster, volumes);
        if let Some(job) = self.app().clone().mezzo.job.as_ref().filter(|job| job.gang.is_some()) {
            self.advance_gang(job, round, cluster, volumes);
        }

        if self.kind() != WorkloadKind::Job {
            let capacity = self.capacity();
            let order = self.stop_order();
            rollout::scale(
                &mut self.instances,
                capacity,
                order,
                &self.record.replacements,
                round,
                cluster,
                volumes,
            );
            if !self.record.response_check.as_ref().is_some_and(ResponseCheck::awaits_baseline) {
                self.replace_instances(round, cluster, volumes, images);
            }
        } else if let Some(one_off) = self.app().one_off() {
            self.advance_one_off(one_off, round, cluster, volumes);
        } else if self.record.runs.is_abandoned() && self.instances.counts().tasks == 0 {
            self.record.runs.stop(&mut self.instances, Stop::Retire, round, cluster, volumes);
            self.save(&mut round.store);
        }

        let stable_version = self.releases.stable().map(|stable| stable.version);
        if stable_version != Some(self.app().version) && self.has_worked() {
            self.releases.prove();
            self.review_responses(round, cluster, volumes);
            self.review_stand_in(round, &mut cluster.peerings);
        }

        self.awaited_writer = self.find_awaited_writer(&cluster.writers);
        self.forget_past_limits();
        self.time_stand_ins(round);
    }

    /// Keeps the command of `mezzo app run` from being repeated, and schedules the job's removal.
    fn advance_one_off(
        &mut self,
        one_off: OneOff,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let may_have_run =
            |old: &Instance| old.is_idle() && old.task.state != TaskState::TaskDropped;
        if self.instances().any(may_have_run) {
            self.record.runs.stop(&mut self.instances, Stop::Retire, round, cluster, volumes);
            self.save(&mut round.store);
        }

        let timer = Timer::OneOff(self.id().clone());
        if !one_off.detach {
            round.ensure_timer(timer, RunCommand::CLIENT_TIMEOUT);
        } else if self.runs().iter().all(|run| run.state != RunState::Active) {
            round.ensure_timer(timer, DETACHED_RETENTION);
        } else {
            round.set_timer(timer, None);
        }
    }

    /// Lets the time until the removal of a one-off job begin again.
    pub fn keep_alive(&self, round: &mut Round) {
        round.set_timer(Timer::OneOff(self.id().clone()), None);
    }

    /// Takes the digests that the newest release has got from its first task.
    pub fn set_digests(&mut self, pinned: &App, round: &mut Round, peerings: &mut Peerings) {
        self.releases.set_digests(pinned);
        self.update_target(round, peerings);
    }

    pub fn pulled(&mut self, pull: &Pull, result: Result<(), String>, round: &mut Round) {
        self.search.pulls.end(pull, result, round);
    }

    pub fn launch_checked(
        &mut self,
        check: &LaunchCheck,
        refusal: Option<String>,
        round: &mut Round,
    ) {
        self.search.checks.answer(check, refusal, round);
    }

    /// Returns whether the instances have reached the definition, or those of a removed app have
    /// ended.
    pub fn is_complete(&self) -> bool {
        match self.kind() {
            _ if self.record.removed => self.instances.iter().all(Instance::may_stop_later),
            _ if !self.releases.conditions.is_empty() => false,
            WorkloadKind::Job => true,
            _ => self.capacity().is_reached(&self.instances) || self.is_within_bounds(),
        }
    }

    /// A release works when it has replaced the instances of the stable release. Further instances
    /// are a matter of scaling, which is never undone. A release without instances proves nothing.
    fn has_worked(&self) -> bool {
        let conditions = &self.releases.conditions;
        if conditions.are_limiting() {
            return false;
        }
        if conditions.needs_run {
            return self.runs().last().is_some_and(|run| run.state == RunState::Succeeded);
        }
        if self.kind() == WorkloadKind::Job || self.releases.is_proven() {
            return true;
        }

        let done = self.instances.count(Mark::Done);
        let Some(stable) = self.releases.stable() else { return done > 0 };
        let needed = stable.max_instances().min(self.capacity().desired).max(1);
        done >= needed && self.instances.count(Mark::Stale) == 0
    }

    /// Measures the time for which the release whose turn it is has waited for an offer.
    fn time_stand_ins(&self, round: &mut Round) {
        let target = self.instances.target();
        if target.stand_in.is_none() {
            return;
        }

        let is_waiting = if self.is_stuck {
            self.capacity().empty_slots(&self.instances) > 0
        } else {
            self.next_launches().1 > 0 || self.unplaced().chain(self.misfits()).next().is_some()
        };
        if is_waiting
            && target.phase == RolloutPhase::Rolling
            && self.instances.count(Mark::Placed) == 0
        {
            round.ensure_timer(Timer::App(self.id().clone(), AppTimer::StandIn), STAND_IN_DELAY);
        } else {
            self.set_timer(AppTimer::StandIn, None, round);
        }
    }

    fn restart_stand_in_delay(&mut self, round: &mut Round) {
        self.is_stuck = false;
        self.set_timer(AppTimer::StandIn, None, round);
    }

    pub fn handle_timer(
        &mut self,
        timer: AppTimer,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
        images: ImageView,
    ) {
        match timer {
            AppTimer::Rebalance => self.handle_rebalance_timeout(round, cluster, volumes),
            AppTimer::Pull => {
                self.search.pulls.forget_failures();
                round.wakeups.add_role(&self.app().role);
            }
            AppTimer::LaunchCheck => {
                self.search.checks.expire_refusals();
                round.wakeups.add_role(&self.app().role);
            }
            AppTimer::Gang => self.gang_wait.resume(),
            AppTimer::Baseline | AppTimer::Verdict => {
                if let Some(check) = &mut self.record.response_check {
                    check.handle_timer(timer);
                }
            }
            _ if self.is_frozen(&round.config, &cluster.engine) => {}
            AppTimer::Backoff => {}
            // The releases take turns while neither can start.
            AppTimer::StandIn => self.is_stuck = !self.is_stuck,
            AppTimer::Resize => {
                if self.resize.take_if(|attempt| attempt.awaits_agents()).is_some() {
                    self.update_target(round, &mut cluster.peerings);
                    self.restart_deadline(round);
                }
            }
            AppTimer::ProgressDeadline => {
                // The new version is not to blame while it waits for a user, a master, an agent,
                // the build of its image, a verdict, or the end of old tasks.
                let is_excused = self.awaits_promotion()
                    || !self.releases.conditions.after.is_empty()
                    || !cluster.engine.is_subscribed()
                    || self.awaits_silent_agents()
                    || volumes.locks_out(self.app())
                    || !images.knows_all(self.app())
                    || self.resize.as_ref().is_some_and(resize::ResizeAttempt::awaits_agents)
                    || self.record.response_check.as_ref().is_some_and(ResponseCheck::is_awaited)
                    || self.instances.counts().unconfirmed > 0
                    || self.instances.count(Mark::Done)
                        >= self.capacity().desired.max(self.instances.target().count.min(1));
                match &mut self.watch {
                    Some(watch) if !is_excused => watch.is_overdue = true,
                    _ => self.restart_deadline(round),
                }
            }
            AppTimer::Schedule => {
                if let Some(job) = &self.app().clone().mezzo.job
                    && self.record.runs.follow_schedule(
                        job,
                        &mut self.instances,
                        round,
                        cluster,
                        volumes,
                    )
                {
                    self.save(&mut round.store);
                }
                self.set_schedule_timer(round);
            }
        }
    }

    /// Returns whether the scheduler must neither start nor stop instances by its own decision.
    fn is_frozen(&self, config: &Config, engine: &InstanceEngine) -> bool {
        engine.holds.contains(self.id()) || config.no_launches
    }

    fn capacity(&self) -> Capacity {
        Capacity::new(&self.instances)
    }

    /// Returns whether an instance has the target's configuration and receives requests.
    fn serves(&self, instance: &Instance) -> bool {
        instance.is_ready() && self.instances.target().is_current(instance)
    }

    /// Returns whether all canaries are available.
    pub fn awaits_promotion(&self) -> bool {
        self.releases.conditions.lack_only_promotion()
            && self.instances.count(Mark::Done) >= self.capacity().canaries
    }

    /// Returns whether the desired number of instances is healthy or has completed, apart from
    /// canaries.
    pub fn has_full_strength(&self) -> bool {
        self.instances.counts().healthy + self.completed() >= self.desired()
    }

    /// Returns whether the newest release is replacing instances, or has yet to work, and waits
    /// neither for a user nor for another app.
    pub fn is_releasing(&self) -> bool {
        let conditions = &self.releases.conditions;
        let is_waiting =
            conditions.failure.is_some() || !conditions.after.is_empty() || self.awaits_promotion();
        let is_unfinished = !self.releases.is_proven() || self.instances.count(Mark::Stale) > 0;
        self.record.removed || (self.watch.is_some() && is_unfinished && !is_waiting)
    }

    fn releases_changed(&mut self, round: &mut Round, peerings: &mut Peerings) {
        self.update_target(round, peerings);
        self.may_have_excluded_agents = true;
        self.watch(self.watch.is_some(), round);
        self.save(&mut round.store);
    }

    /// Stores the releases. Visits the instances only if another release now stands in.
    fn review_stand_in(&mut self, round: &mut Round, peerings: &mut Peerings) {
        let known = self.instances.target().stand_in.as_deref().map(App::config_version);
        if known != self.releases.stand_in().map(|release| release.config_version()) {
            self.update_target(round, peerings);
        }
        self.save(&mut round.store);
    }

    /// Derives the target from the releases.
    pub fn update_target(&mut self, round: &mut Round, peerings: &mut Peerings) {
        let count = self.autoscaled_count().unwrap_or(self.releases.newest().instances);
        let target = Target::new(&self.releases, count, self.resize.is_some());
        self.instances.set_target(target, self.releases.is_update());
        if !self.record.removed {
            peerings.define(self.releases.newest());
        }
        self.set_schedule_timer(round);
    }

    pub fn restart_deadline(&self, round: &mut Round) {
        let deadline = if self.watch.is_some() { self.app().mezzo.progress_deadline } else { None };
        let delay = deadline.map(|deadline| deadline.0).filter(|delay| !delay.is_zero());
        self.set_timer(AppTimer::ProgressDeadline, delay, round);
    }

    fn set_schedule_timer(&mut self, round: &mut Round) {
        if let Some(job) = &self.instances.target().app.mezzo.job {
            self.record.runs.correct_clock_jump(job, round.time());
        }
        let delay =
            self.record.runs.due().map(|due| due.since(round.time()).min(SCHEDULE_WAIT_MAX));
        self.set_timer(AppTimer::Schedule, delay, round);
    }

    fn set_timer(&self, timer: AppTimer, delay: Option<Duration>, round: &mut Round) {
        round.set_timer(Timer::App(self.id().clone(), timer), delay);
    }

    fn save(&mut self, store: &mut Store) {
        self.record.releases = self.releases.record();
        store.put(Table::Workloads, self.id(), &self.record);
    }
}
