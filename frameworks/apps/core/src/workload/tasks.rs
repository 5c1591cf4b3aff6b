//! A workload's reactions to its tasks and their agents, and to requests to start and stop tasks.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_volumes::{VolumeCreation, Volumes};
use mezzo_instances::Stop;
use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::v1::{TaskState, TaskStatus};
use mezzo_toolkit::AgentProfile;

use super::crashes::{report_crash, report_forced_stop};
use super::delays::DelayChange;
use super::failures::is_failed_start;
use super::gang::attempt;
use super::gang::attempt::stop_ranks;
use super::instances::{ask_master, is_agent_lost};
use super::target::{RolloutPhase, WorkloadKind};
use super::{RunNews, Workload, resize, rollout, scale_order};
use crate::cluster::Cluster;
use crate::instance::{Phase, creation_after, message_of};
use crate::last_restore::LastRestore;
use crate::round::Round;
use crate::{Error, Event, Goal, Instance, InstanceId, Irreplaceable};

/// The master's answer to the COMMIT of a gang.
pub(crate) enum CommitAnswer {
    Placed,
    /// The resources were no longer available, for this reason.
    Conflict(String),
    /// A task is invalid or not authorized, for this reason.
    Refused(String),
}

impl Workload {
    pub fn restore_instance(
        &mut self,
        instance: Instance,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        self.instances.restore(instance, cluster, volumes);
    }

    /// Reacts to the start or end of a subscription.
    pub fn reconcile(&mut self, round: &mut Round, cluster: &mut Cluster, volumes: &Volumes) {
        self.instances.reconcile(round, cluster, volumes);
        self.restart_deadline(round);
    }

    /// Applies a status. Returns false if the status is not about the instance's live task.
    pub fn update(
        &mut self,
        id: &InstanceId,
        status: &TaskStatus,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) -> bool {
        let is_latest = |instance: &&Instance| {
            instance.task_ids().iter().any(|id| *id == *status.task_id.value)
        };
        let Some(instance) = self.instances.get(id).filter(is_latest) else { return false };
        if instance.is_idle() {
            if is_agent_lost(status.state()) {
                self.agent_lost(id, round, cluster, volumes);
            }
            return false;
        }

        if creation_after(status.state()) == VolumeCreation::Used
            && !instance.task.stopping
            && !instance.task.lacks_mounts
        {
            volumes.note_use(&instance.app, instance.index);
        }
        if status.state() == TaskState::TaskRunning {
            note_task(instance, &cluster.last_restore, volumes);
        }

        if let Some(attempt) = &mut self.record.attempt {
            attempt.note_progress(status, round.now);
        }
        report_forced_stop(instance, status, round);
        let has_other_image = instance.has_other_image(status);

        // Clients of `/v2/events` expect each state that Marathon reports.
        if let Some(starting) = instance.omitted_starting(status) {
            self.instances.update(id, &starting, round, cluster, volumes);
        }

        if let Some(size) = &status.size {
            resize::observe(&mut self.instances, id, size, round, cluster, volumes);
        }
        // Another task has decided the digest while this task's agent was silent.
        if has_other_image {
            self.instances.stop(id, Goal::Running, Stop::Failed, round, cluster, volumes);
        }
        let Some(instance) = self.instances.update(id, status, round, cluster, volumes) else {
            return true;
        };

        if has_never_started(&instance, status) {
            self.releases.watched.remove(&status.task_id.value);
            let has_news = self.releases.watched.take_news();
            if self.releases.note_failed_launch(&instance.app) || has_news {
                self.review_stand_in(round, &mut cluster.peerings);
            }
        }

        let (healthy, message) = match instance.task.main_container() {
            Some(main) => (main.task.health.healthy, format!("{}: {}", main.name, main.message)),
            None => (status.healthy, message_of(status)),
        };
        let is_unhealthy = instance.task.state == TaskState::TaskKilled
            && healthy == Some(false)
            && !instance.task.stopping;
        if is_unhealthy {
            round
                .emit(Event::UnhealthyKill { instance: instance.clone(), reason: message.clone() });
        }

        self.record.failures.note_end(status);
        if let Some(attempt) = &mut self.record.attempt {
            let runs = &mut self.record.runs;
            if attempt.note_end(&instance, status, runs, &cluster.engine) {
                runs.succeed(attempt.run, &mut self.instances, round, cluster, volumes);
            }
            self.save(&mut round.store);
        }
        if instance.has_completed() {
            self.has_new_completion = true;
            return true;
        }

        // A machine that shuts down ends its processes, which must not use up their restarts. The
        // same holds if the agent finds a container gone, and knows of no exit.
        let is_machine_fault = status.reason() == Reason::ExecutorTerminated
            || cluster.engine.conditions().get(&instance.agent.id).shutting_down;
        let is_excused =
            is_machine_fault && instance.app.counts_only_exits() && instance.run.is_none();
        match (status.reason(), status.state()) {
            (reason, _) if reason == Reason::AgentDraining || is_excused => {
                self.instances.change_delays(DelayChange::Reset(instance.slot()), round.now);
            }
            // An eviction says nothing about the app, so the replacement gets the whole time to
            // become ready.
            (Reason::ContainerPreempted, _) => self.restart_deadline(round),
            // The master had rescinded the offer, so the task never existed.
            (Reason::InvalidOffers, _) => {}
            // An answer to RECONCILE lacks the cause, and can overtake the update that reports an
            // eviction.
            (Reason::Reconciliation, TaskState::TaskGone) if instance.run.is_some() => {}
            // The agent's message names the task's field, which the user has not written.
            (Reason::MaxCompletionTimeReached, _) => {
                let cause = "the task ran longer than the job's timeout".to_owned();
                self.task_ended(&instance, cause, is_unhealthy, round, cluster, volumes);
            }
            _ => {
                // After failed health checks, the last status names only the signal.
                let health = &instance.task.health;
                let cause = if is_unhealthy { health.last_failure_cause.clone() } else { None };
                self.task_ended(
                    &instance,
                    cause.unwrap_or(message),
                    is_unhealthy,
                    round,
                    cluster,
                    volumes,
                );
            }
        }
        true
    }

