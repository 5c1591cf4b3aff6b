//! The life cycle of instances. Every change passes through this module, which stores it, publishes
//! it, and sets the timer of the instance's phase.

use std::ops::Deref;
use std::time::Duration;

use mezzo_apps_model::UnreachableStrategy;
use mezzo_apps_volumes::{FormerInstance, VolumeCreation, Volumes};
use mezzo_instances::Stop;
use mezzo_instances::deliberate_bug::{Bug, is_on};
use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::v1::{TaskState, TaskStatus};
use mezzo_types::{Now, is_terminal};

use super::delays::DelayChange;
use super::slots::{SlotKey, Slots};
use super::spares::remaining_delay;
use super::target::{Mark, Target, WorkloadKind, is_active};
use crate::cluster::Cluster;
use crate::instance::{Phase, creation_after, message_of};
use crate::reservation_id::InstanceEngine;
use crate::round::Round;
use crate::timers::Timer;
use crate::{Event, Goal, Instance, InstanceId, calls, volume_deletions};

/// Interval at which the master is asked about a task that does not run yet, in case its ACCEPT was
/// lost.
const LAUNCH_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Time to wait for volumes that may never have been created; Marathon's
/// `--task_reservation_timeout`.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(20);
/// Upper bound on `minHealthyTime` while no instance is being replaced. Only an immediate crash
/// matters then.
const FIRST_HEALTHY_TIME_MAX: Duration = Duration::from_secs(1);
/// Time after the end of a task for which the place of its replacement is kept.
const PLACE_TIMEOUT: Duration = Duration::from_secs(30);

/// The instances of one app. They can be read as [`Slots`].
pub(super) struct Instances {
    slots: Slots,
    /// True if the target replaces a release that has worked.
    is_update: bool,
}

impl Deref for Instances {
    type Target = Slots;

    fn deref(&self) -> &Slots {
        &self.slots
    }
}

impl Instances {
    pub fn new(target: Target) -> Instances {
        Instances { slots: Slots::new(target), is_update: false }
    }

    pub fn set_target(&mut self, target: Target, is_update: bool) {
        self.slots.set_target(target);
        self.is_update = is_update;
    }

    pub fn change_delays(&mut self, change: DelayChange, now: Now) {
        self.slots.change_delays(change, now);
    }

    /// Returns the time from ready to available.
    fn min_healthy_time(&self) -> Duration {
        let wanted = self.target().app.mezzo.min_healthy_time.unwrap_or_default().0;
        let is_replacing = self.count(Mark::Replaceable) + self.count(Mark::Stale) > 0;
        if self.is_update || is_replacing { wanted } else { wanted.min(FIRST_HEALTHY_TIME_MAX) }
    }

    pub fn free_slot(&mut self) -> SlotKey {
        self.slots.free_slot()
    }

    pub fn ids(&self, matches: impl Fn(&Instance) -> bool) -> Vec<InstanceId> {
        self.iter()
            .filter(|instance| matches(instance))
            .map(|instance| instance.id.clone())
            .collect()
    }

    pub fn restore(&mut self, instance: Instance, cluster: &mut Cluster, volumes: &mut Volumes) {
        volumes.attach(instance.own_disks(), instance.goal <= Goal::Stopped);
        cluster.agents.add(&instance);
        if !instance.is_idle() {
            cluster.writers.add(&instance);
            cluster.peerings.add(&instance);
        }
        if instance.is_unreachable() {
            cluster.missing_agents.agent_lost(&instance.agent.id);
        }
        self.slots.insert(instance);
    }

    /// Adds an instance, or replaces the instance with the same id.
    pub fn launch(
        &mut self,
        instance: Instance,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        self.forget(&instance.id, round, cluster);
        self.set_timer(&instance, round, cluster, volumes);
        round.emit(Event::InstanceChanged(instance.clone()));
        if instance.has_peer_name() {
            round.changed_endpoints.insert(instance.id.app.clone());
        }

        let key = instance.slot();
        self.restore(instance, cluster, volumes);
        self.review_slot(key, round, cluster, volumes);
    }

