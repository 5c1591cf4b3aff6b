//! Scaling and rolling updates. The decisions depend only on the current instances, so a rollback, a forced update and
//! a failover need no rules of their own.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use mezzo_marathon_model::{App, KillSelection};
use mezzo_toolkit::{Constraint, Operator, Placement};

use super::instances::Instances;
use super::problems::restart_obstacle;
use super::slots::{Counts, SlotKey, Slots};
use super::target::{Kind, Mark};
use crate::context::Context;
use crate::instance::Phase;
use crate::{Goal, Instance};

/// The numbers of instances that an app's upgrade strategy allows.
#[derive(Clone, Copy)]
pub(super) struct Capacity {
    pub desired: u32,
    /// Number of instances of the target that run beside the fallback.
    pub canaries: u32,
    pub min_healthy: u32,
    max_tasks: u32,
}

impl Capacity {
    pub fn new(slots: &Slots, canaries: u32) -> Capacity {
        let target = slots.target();
        let follows_agents = target.kind == Kind::PerAgent && target.count > 0;
        let desired = if follows_agents { slots.count(Mark::Member) } else { target.count };
        let strategy = target.app.upgrade_strategy;
        let mut min_healthy = (f64::from(desired) * strategy.minimum_health_capacity).ceil() as u32;
        let mut max_tasks = (f64::from(desired) * (1.0 + strategy.maximum_over_capacity)) as u32;
        // As in Marathon, a strategy that leaves no room is widened by one instance.
        if target.is_pinned() {
            min_healthy = min_healthy.min(desired.saturating_sub(1));
            max_tasks = u32::MAX;
        } else {
            max_tasks = max_tasks.max(min_healthy.saturating_add(1));
        }
        // Outside an update, an instance that leaves its agent waits for its replacement if the strategy has room.
        if max_tasks > desired && (slots.count(Mark::Stale) == 0 || target.fallback.is_some()) {
            min_healthy = desired;
        }
        let canaries = canaries.min(desired);
        Capacity { desired, canaries, min_healthy, max_tasks: max_tasks.saturating_add(canaries) }
    }

    /// Returns the number of slots to add.
    pub fn missing_slots(self, slots: &Slots) -> u32 {
        self.desired.saturating_sub(slots.count(Mark::Member))
    }

    /// Returns the definition and the number of the next launches.
    pub fn launches(self, slots: &Slots) -> (&Arc<App>, u32) {
        let target = slots.target();
        let empty = self.missing_slots(slots)
            + slots.count(Mark::Vacant)
            + slots.count(Mark::NeedsSpare)
            + slots.count(Mark::Leaving);
        let outdated = slots.count(Mark::Outdated);
        let (app, count) = match &target.fallback {
            None => (&target.app, empty + outdated),
            Some(fallback) if empty > 0 || self.canaries == 0 => (fallback, empty),
            Some(_) => (
                &target.app,
                outdated.min(self.canaries.saturating_sub(slots.count(Mark::Current))),
            ),
        };
        let is_scaling_down = slots.count(Mark::Member) > self.desired;
        let tasks = slots.counts().tasks;
        let mut room = if is_scaling_down { 0 } else { self.max_tasks.saturating_sub(tasks) };
        // Requests wait for an app that wakes up, so only a singleton waits for the end of its last tasks.
        if target.app.may_sleep() && slots.count(Mark::Member) == 0 && tasks > 0 {
            room = if target.app.is_singleton() { 0 } else { room.max(1) };
        }
        (app, count.min(room))
    }

    /// Returns whether exactly the desired instances run, and are available.
    pub fn is_reached(self, slots: &Slots) -> bool {
        let counts = slots.counts();
        let tasks = counts.tasks - counts.stopping_later - slots.count(Mark::Doubled);
        counts.unconfirmed == 0
            && [slots.count(Mark::Member), slots.count(Mark::Done), tasks] == [self.desired; 3]
            && (self.desired > 0 || slots.target().count == 0)
    }
}

/// Resumes suspended instances, and stops the instances that the app can do without.
pub(super) fn converge(instances: &mut Instances, capacity: Capacity, cx: &mut Context) {
    let resumed =
        instances.marked(Mark::Suspended).take(capacity.missing_slots(instances) as usize);
    let resumed = resumed
        .flat_map(|key| instances.slot(key))
        .filter(|instance| instance.goal == Goal::Stopped);
    for id in Vec::from_iter(resumed.map(|instance| instance.id.clone())) {
        instances.edit(&id, cx, |instance| instance.goal = Goal::Running);
    }
    if instances.target().kind == Kind::Resident && capacity.missing_slots(instances) > 0 {
        reclaim_kept_volumes(instances, capacity, cx);
    }
    // An instance that is stored as healthy may have failed since.
    if instances.counts().unconfirmed > 0 && capacity.desired > 0 {
        return;
    }
    for key in surplus_slots(instances, capacity.desired) {
        retire(instances, key, cx);
    }
    if instances.target().count == 0 {
        for id in instances.lost() {
            instances.stop(&id, Goal::Stopped, cx);
        }
    }
    while let Some(id) = next_to_stop(instances, capacity, cx).map(|instance| instance.id.clone()) {
        instances.stop(&id, Goal::Running, cx);
    }
}