    /// Applies the answer to the COMMIT that has launched the instance `first`. The master reports
    /// no task of a failed COMMIT, so the ranks get the statuses that a failed ACCEPT causes.
    pub fn commit_answered(
        &mut self,
        first: &InstanceId,
        answer: CommitAnswer,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        // The master also refuses the calls of a subscription that has ended.
        if !self.instances.get(first).is_some_and(|rank| rank.confirmed) {
            return;
        }
        let Some(attempt) = &self.record.attempt else { return };

        let (state, reason, message) = match answer {
            CommitAnswer::Placed => return self.gang_wait.note_result(None),
            CommitAnswer::Conflict(message) => {
                attempt.release_number(&mut self.record.runs);
                self.gang_wait.note_result(Some(message.clone()));
                (TaskState::TaskDropped, Reason::InvalidOffers, message)
            }
            CommitAnswer::Refused(message) => {
                self.gang_wait.note_result(None);
                (TaskState::TaskError, Reason::TaskInvalid, message)
            }
        };

        for id in self.instances.ids(|_| true) {
            let Some(rank) = self.instances.get(&id) else { continue };
            let status = TaskStatus {
                task_id: rank.task_id().to_proto(),
                state: state as i32,
                reason: Some(reason as i32),
                message: Some(message.clone()),
                ..TaskStatus::default()
            };
            self.update(&id, &status, round, cluster, volumes);
        }
    }