    /// Changes an instance, and returns the result.
    pub fn edit(
        &mut self,
        id: &InstanceId,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &Volumes,
        change: impl FnOnce(&mut Instance),
    ) -> Option<&Instance> {
        let old = self.get(id)?;
        let mut new = old.clone();
        change(&mut new);
        new.task.available &= new.is_routed();
        if new.task.available {
            new.place = None;
        }
        if old.kept_place() != new.kept_place() {
            cluster.agents.remove(old);
            cluster.agents.add(&new);
            round.changed_instances.insert(id.clone());
        }

        // TASK_STARTING is not worth a write, which would delay its acknowledgement and thus
        // TASK_RUNNING.
        let is_staging = (old.phase(), new.phase()) == (Phase::Staging, Phase::Staging)
            && old.task.live_containers().count() == new.task.live_containers().count();
        let settings = |instance: &Instance| {
            let Instance { goal, app, has_surplus, is_spare, precedence, .. } = instance;
            (*goal, app.version, *has_surplus, *is_spare, *precedence, instance.is_out_of_touch())
        };
        if settings(old) != settings(&new) || (old.task != new.task && !is_staging) {
            round.changed_instances.insert(id.clone());
        }

        let endpoint = |instance: &Instance| {
            (
                instance.is_routed(),
                instance.is_last_resort(),
                instance.is_suspect(),
                instance.is_out_of_touch(),
                instance.is_idle(),
                instance.task.stopping,
                instance.task.health.healthy,
                // Peers find an instance before it is ready, and a pod through one of its live
                // containers.
                instance.app.joins_cluster() && instance.has_peer_name(),
                instance.task.live_containers().count(),
                // A resized task changes sides in a comparison of releases.
                instance.app.config_version(),
            )
        };
        if is_terminal(new.task.state) && !old.is_idle() {
            round.ended_endpoints.insert(id.app.clone());
        } else if endpoint(old) != endpoint(&new) {
            round.changed_endpoints.insert(id.app.clone());
        }

        let timed =
            |instance: &Instance| (instance.phase(), instance.confirmed, instance.is_suspect());
        let overrides_hold = old.task.is_stop_requested != new.task.is_stop_requested
            && cluster.engine.holds.contains(&id.app);
        if timed(old) != timed(&new) || overrides_hold {
            self.set_timer(&new, round, cluster, volumes);
        }
        if old.suspicion.is_some() != new.suspicion.is_some() {
            let delay = new.suspicion.map(|suspicion| remaining_delay(suspicion, round.now));
            round.set_timer(Timer::SpareDelay(id.clone()), delay);
        }

        if new.is_unreachable() && !old.is_unreachable() {
            cluster.missing_agents.agent_lost(&new.agent.id);
        }
        if new.is_idle() && !old.is_idle() {
            cluster.writers.remove(old, &mut round.wakeups);
            cluster.peerings.remove(old);
        }
        if old.condition() != new.condition() {
            round.emit(Event::InstanceChanged(new.clone()));
        }

        let key = new.slot();
        self.slots.insert(new);
        self.review_slot(key, round, cluster, volumes);
        self.get(id)
    }

    /// Updates the instances that depend on the other instances of their slot.
    fn review_slot(
        &mut self,
        key: SlotKey,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &Volumes,
    ) {
        for retained in self.slot(key).iter().filter(|instance| instance.is_retained()) {
            self.set_timer(retained, round, cluster, volumes);
        }
        self.review_spares(key, round, cluster, volumes);
    }

