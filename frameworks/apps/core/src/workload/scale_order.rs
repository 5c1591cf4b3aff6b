//! The order in which an app gives up instances, and takes back their volumes.
//!
//! The volumes of an app have one order: by [`Instance::precedence`], and then by index. Scaling up
//! takes the first unused volumes, and scaling down gives up the last used volumes, so each
//! direction undoes the other. If an instance stops out of turn, for example because it has failed,
//! [`put_first`] moves the other instances ahead of it.
//!
//! Among equal instances without volumes, an app from `mezzo app` stops the highest index first,
//! unless it has `OLDEST_FIRST`. An app from `/v2` follows `killSelection`.
//!
//! Scaling up creates new volumes only when no stopped volumes are left. After a `wipe`, a stopped
//! instance with its older data therefore takes the place of the wiped instance. To choose other
//! volumes, a user scales up, and stops each unwanted instance with `DELETE
//! /v2/apps/ID/tasks/TASK?scale=true`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use mezzo_apps_model::{App, KillSelection, Timestamp};
use mezzo_apps_volumes::{InstanceVolumes, VolumeCreation, VolumePhase, VolumeTable, Volumes};
use mezzo_toolkit::{Constraint, Operator, Placement};

use super::instances::Instances;
use super::slots::{SlotKey, Slots};
use super::target::{Mark, WorkloadKind};
use crate::cluster::Cluster;
use crate::instance::Phase;
use crate::round::Round;
use crate::{Goal, Instance, InstanceId};

/// The place of an instance's volumes in the order of their app.
type VolumeRank = (Reverse<u64>, u32);

fn volume_rank(instance: &Instance) -> VolumeRank {
    (Reverse(instance.precedence), instance.index)
}

fn kept_rank(kept: &InstanceVolumes) -> VolumeRank {
    (Reverse(kept.former().precedence), kept.index())
}

/// The order in which the instances of an app stop.
#[derive(Clone, Copy)]
pub(super) struct StopOrder {
    /// The last configuration of the app that is known to work.
    stable_version: Option<Timestamp>,
    has_ready_instance: bool,
}

impl StopOrder {
    pub fn new(slots: &Slots, stable: Option<&App>) -> StopOrder {
        StopOrder {
            stable_version: stable.map(App::config_version),
            has_ready_instance: slots.counts().healthy > 0,
        }
    }

    /// Returns whether the instance's task has ended by itself, with a version that is known to
    /// work.
    pub fn has_crashed(self, instance: &Instance) -> bool {
        instance.is_idle() && !instance.task.stopping && !self.is_unproven(instance)
    }

    fn is_unproven(self, instance: &Instance) -> bool {
        self.stable_version.is_some_and(|stable| instance.app.config_version() > stable)
    }

    /// Chooses the slots for scaling down to `desired`, in the order in which they stop.
    ///
    /// Unhealthy instances come first. The balance of `GROUP_BY` and of an autoscaled app's agents
    /// decides next, and then the [`rank`](Self::rank).
    pub fn surplus_slots(self, slots: &Slots, desired: u32) -> Vec<SlotKey> {
        // An app that starts again takes the lowest indexes, and must find its volumes there.
        let app = &slots.target().app;
        if app.has_volume_per_replica() {
            return slots.marked(Mark::Member).filter(|(_, index)| *index >= desired).collect();
        }

        let surplus = slots.count(Mark::Member).saturating_sub(desired) as usize;
        if surplus == 0 {
            return Vec::new();
        }

        let best = |key| slots.slot(key).iter().max_by_key(|instance| instance.phase());
        let mut candidates = Vec::from_iter(slots.marked(Mark::Member).filter_map(best));
        candidates.sort_by_key(|instance| self.rank(app, instance));

        let mut groups = app.plain_constraints();
        groups.retain(|constraint| matches!(constraint.operator(), Operator::GroupBy(_)));
        if (!groups.is_empty() || app.autoscale().is_some()) && desired > 0 {
            let health = |instance: &Instance| self.health(instance);
            candidates = balanced(candidates, &groups, health).take(surplus).collect();
        }
        candidates[..surplus].iter().map(|instance| instance.slot()).collect()
    }

    /// Returns a key by which the instance that `app` needs least sorts first.
    fn rank(self, app: &App, instance: &Instance) -> (Phase, i64, Reverse<VolumeRank>) {
        let staged_ms = instance.task.staged_at.unix_ms();
        let age_rank = match app.kill_selection {
            _ if app.is_resident() => 0,
            KillSelection::OldestFirst => staged_ms,
            // Clients use names such as `web-0`, so a restart must not cost an instance its index.
            KillSelection::YoungestFirst if app.mezzo.has_rollback_defaults() => 0,
            KillSelection::YoungestFirst => -staged_ms,
        };
        (self.health(instance), age_rank, Reverse(volume_rank(instance)))
    }

    /// Returns `Ready` for a healthy instance, and a lower phase otherwise.
    fn health(self, instance: &Instance) -> Phase {
        if instance.is_resident() && !self.has_failed(instance) {
            return Phase::Ready;
        }
        instance.phase().min(Phase::Ready)
    }