    /// Ends the current phase of an instance.
    pub fn handle_instance_timer(
        &mut self,
        id: &InstanceId,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let Some(instance) = self.instances.get(id).cloned() else { return };
        let staged = match &mut self.record.attempt {
            Some(attempt) => attempt.stalled_for(round.now),
            None => round.time().since(instance.task.staged_at),
        };

        match instance.phase() {
            // A place expires in a hold too, because it blocks other apps.
            Phase::Idle if !instance.is_resident() => {
                self.search.lost = Some(instance.slot());
                self.instances.edit(id, round, cluster, volumes, |instance| instance.place = None);
            }
            phase if phase != Phase::Stopping && cluster.engine.holds.contains(self.id()) => {}
            Phase::Idle => {
                if volumes.give_up(id) {
                    self.instances.forget(id, round, cluster);
                }
            }
            Phase::Unreachable => {
                self.instances
                    .edit(id, round, cluster, volumes, |instance| instance.task.inactive = true);
            }
            Phase::Inactive => self.give_up(id, round, cluster, volumes),
            Phase::Stopping => {
                let reason =
                    if instance.task.is_stop_requested { Stop::Requested } else { Stop::Decided };
                for task in instance.task_ids() {
                    cluster.engine.kill(&id.app, task, reason);
                }
            }
            Phase::Staging if staged < round.config.launch_timeout => {
                ask_master(&instance, round.now, &mut cluster.engine);
                self.instances.set_timer(&instance, round, cluster, volumes);
            }
            Phase::Staging => {
                let late = attempt::awaited_rank(&instance, &self.instances);
                let late = late.cloned().unwrap_or(instance);
                self.instances.stop(&late.id, Goal::Running, Stop::Failed, round, cluster, volumes);
                let seconds = staged.as_secs();
                let message = if attempt::is_pulling(&late) {
                    format!("the pull of its image has not advanced for {seconds} s")
                } else {
                    format!("the task did not start within {seconds} s")
                };
                self.task_ended(&late, message, true, round, cluster, volumes);
            }
            Phase::Ready => {
                let check = self.record.response_check.as_mut();
                if !check.is_some_and(|check| check.delays(&instance, &self.instances)) {
                    self.instances.make_available(id, round, cluster, volumes);
                }
            }
            Phase::Suspect | Phase::NotReady | Phase::Available => {}
        }
    }

    /// Counts the end of a task. `is_unresponsive` means that the task was killed because it did
    /// not work.
    pub(super) fn task_ended(
        &mut self,
        instance: &Instance,
        message: String,
        is_unresponsive: bool,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        use TaskState::{TaskDropped, TaskError, TaskFailed, TaskFinished, TaskGone, TaskKilled};

        // A task that is missing after a restore has not failed.
        let is_held = cluster.engine.holds.contains(self.id());
        if instance.task.stopping || (is_held && instance.task.state != TaskFinished) {
            return;
        }

        let app = self.app().clone();
        let state = instance.task.state;
        let is_own_fault =
            is_unresponsive || matches!(state, TaskFailed | TaskFinished | TaskError);
        let succeeded = instance.run.is_some() && state == TaskFinished;

        if succeeded {
            self.instances.forget(&instance.id, round, cluster);
            self.has_new_completion = true;
        } else if state != TaskKilled || is_unresponsive || instance.run.is_some() {
            let target = self.instances.target();
            let is_current = target.is_current(instance);
            let is_relaunched =
                is_current || target.phase != RolloutPhase::Rolling || target.is_stand_in(instance);
            self.record.failures.set_last(instance, message, round.time());

            // The failures of an old version must not delay the version that repairs it.
            if !is_relaunched {
                self.instances.change_delays(DelayChange::Reset(instance.slot()), round.now);
            } else if matches!(
                state,
                TaskFailed | TaskFinished | TaskError | TaskDropped | TaskGone
            ) {
                self.instances.change_delays(DelayChange::Start(instance), round.now);
            }
            if is_own_fault && is_current {
                self.record.failures.blame(instance, round.time());
            }
            if is_own_fault && is_relaunched && is_failed_start(&instance.task, round.time()) {
                self.failed_starts.record(&instance.agent.id, round.now);
            }

            // The crashes of a release on trial are reported when they exceed its limit.
            let is_on_trial =
                is_current && !self.releases.is_proven() && app.mezzo.max_failures.is_some();
            if is_own_fault && is_relaunched && !is_on_trial && instance.run.is_none() {
                report_crash(self, instance.index, round);
            }
        } else {
            return;
        }

        // A launch that was lost on its way does not use up a retry.
        if let Some(job) = &app.mezzo.job
            && let Some(run) = instance.run
            && (is_own_fault || instance.task.started_at.is_some())
        {
            if job.gang.is_none() {
                self.record.runs.count(run, succeeded);
                self.record.runs.end_decided(job, &mut self.instances, round, cluster, volumes);
            } else if !succeeded && let Some(attempt) = &mut self.record.attempt {
                let cause = self.record.failures.last().map_or("", |last| &last.message);
                attempt.fail(instance, cause, &mut self.record.runs);
                stop_ranks(&mut self.instances, round, cluster, volumes);
            }
        }
        self.save(&mut round.store);
    }