    /// Applies a status of the instance's live task. Returns the instance if the task has ended.
    pub fn update(
        &mut self,
        id: &InstanceId,
        status: &TaskStatus,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) -> Option<Instance> {
        let old = self.get(id)?.task.clone();
        let time = round.time();
        let condition = cluster.engine.conditions().get(&self.get(id)?.agent.id);
        volumes.note_progress(id, creation_after(status.state()));
        let instance = self.edit(id, round, cluster, volumes, |instance| {
            instance.apply(status, time);
            instance.confirmed = true;
            instance.set_condition(&condition);
        })?;

        let health = &instance.task.health;
        if instance.task.state != old.state {
            round.emit(Event::StatusUpdate {
                instance: instance.clone(),
                message: message_of(status),
            });
        }
        if health.consecutive_failures > old.health.consecutive_failures {
            round.emit(Event::HealthCheckFailed(instance.clone()));
        }
        if health.healthy != old.health.healthy {
            round.emit(Event::HealthChanged(instance.clone()));
        }

        if instance.task.stopping && instance.may_be_given_up() {
            return self.expunge(id, round, cluster, volumes);
        }

        // The agent ends the rest of a pod by itself, unless only the master has given up on the
        // container.
        if instance.task.has_lost_container() {
            let running = instance
                .task
                .live_containers()
                .filter(|live| live.task.state == TaskState::TaskRunning);
            for container in running {
                cluster.engine.kill(&id.app, instance.container_id(container), Stop::Failed);
            }
        }

        if !instance.is_idle() {
            return None;
        }
        let ended = instance.clone();
        let is_agent_leaving = status.reason() == Reason::AgentDraining || condition.shutting_down;
        // A server also exits with 0 when it is asked to stop.
        let has_finished = ended.task.state == TaskState::TaskFinished
            && !ended.task.stopping
            && !is_agent_leaving;
        if has_finished && self.target().app.may_complete() {
            return self.complete(id, round, cluster, volumes);
        }

        self.dispose(
            &ended,
            is_agent_leaving || is_agent_lost(status.state()),
            round,
            cluster,
            volumes,
        );
        Some(ended)
    }

    /// Keeps an instance whose task has exited with 0, so that its slot gets no further task. An
    /// outdated instance leaves the slot to any other instance.
    fn complete(
        &mut self,
        id: &InstanceId,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) -> Option<Instance> {
        let completed = self.edit(id, round, cluster, volumes, |instance| {
            instance.task.has_completed = true;
            instance.place = None;
        });
        let completed = completed?.clone();
        self.dispose(&completed, false, round, cluster, volumes);

        let mut others = self.slot(completed.slot()).iter().filter(|other| other.id != *id);
        if self.target().is_current(&completed) {
            self.forget_other_completions(&completed, round, cluster);
        } else if others.any(|other| is_active(other) || other.has_completed()) {
            self.forget(id, round, cluster);
        }
        Some(completed)
    }

    /// Lets a ready instance count as healthy, and take over its slot.
    pub fn make_available(
        &mut self,
        id: &InstanceId,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &Volumes,
    ) {
        if let Some(instance) =
            self.edit(id, round, cluster, volumes, |own| own.task.available = true).cloned()
        {
            self.forget_other_completions(&instance, round, cluster);
        }
    }

    /// Removes the completions whose slot `successor` has taken over. Until then, a rollback finds
    /// them, and repeats nothing.
    fn forget_other_completions(
        &mut self,
        successor: &Instance,
        round: &mut Round,
        cluster: &mut Cluster,
    ) {
        let slot = self.slot(successor.slot()).iter();
        let others = slot.filter(|other| other.has_completed() && other.id != successor.id);
        for id in Vec::from_iter(others.map(|other| other.id.clone())) {
            self.forget(&id, round, cluster);
        }
    }

