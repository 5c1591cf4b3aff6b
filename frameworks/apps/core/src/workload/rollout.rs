//! Scaling and rolling updates. The decisions depend only on the current instances, so a rollback,
//! a forced update and a failover need no rules of their own.
//!
//! - A slot without a task of the current release launches while `maximumOverCapacity` has room.
//! - An old instance that has never been ready stops at once.
//! - A ready old instance stops if more instances are healthy than `minimumHealthCapacity` needs.
//! - An old instance that fails its checks or is unreachable stops if its replacement is available,
//!   or if the healthy instances and those that may recover exceed that minimum.
//! - A suspect old instance never counts as healthy, and stops only for an available replacement.
//!
//! While a release waits for a condition, the old instances stay, and the stable release replaces
//! those that fail. It also does so while the new release fails and the app is below its minimum
//! capacity.

use std::sync::Arc;

use mezzo_apps_model::App;
use mezzo_apps_volumes::Volumes;
use mezzo_instances::Stop;

use super::instances::Instances;
use super::replacements::Replacements;
use super::scale_order::{StopOrder, instances_to_resume, put_first, volumes_to_reclaim};
use super::slots::{SlotKey, Slots};
use super::target::{Mark, RolloutPhase, WorkloadKind};
use crate::cluster::Cluster;
use crate::round::Round;
use crate::{Goal, Instance};

/// The numbers of instances that an app's upgrade strategy allows.
#[derive(Clone, Copy)]
pub(super) struct Capacity {
    pub desired: u32,
    /// Number of instances of the target that run beside the old instances.
    pub canaries: u32,
    pub min_healthy: u32,
    /// The value of `min_healthy` while outdated instances are being replaced.
    pub min_in_update: u32,
    max_tasks: u32,
}

impl Capacity {
    pub fn new(slots: &Slots) -> Capacity {
        let target = slots.target();
        let follows_agents = target.kind == WorkloadKind::PerAgent && target.count > 0;
        let desired = if follows_agents { slots.count(Mark::Member) } else { target.count };
        let strategy = target.app.upgrade_strategy;
        let mut min_healthy = min_healthy_in_update(&target.app, desired);
        let mut max_tasks = (f64::from(desired) * (1.0 + strategy.maximum_over_capacity)) as u32;

        // As in Marathon, a strategy that leaves no room is widened by one instance.
        if target.is_pinned() {
            max_tasks = u32::MAX;
        } else if !needs_own_place(&target.app) {
            max_tasks = max_tasks.max(min_healthy.saturating_add(1));
        }

        let stop_first_count = target.app.stop_first_count();
        let min_in_update =
            stop_first_count.map_or(min_healthy, |count| desired.saturating_sub(count));

        if slots.count(Mark::Stale) > 0 && target.phase == RolloutPhase::Rolling {
            min_healthy = min_in_update;
        } else if max_tasks > desired {
            // An instance that leaves its agent waits for its replacement.
            min_healthy = desired;
        }

        let canaries = match target.phase {
            RolloutPhase::Canaries(count) => count.min(desired),
            RolloutPhase::Rolling | RolloutPhase::Waiting => 0,
        };
        // Canaries that remain from a failure or a larger app must leave room for the stable
        // instances.
        if let RolloutPhase::Canaries(_) = target.phase {
            max_tasks = max_tasks.saturating_add(canaries.max(slots.count(Mark::Current)));
        }
        Capacity { desired, canaries, min_healthy, min_in_update, max_tasks }
    }

    /// Returns whether an update may stop all old instances before a new instance works.
    pub fn stops_first(self) -> bool {
        self.min_in_update == 0
    }

    /// Returns the number of slots to add.
    pub fn missing_slots(self, slots: &Slots) -> u32 {
        self.desired.saturating_sub(slots.count(Mark::Member))
    }

    /// Returns the number of slots that lack a task of any release, and have no launch delay.
    pub fn empty_slots(self, slots: &Slots) -> u32 {
        let missing = self.missing_slots(slots).saturating_sub(slots.count(Mark::DelayedMissing));
        let members: u32 = Mark::EMPTY.into_iter().map(|mark| slots.count(mark)).sum();
        missing + members - slots.count(Mark::DelayedEmpty)
    }

    /// Returns the definition and the number of the next launches. `is_stuck` says that the newest
    /// release cannot start.
    pub fn launches(self, slots: &Slots, is_stuck: bool) -> (&Arc<App>, u32) {
        let target = slots.target();
        let empty = self.empty_slots(slots);
        let delayed = slots.count(Mark::DelayedOutdated);
        let outdated = slots.count(Mark::Outdated) - delayed;
        let canaries = self.canaries.saturating_sub(slots.count(Mark::Current) + delayed);

        let (app, count) = match (target.phase, &target.stand_in) {
            (RolloutPhase::Rolling, Some(stand_in)) if is_stuck && empty > 0 => (stand_in, empty),
            (RolloutPhase::Rolling, _) => (&target.app, empty + outdated),
            (_, Some(stand_in)) if empty > 0 || canaries == 0 => (stand_in, empty),
            _ => (&target.app, outdated.min(canaries)),
        };

        let is_scaling_down = slots.count(Mark::Member) > self.desired;
        let tasks = slots.counts().tasks;
        let mut room = if is_scaling_down { 0 } else { self.max_tasks.saturating_sub(tasks) };
        // A delayed slot keeps its room, or a broken release would be tried in each slot in turn.
        room = room.saturating_sub(slots.delayed_launches()).max(room.min(empty));

        // Requests wait for an app that wakes up, so only a singleton waits for the end of its last
        // tasks.
        if target.app.may_sleep() && slots.count(Mark::Member) == 0 && tasks > 0 {
            room = if target.app.is_singleton() { 0 } else { room.max(1) };
        }
        (app, count.min(room))
    }