    /// Stops waiting for offers from the instance's agent, unless the agent has the instance's
    /// volumes.
    pub fn agent_lost(
        &mut self,
        id: &InstanceId,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        if let Some(instance) =
            self.instances.get(id).filter(|instance| instance.is_idle()).cloned()
        {
            self.instances.dispose(&instance, true, round, cluster, volumes);
        }
    }

    /// Stops an instance, which is then replaced.
    pub fn kill(
        &mut self,
        id: &InstanceId,
        wipe: bool,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        if wipe && self.kind() == WorkloadKind::Resident {
            self.instances.wipe(id, round, cluster, volumes);
        } else {
            self.instances.stop(id, Goal::Running, Stop::Requested, round, cluster, volumes);
        }
    }

    /// Returns the instance with this index, if it has volumes and should run.
    pub fn replaceable(&self, index: u32) -> Result<&Instance, Irreplaceable> {
        if self.kind() != WorkloadKind::Resident {
            return Err(Irreplaceable::NoVolumes);
        }

        let slot = self.instances.slot((None, index));
        match slot.iter().find(|instance| instance.goal == Goal::Running) {
            Some(instance) => Ok(instance),
            None if self.record.replacements.contains(index) => Err(Irreplaceable::InProgress),
            None => Err(Irreplaceable::Missing),
        }
    }

    /// Stops a [`replaceable`](Self::replaceable) instance, whose volumes have lost their names.
    /// Its index gets new volumes.
    pub fn replace(
        &mut self,
        instance: &Instance,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        self.instances.stop(&instance.id, Goal::Replaced, Stop::Requested, round, cluster, volumes);
        self.record.replacements.insert(instance.index);

        // The old data may have caused the failures, and has ruled out the offers of other agents.
        self.reset_failures(round);
        round.wakeups.add_role(&self.app().role);
    }

    /// Gives an index the persistent volumes of `new`, which have no instance. The instance `old`
    /// stops. Without such an instance, the volumes wait until the app is scaled up.
    pub fn switch_volumes(
        &mut self,
        old: Option<&InstanceId>,
        new: &InstanceId,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let Some(left) = volumes.left_by(new) else { return };
        let old = old.and_then(|id| self.instances.get(id)).cloned();
        let app = old.as_ref().map_or(self.app(), |old| &old.app);
        let mut instance = Instance::returning_to(&left, app);
        instance.goal = old.as_ref().map_or(Goal::Stopped, |old| old.goal);

        if let Some(old) = old {
            instance.precedence = old.precedence;
            self.instances.stop(&old.id, Goal::Replaced, Stop::Requested, round, cluster, volumes);
        }
        self.instances.launch(instance, round, cluster, volumes);
    }

    /// Gives an index the persistent volumes that a user has chosen, and stops the instances whose
    /// volumes have lost their names to them.
    pub fn take_volumes(
        &mut self,
        chosen: &InstanceId,
        losers: &BTreeSet<InstanceId>,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let others = Vec::from_iter(losers.iter().filter_map(|id| self.instance(id)).cloned());
        let fits = volumes.left_by(chosen).is_some_and(|left| left.fits(self.app()));
        if fits && !self.is_removed() {
            let member = others.iter().find(|other| other.goal <= Goal::Stopped);
            self.switch_volumes(member.map(|member| &member.id), chosen, round, cluster, volumes);
        }
        for Instance { id, app, .. } in others {
            self.instances.stop(&id, Goal::Replaced, Stop::Requested, round, cluster, volumes);
            cluster.retired.add(id, app.role.clone(), &mut round.store, &mut cluster.engine);
        }

        // The former data may have caused the failures, and the conflict has ruled out all offers.
        self.reset_failures(round);
        round.wakeups.add_role(&self.app().role);
    }