    /// Takes an instance out of routing, and kills its task after the drain time. A goal is never
    /// made weaker. Changes nothing if the engine's gate refuses.
    pub fn stop(
        &mut self,
        id: &InstanceId,
        goal: Goal,
        reason: Stop,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        if cluster.engine.check_stop(&id.app, reason).is_err() {
            return;
        }

        let stopped = self.edit(id, round, cluster, volumes, |instance| {
            let has_nothing_to_keep =
                !matches!(goal.max(instance.goal), Goal::Running | Goal::Replaced)
                    && !instance.is_resident();
            instance.goal =
                if has_nothing_to_keep { Goal::Decommissioned } else { goal.max(instance.goal) };
            instance.task.stopping = true;
            instance.task.is_stop_requested |= reason == Stop::Requested;
        });
        if goal >= Goal::Kept {
            volumes.leave(id);
        }
        match stopped.cloned() {
            Some(instance) if instance.is_idle() => {
                self.dispose(&instance, false, round, cluster, volumes)
            }
            Some(instance) if instance.may_be_given_up() => {
                _ = self.expunge(id, round, cluster, volumes)
            }
            _ => {}
        }
    }

    /// Stops an instance for good on a user's request, and deletes its volumes.
    pub fn wipe(
        &mut self,
        id: &InstanceId,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let has_task = self.get(id).is_some_and(Instance::has_confirmed_task);
        if let Ok(grant) = cluster.grants(volumes).for_wipe(id, has_task) {
            volumes.delete(grant);
        }
        self.stop(id, Goal::Decommissioned, Stop::Requested, round, cluster, volumes);
    }

    /// Stops waiting for an unreachable task. If the task returns, it is killed like any unknown
    /// task.
    pub fn expunge(
        &mut self,
        id: &InstanceId,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) -> Option<Instance> {
        let expunged = self.edit(id, round, cluster, volumes, |instance| {
            instance.task.state = TaskState::TaskUnknown;
            instance.task.inactive = false;
            instance.confirmed = true;
        });
        let expunged = expunged?.clone();
        self.dispose(&expunged, true, round, cluster, volumes);
        Some(expunged)
    }

    /// Keeps an instance without a task for its next launch, or removes it.
    pub fn dispose(
        &mut self,
        instance: &Instance,
        is_agent_lost: bool,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        if let Some(inverse_offer) = cluster.agents.task_ended(instance) {
            round.call(calls::decline_inverse_offer(&inverse_offer));
        }
        if is_agent_lost && !cluster.engine.holds.contains(&instance.id.app) {
            cluster.last_restore.abandon(&instance.id, instance.task.incarnation, &mut round.store);
        }

        let mut slot = self.slot(instance.slot()).iter();
        let is_replaced = !instance.has_completed()
            && slot.any(|other| other.id != instance.id && other.goal == Goal::Running);
        if instance.is_resident() {
            self.dispose_resident(instance, round, cluster, volumes);
        } else if instance.goal >= Goal::Decommissioned
            || is_replaced
            || (is_agent_lost && self.target().kind == WorkloadKind::PerAgent)
        {
            self.forget(&instance.id, round, cluster);
        }
    }

    fn dispose_resident(
        &mut self,
        instance: &Instance,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let Instance { id, goal, task, precedence, .. } = instance;
        // These states prove that the task never ran, so its volumes are empty or missing.
        let is_unused = volumes.creation_of(id) == VolumeCreation::Requested
            && matches!(task.state, TaskState::TaskDropped | TaskState::TaskError);
        if is_unused {
            volumes.discard_resources(id);
        } else if *goal <= Goal::Stopped && !is_on(Bug::DeletesIdleVolumes) {
            return;
        }

        let former = FormerInstance { precedence: *precedence, incarnation: task.incarnation };
        if let Some(destruction) = volumes.detach(id, former) {
            // The request also covers the tasks that the records lack.
            cluster.last_restore.abandon(id, u64::MAX, &mut round.store);
            volume_deletions::request(&destruction, &mut round.store, &mut cluster.engine);
        }
        self.forget(id, round, cluster);
    }