/// Fills the missing slots with the volumes that an earlier app with the same id has left.
fn reclaim_kept_volumes(instances: &mut Instances, capacity: Capacity, cx: &mut Context) {
    let app = instances.target().app.clone();
    let fitting = cx.kept.fitting(&app).into_iter().map(|kept| kept.instance.clone());
    for id in Vec::from_iter(fitting.take(capacity.missing_slots(instances) as usize)) {
        let Some(kept) = cx.kept.remove(&id, &mut cx.store) else { continue };
        let mut instance = kept.into_instance(&app);
        if instances.slot((None, instance.index)).iter().any(|other| other.goal == Goal::Running) {
            let (_, index) = instances.free_slot();
            instance.index = index;
        }
        instances.launch(instance, cx);
        cx.roles.revive(&app.role);
    }
}

/// Stops the instances of a slot without a replacement.
pub(super) fn retire(instances: &mut Instances, key: SlotKey, cx: &mut Context) {
    for id in Vec::from_iter(instances.slot(key).iter().map(|instance| instance.id.clone())) {
        instances.stop(&id, Goal::Stopped, cx);
    }
}

fn next_to_stop<'a>(slots: &'a Slots, capacity: Capacity, cx: &Context) -> Option<&'a Instance> {
    let first = |mark| {
        let mut marked = slots.marked(mark).filter_map(|key| {
            let slot = slots.slot(key);
            slot.iter().find(|instance| slots.target().reason_to_stop(instance, slot) == Some(mark))
        });
        let is_dispensable = matches!(mark, Mark::Useless | Mark::Superseded);
        marked.find(|instance| is_dispensable || restart_obstacle(slots, instance, cx).is_none())
    };
    let Counts { healthy, recovering, .. } = slots.counts();
    let healthy = healthy - slots.count(Mark::Doubled);
    let can_stop_ready = healthy > capacity.min_healthy;
    // A short fault that all instances share must not cost more instances than the strategy allows.
    let can_stop_recovering = healthy + recovering > capacity.min_healthy;
    let order = [
        (Mark::Useless, true),
        (Mark::Recovering, can_stop_recovering),
        (Mark::Superseded, can_stop_ready),
        (Mark::Replaceable, can_stop_ready),
    ];
    order.into_iter().filter(|(_, is_allowed)| *is_allowed).find_map(|(mark, _)| first(mark))
}

/// Chooses the slots for scaling down: by health, then by the balance of `GROUP_BY`, then by `killSelection`. An
/// autoscaled app also keeps the balance of its agents.
fn surplus_slots(slots: &Slots, desired: u32) -> Vec<SlotKey> {
    let surplus = slots.count(Mark::Member).saturating_sub(desired) as usize;
    if surplus == 0 {
        return Vec::new();
    }
    let app = &slots.target().app;
    let best = |key| slots.slot(key).iter().max_by_key(|instance| instance.phase());

    let sign = if app.kill_selection == KillSelection::OldestFirst { 1 } else { -1 };
    let mut candidates = Vec::from_iter(slots.marked(Mark::Member).filter_map(best));
    candidates.sort_by_key(|instance| {
        (health(instance), sign * instance.task.staged_at.unix_ms(), Reverse(instance.index))
    });

    let mut groups = app.plain_constraints();
    groups.retain(|constraint| matches!(constraint.operator(), Operator::GroupBy(_)));
    if (!groups.is_empty() || app.autoscale().is_some()) && desired > 0 {
        candidates = balanced(candidates, &groups).take(surplus).collect();
    }
    candidates[..surplus].iter().map(|instance| instance.slot()).collect()
}

/// Yields the instances by health, and then always from the most crowded group and agent. Ties keep their order.
fn balanced<'a>(
    instances: Vec<&'a Instance>,
    groups: &[Constraint],
) -> impl Iterator<Item = &'a Instance> {
    // The order within a group is fixed, so each step compares groups instead of instances.
    let mut placement = Placement::new(groups.to_vec());
    let mut queues: BTreeMap<_, BinaryHeap<_>> = BTreeMap::new();
    for (position, instance) in instances.iter().enumerate().rev() {
        placement.add(&instance.agent);
        let values = Vec::from_iter(groups.iter().map(|group| instance.agent.field(group.field())));
        let entry = (placement.instances_on(&instance.agent.id), Reverse(position));
        queues.entry((health(instance), values)).or_default().push(entry);
    }
    let mut queues = Vec::from_iter(queues.into_values());
    let mut ranks = BinaryHeap::from_iter((0..queues.len()).map(|queue| Reverse((None, queue))));
    std::iter::from_fn(move || {
        loop {
            let Reverse((queued, queue)) = ranks.pop()?;
            let Some(&(_, Reverse(position))) = queues[queue].peek() else { continue };
            let instance = instances[position];
            // Ranks only grow, so it is enough to correct a rank when it reaches the front.
            let rank =
                Some((health(instance), Reverse(placement.crowding(&instance.agent)), position));
            ranks.push(Reverse((rank, queue)));
            if rank == queued {
                queues[queue].pop();
                placement.remove(&instance.agent);
                return Some(instance);
            }
        }
    })
}

fn health(instance: &Instance) -> Phase {
    instance.phase().min(Phase::Ready)
}