    /// Stops the evicted tasks, because a user has given the names of their volumes to others,
    /// which are on `volume_agent` or do not exist yet. A job's runs end.
    pub fn leave_volumes(
        &mut self,
        is_evicted: impl Fn(&Instance) -> bool,
        volume_agent: Option<&AgentProfile>,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let evicted = self.instances().filter(|old| !old.is_idle() && is_evicted(old));
        let leaving = Vec::from_iter(evicted.cloned());
        if !leaving.is_empty() && self.kind() == WorkloadKind::Job {
            self.record.runs.stop(&mut self.instances, Stop::Requested, round, cluster, volumes);
        }

        for old in leaving {
            // A task that may write to a current volume must never be given up. The mounts of a
            // foreign task are unknown.
            let is_beside_volumes =
                volume_agent.is_some_and(|volume_agent| volume_agent.id == old.agent.id);
            let may_have_others = old.is_foreign
                && volumes
                    .of_project(&old.app.volume_project())
                    .any(|volume| volume.is_current() && volume.agent().id == old.agent.id);
            let goal =
                if is_beside_volumes || may_have_others { Goal::Running } else { Goal::Replaced };
            self.instances.stop(&old.id, goal, Stop::Requested, round, cluster, volumes);
        }
        self.reset_failures(round);
    }

    pub(super) fn end_replacements(
        &mut self,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &Volumes,
    ) {
        let missing = self.capacity().missing_slots(&self.instances);
        if self.record.replacements.remove_ended(&self.instances, missing, volumes) {
            // A new volume comes last, but must be ahead of the unused volumes.
            scale_order::put_first(&mut self.instances, &[], round, cluster, volumes);
            self.save(&mut round.store);
        }
    }

    /// Stops instances and gives up their indexes. If another instance of such an index is ready,
    /// the app gives up its least healthy index instead.
    pub fn retire(
        &mut self,
        ids: &[&InstanceId],
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let known = ids.iter().filter_map(|id| self.instance(id));
        let leaving = Vec::from_iter(known.map(Instance::slot));
        scale_order::put_first(&mut self.instances, &leaving, round, cluster, volumes);

        for &id in ids {
            let Some(key) = self.instances.get(id).map(Instance::slot) else { continue };
            if self.instances.slot(key).iter().any(|other| other.id != *id && other.is_ready()) {
                self.instances.stop(id, Goal::Stopped, Stop::Requested, round, cluster, volumes);
            } else {
                rollout::retire(&mut self.instances, key, Stop::Requested, round, cluster, volumes);
            }
        }
    }

    pub fn start_run(
        &mut self,
        variables: BTreeMap<String, String>,
        round: &mut Round,
    ) -> Result<(), Error> {
        self.require_job()?;
        self.app().check_run_variables(&variables)?;
        if !self.record.runs.start_with(round.time(), variables) {
            return Err(Error::TooManyRuns(self.id().clone()));
        }

        // The launch delay belongs to the run ahead.
        if self.queued_runs().next().is_some() {
            self.save(&mut round.store);
        } else {
            self.reset_failures(round);
        }
        Ok(())
    }

    pub fn stop_run(
        &mut self,
        number: u64,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) -> Result<(), Error> {
        self.require_job()?;
        if !self.record.runs.stop_one(number, &mut self.instances, round, cluster, volumes) {
            return Err(Error::InactiveRun(self.id().clone(), number));
        }
        self.save(&mut round.store);
        Ok(())
    }

    pub fn stop_runs(
        &mut self,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) -> Result<(), Error> {
        self.require_job()?;
        self.record.runs.stop(&mut self.instances, Stop::Requested, round, cluster, volumes);
        self.save(&mut round.store);
        Ok(())
    }

    pub fn take_run_news(&mut self) -> Vec<RunNews> {
        self.record.runs.take_news()
    }

    fn require_job(&self) -> Result<(), Error> {
        let is_job = self.kind() == WorkloadKind::Job && !self.record.removed;
        if is_job { Ok(()) } else { Err(Error::NotAJob(self.id().clone())) }
    }
}

/// Notes that the volumes of a running or newly launched task are current.
pub(super) fn note_task(instance: &Instance, last_restore: &LastRestore, volumes: &mut Volumes) {
    let Instance { id, app, index, agent, .. } = instance;
    volumes.note_task(id, (app, *index), &agent.id, last_restore.open_since());
}

/// Returns whether the last status of an instance proves that it has started no process.
fn has_never_started(instance: &Instance, status: &TaskStatus) -> bool {
    let is_refused = matches!(status.state(), TaskState::TaskDropped | TaskState::TaskError);
    // The other containers of a pod may have started.
    let has_no_container =
        status.reason() == Reason::ContainerLaunchFailed && !instance.app.is_pod();
    instance.task.started_at.is_none() && (is_refused || has_no_container)
}