    /// Removes an instance, and leaves its volumes alone.
    pub fn forget(&mut self, id: &InstanceId, round: &mut Round, cluster: &mut Cluster) {
        round.changed_instances.insert(id.clone());
        if let Some(instance) = self.slots.remove(id) {
            cluster.agents.remove(&instance);
            cluster.writers.remove(&instance, &mut round.wakeups);
            cluster.peerings.remove(&instance);
            round.set_timer(Timer::Instance(id.clone()), None);
            round.set_timer(Timer::SpareDelay(id.clone()), None);
            round.set_timer(Timer::Probation(id.clone()), None);
        }
    }

    /// Distrusts the state of all tasks after a change of the subscription, and asks the master
    /// about them.
    pub fn reconcile(&mut self, round: &mut Round, cluster: &mut Cluster, volumes: &Volumes) {
        let is_per_agent = self.target().kind == WorkloadKind::PerAgent;
        for id in self.ids(|_| true) {
            let is_subscribed = cluster.engine.is_subscribed();
            let instance = self.edit(&id, round, cluster, volumes, |instance| {
                instance.confirmed = is_subscribed && instance.is_idle()
            });
            // The answer for an ended task shows whether its agent still exists.
            if let Some(instance) =
                instance.filter(|instance| is_subscribed && (!instance.is_idle() || is_per_agent))
            {
                ask_master(instance, round.now, &mut cluster.engine);
            }
        }
    }

    /// Starts the timer of the instance's phase.
    pub fn set_timer(
        &self,
        instance: &Instance,
        round: &mut Round,
        cluster: &Cluster,
        volumes: &Volumes,
    ) {
        let task = &instance.task;
        let unreachable =
            task.unreachable_since.map_or(Duration::ZERO, |since| round.time().since(since));
        let after = |seconds| Some(Duration::from_secs(seconds).saturating_sub(unreachable));

        let delay = match (instance.phase(), instance.app.unreachable_strategy) {
            _ if !instance.confirmed => None,
            (Phase::Idle, _) if volumes.creation_of(&instance.id) == VolumeCreation::Requested => {
                Some(RESERVATION_TIMEOUT)
            }
            (Phase::Idle, _) if instance.kept_place().is_some() => Some(PLACE_TIMEOUT),
            (Phase::Unreachable, _) if !instance.may_be_given_up() => None,
            (Phase::Unreachable, strategy) if strategy == UnreachableStrategy::default() => {
                Some(cluster.missing_agents.remaining_wait(round.now))
            }
            (Phase::Unreachable, UnreachableStrategy::Enabled { inactive_after_seconds, .. }) => {
                after(inactive_after_seconds)
            }
            (Phase::Inactive, _) if instance.is_retained() => {
                self.retention(instance).map(|limit| limit.saturating_sub(unreachable))
            }
            (Phase::Inactive, UnreachableStrategy::Enabled { expunge_after_seconds, .. }) => {
                after(expunge_after_seconds)
            }
            // Unanswered kills would hold up the kills on other agents.
            (Phase::Stopping, _) if instance.is_suspect() => None,
            (Phase::Stopping, _) if task.started_at.is_none() => Some(Duration::ZERO),
            // Routes can be added and removed without a restart.
            (Phase::Stopping, _) => {
                Some(instance.app.drain_time().max(self.target().app.drain_time()))
            }
            (Phase::Staging, _) => Some(LAUNCH_CHECK_INTERVAL),
            (Phase::Ready, _) => Some(self.min_healthy_time()),
            _ => None,
        };
        round.set_timer(Timer::Instance(instance.id.clone()), delay);
    }
}

/// Starts the reconciliation of an instance's tasks.
pub(super) fn ask_master(instance: &Instance, now: Now, engine: &mut InstanceEngine) {
    for task in instance.task_ids() {
        engine.reconcile(now, task, instance.agent.id.clone());
    }
}

/// Returns whether the state says that the task's agent is no longer part of the cluster.
pub(super) fn is_agent_lost(state: TaskState) -> bool {
    use TaskState::{TaskGoneByOperator, TaskLost, TaskUnknown, TaskUnreachable};
    matches!(state, TaskLost | TaskUnknown | TaskUnreachable | TaskGoneByOperator)
}