    /// Returns whether an instance with volumes is down through its own fault. The instance with
    /// the most data starts last, and an update reaches it first. Neither may cost it its place.
    fn has_failed(self, instance: &Instance) -> bool {
        let fails_check = instance.task.health.healthy == Some(false);

        match instance.phase() {
            Phase::Inactive | Phase::Unreachable | Phase::Suspect => true,
            _ if self.is_unproven(instance) => false,
            // The offer for the next task may never come, if the agent is away.
            Phase::Idle => self.has_crashed(instance) || self.has_ready_instance,
            Phase::Staging | Phase::NotReady => fails_check || instance.follows_failure,
            Phase::Stopping | Phase::Ready | Phase::Available => false,
        }
    }
}

/// Moves the volumes of the app's members ahead of all its other volumes. The members in `leaving`
/// go behind the other members. Both groups keep their order, so a stop of all changes nothing.
pub(super) fn put_first(
    instances: &mut Instances,
    leaving: &[SlotKey],
    round: &mut Round,
    cluster: &mut Cluster,
    volumes: &Volumes,
) {
    if instances.target().kind != WorkloadKind::Resident {
        return;
    }

    let leaving = BTreeSet::from_iter(leaving);
    let (mut members, others): (Vec<_>, Vec<_>) =
        instances.iter().partition(|instance| instance.goal == Goal::Running);
    members.sort_by_key(|member| (leaving.contains(&member.slot()), volume_rank(member)));

    let kept = volumes.left_of(&instances.target().app.id).map(|kept| kept_rank(&kept));
    let first_other = others.into_iter().map(volume_rank).chain(kept).min();
    let ranks = members.iter().copied().map(volume_rank).chain(first_other);
    if !ranks.is_sorted_by(|earlier, later| earlier < later) {
        let ids = members.iter().map(|member| member.id.clone()).collect();
        renumber(instances, ids, round, cluster, volumes);
    }
}

/// Keeps a new volume for the slot `key` from getting ahead of a volume that may have data.
pub(super) fn prepare_new_volume(
    instances: &mut Instances,
    key: SlotKey,
    round: &mut Round,
    cluster: &mut Cluster,
    volumes: &Volumes,
) {
    let would_fall_behind = |other: &Instance| {
        other.precedence == 0 && volumes.creation_of(&other.id) == VolumeCreation::Used
    };
    if !instances.after(key).any(would_fall_behind) {
        return;
    }

    let mut existing = Vec::from_iter(instances.iter());
    existing.sort_by_key(|instance| volume_rank(instance));

    let ids = existing.iter().map(|instance| instance.id.clone()).collect();
    renumber(instances, ids, round, cluster, volumes);
}

/// Puts the volumes of `ids` first, in this order.
fn renumber(
    instances: &mut Instances,
    ids: Vec<InstanceId>,
    round: &mut Round,
    cluster: &mut Cluster,
    volumes: &Volumes,
) {
    let kept = volumes.left_of(&instances.target().app.id).map(|own| own.former().precedence);
    let highest = instances.iter().map(|instance| instance.precedence).chain(kept).max();

    for (id, precedence) in ids.iter().rev().zip(highest.unwrap_or(0) + 1..) {
        instances.edit(id, round, cluster, volumes, |instance| instance.precedence = precedence);
    }
}

/// Returns the first `count` stopped instances.
pub(super) fn instances_to_resume(slots: &Slots, count: u32) -> Vec<&Instance> {
    if count == 0 {
        return Vec::new();
    }

    let stopped_in = |key| slots.slot(key).iter().find(|instance| instance.goal == Goal::Stopped);
    let mut stopped = Vec::from_iter(slots.marked(Mark::Suspended).filter_map(stopped_in));
    stopped.sort_by_key(|instance| volume_rank(instance));
    stopped.truncate(count as usize);
    stopped
}

/// Returns the first kept volumes for up to `count` instances of `app`. `stopping` are the
/// instances whose volumes are kept once their tasks end.
pub(crate) fn volumes_to_reclaim<'a>(
    app: &App,
    volumes: &'a VolumeTable,
    stopping: &[&Instance],
    count: u32,
) -> Vec<InstanceVolumes<'a>> {
    let mut candidates = Vec::new();
    for kept in volumes.left_of(&app.id) {
        if kept.first().phase() == VolumePhase::Kept && kept.fits(app) {
            candidates.push((kept_rank(&kept), Some(kept)));
        }
    }
    // Older volumes must not take the place of volumes that are still in use.
    for instance in stopping {
        if volumes.of_instance(&instance.id).is_some_and(|own| own.fits(app)) {
            candidates.push((volume_rank(instance), None));
        }
    }

    candidates.sort_by_key(|(rank, _)| *rank);
    candidates.into_iter().take(count as usize).filter_map(|(_, volumes)| volumes).collect()
}

/// Yields the instances by health, and then always from the most crowded group and agent. Ties keep
/// their order.
fn balanced<'a>(
    instances: Vec<&'a Instance>,
    groups: &[Constraint],
    health: impl Fn(&Instance) -> Phase,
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