    /// Returns whether exactly the desired instances are available, or have completed.
    pub fn is_reached(self, slots: &Slots) -> bool {
        let counts = slots.counts();
        let tasks = counts.tasks - counts.stopping_later - slots.count(Mark::Doubled);
        let filled = tasks + slots.count(Mark::Completed);
        counts.unconfirmed == 0
            && [slots.count(Mark::Member), slots.count(Mark::Done), filled] == [self.desired; 3]
            && (self.desired > 0 || slots.target().count == 0)
    }
}

/// Returns how many of `desired` instances must stay healthy while `app` replaces them.
pub(crate) fn min_healthy_in_update(app: &App, desired: u32) -> u32 {
    let wanted = (f64::from(desired) * app.upgrade_strategy.minimum_health_capacity).ceil() as u32;
    if needs_own_place(app) { wanted.min(desired.saturating_sub(1)) } else { wanted }
}

/// Returns whether a replacement needs the agent, the port or the data of its instance.
fn needs_own_place(app: &App) -> bool {
    let is_pinned = app.mezzo.job.is_none() && (app.mezzo.instances.is_some() || app.is_resident());
    is_pinned || app.frees_host_port_first() || app.writes_mounts_alone()
}

/// Resumes suspended instances, and stops the instances beyond the desired number.
pub(super) fn scale(
    instances: &mut Instances,
    capacity: Capacity,
    order: StopOrder,
    replacements: &Replacements,
    round: &mut Round,
    cluster: &mut Cluster,
    volumes: &mut Volumes,
) {
    let replaced = replacements.waiting(instances).count() as u32;
    let open_slots = |slots: &Slots| capacity.missing_slots(slots).saturating_sub(replaced);
    resume_stopped_instances(instances, open_slots(instances), round, cluster, volumes);
    if instances.target().kind == WorkloadKind::Resident
        && open_slots(instances) > 0
        && volumes.conflicts_of(&instances.target().app).is_empty()
    {
        reclaim_kept_volumes(instances, open_slots(instances), round, cluster, volumes);
    }

    if instances.target().app.has_volume_per_replica() {
        close_gaps(instances, capacity.desired, round, cluster, volumes);
    }

    // An instance that is stored as healthy may have failed since.
    if instances.counts().unconfirmed > 0 && capacity.desired > 0 {
        return;
    }

    let surplus = order.surplus_slots(instances, capacity.desired);
    if !surplus.is_empty() {
        put_first(instances, &surplus, round, cluster, volumes);
    }
    for key in surplus {
        retire(instances, key, Stop::Retire, round, cluster, volumes);
    }

    if instances.target().count == 0 {
        for id in instances.lost() {
            instances.stop(&id, Goal::Stopped, Stop::Retire, round, cluster, volumes);
        }
    }
}

/// Gives the lowest free indexes to the instances that are about to get their first volumes per
/// replica. Their tasks keep running.
fn close_gaps(
    instances: &mut Instances,
    desired: u32,
    round: &mut Round,
    cluster: &mut Cluster,
    volumes: &mut Volumes,
) {
    let beyond = instances.marked(Mark::Member).filter(|(_, index)| *index >= desired);
    for key in Vec::from_iter(beyond) {
        let (_, index) = instances.free_slot();
        let slot = instances.slot(key).to_vec();
        if index < desired && !slot.iter().any(Instance::has_data_of_index) {
            for old in slot {
                instances.launch(Instance { index, ..old }, round, cluster, volumes);
            }
        }
    }
}

fn resume_stopped_instances(
    instances: &mut Instances,
    count: u32,
    round: &mut Round,
    cluster: &mut Cluster,
    volumes: &Volumes,
) {
    let resumed = instances_to_resume(instances, count);
    let resumed = Vec::from_iter(resumed.iter().map(|instance| instance.id.clone()));
    if resumed.is_empty() {
        return;
    }

    // Old records have no order, so a stopped instance can be ahead of a running instance.
    put_first(instances, &[], round, cluster, volumes);
    for id in resumed {
        instances.edit(&id, round, cluster, volumes, |instance| instance.goal = Goal::Running);
    }
}

/// Fills up to `count` slots with the volumes that an earlier app with the same id has left.
fn reclaim_kept_volumes(
    instances: &mut Instances,
    count: u32,
    round: &mut Round,
    cluster: &mut Cluster,
    volumes: &mut Volumes,
) {
    let app = instances.target().app.clone();
    let reclaimed = volumes_to_reclaim(&app, volumes, &instances.keeping(), count);

    let returning = reclaimed.iter().map(|kept| Instance::returning_to(kept, &app));
    for mut instance in Vec::from_iter(returning) {
        if instances.slot((None, instance.index)).iter().any(|other| other.goal == Goal::Running) {
            let (_, index) = instances.free_slot();
            instance.index = index;
        }
        instances.launch(instance, round, cluster, volumes);
        round.wakeups.add_role(&app.role);
    }
}

/// Stops the instances of a slot without a replacement.
pub(super) fn retire(
    instances: &mut Instances,
    key: SlotKey,
    reason: Stop,
    round: &mut Round,
    cluster: &mut Cluster,
    volumes: &mut Volumes,
) {
    for id in Vec::from_iter(instances.slot(key).iter().map(|instance| instance.id.clone())) {
        instances.stop(&id, Goal::Stopped, reason, round, cluster, volumes);
    }
}
