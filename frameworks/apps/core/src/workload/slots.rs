//! The instances of an app by index. A change examines one slot, regardless of the number of
//! instances.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use mezzo_apps_model::App;
use mezzo_toolkit::{Operator, Placement};
use mezzo_types::{Now, Uuid16};

use super::delays::{DelayChange, Delays};
use super::releases::with_settings;
use super::target::{Mark, Target, is_active};
use crate::instance::Phase;
use crate::{Goal, Instance, InstanceId};

/// The run, for a job, and the index.
pub(super) type SlotKey = (Option<u64>, u32);

/// Numbers of instances.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct Counts {
    /// Instances that count toward the maximum capacity.
    pub tasks: u32,
    /// Number of the `tasks` that [may stop later](Instance::may_stop_later).
    pub stopping_later: u32,
    pub ready: u32,
    /// Instances that count toward the minimum health.
    pub healthy: u32,
    /// Instances that would count toward the minimum health again if they recovered.
    pub recovering: u32,
    /// Instances whose state may be out of date. Suspect instances are left out, because no
    /// decision relies on them.
    pub unconfirmed: u32,
    /// Instances whose tasks use the room of their project.
    pub in_rooms: u32,
}

pub(super) struct Slots {
    target: Target,
    slots: BTreeMap<SlotKey, Vec<Instance>>,
    keys: BTreeMap<Uuid16, SlotKey>,
    marked: [BTreeSet<SlotKey>; Mark::COUNT],
    counts: Counts,
    delays: Delays,
    /// The instances of the target's configuration.
    current: Placement,
    /// The instances of earlier configurations, under the constraints of the stand-in.
    earlier: Placement,
    /// The instances that count toward `UNIQUE` and `MAX_PER`, including those that are stopping.
    /// As in Marathon, a replacement may start beside an instance of an earlier configuration.
    occupancy: Placement,
    /// All lower indexes are members.
    free_from: u32,
}

impl Slots {
    pub fn new(target: Target) -> Slots {
        let constraints = target.app.plain_constraints();
        let mut limits = constraints.clone();
        limits.retain(|limit| matches!(limit.operator(), Operator::Unique | Operator::MaxPer(_)));
        let earlier = target.stand_in.as_deref().map(App::plain_constraints);

        Slots {
            target,
            slots: BTreeMap::new(),
            keys: BTreeMap::new(),
            marked: Default::default(),
            counts: Counts::default(),
            delays: Delays::default(),
            current: Placement::new(constraints),
            earlier: Placement::new(earlier.unwrap_or_default()),
            occupancy: Placement::new(limits),
            free_from: 0,
        }
    }

    fn of(target: Target, delays: Delays, instances: impl IntoIterator<Item = Instance>) -> Slots {
        let mut slots = Slots::new(target);
        for instance in instances {
            slots.insert(instance);
        }

        // A slot that is only half filled could lose its delay.
        slots.delays = delays;
        for key in slots.delays.slots() {
            slots.mark(key);
        }
        slots
    }

    /// Replaces the target, and gives its settings to the instances that the app still needs.
    pub fn set_target(&mut self, target: Target) {
        let mut by_version = BTreeMap::new();
        let instances = self.slots.values_mut().flatten();
        for instance in instances.filter(|instance| instance.goal <= Goal::Stopped) {
            let entry = by_version.entry(instance.app.version);
            instance.app =
                entry.or_insert_with(|| with_settings(&instance.app, &target.app)).clone();
        }

        let instances = std::mem::take(&mut self.slots).into_values().flatten();
        *self = Slots::of(target, std::mem::take(&mut self.delays), instances);
    }

    pub fn delays(&self) -> &Delays {
        &self.delays
    }

    pub fn change_delays(&mut self, change: DelayChange, now: Now) {
        for key in self.delays.apply(change, now) {
            self.mark(key);
        }
    }

    /// Returns the number of slots that would get a launch but for their delays.
    pub fn delayed_launches(&self) -> u32 {
        let marks = [Mark::DelayedMissing, Mark::DelayedEmpty, Mark::DelayedOutdated];
        marks.into_iter().map(|mark| self.count(mark)).sum()
    }

    pub fn target(&self) -> &Target {
        &self.target
    }

    pub fn counts(&self) -> Counts {
        self.counts
    }

    pub fn count(&self, mark: Mark) -> u32 {
        self.marked[mark as usize].len() as u32
    }

    pub fn has(&self, key: SlotKey, mark: Mark) -> bool {
        self.marked[mark as usize].contains(&key)
    }

    pub fn marked(&self, mark: Mark) -> impl Iterator<Item = SlotKey> {
        self.marked[mark as usize].iter().copied()
    }

    pub fn slot(&self, key: SlotKey) -> &[Instance] {
        self.slots.get(&key).map_or(&[], Vec::as_slice)
    }

    pub fn get(&self, id: &InstanceId) -> Option<&Instance> {
        self.slot(*self.keys.get(&id.uuid)?).iter().find(|instance| instance.id.uuid == id.uuid)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Instance> {
        self.slots.values().flatten()
    }

    /// Returns the instances of the slots that follow `key`.
    pub fn after(&self, key: SlotKey) -> impl Iterator<Item = &Instance> {
        self.slots.range((Bound::Excluded(key), Bound::Unbounded)).flat_map(|(_, slot)| slot)
    }

    /// Returns the instances of a removed app whose volumes are kept once their tasks have ended.
    pub fn keeping(&self) -> Vec<&Instance> {
        let instances = self.marked(Mark::Keeping).flat_map(|key| self.slot(key));
        instances.filter(|instance| instance.goal == Goal::Kept).collect()
    }

    /// Returns the distribution of the instances that a launch of `app` joins.
    pub fn placement(&self, app: &App) -> &Placement {
        if self.target.matches(app) { &self.current } else { &self.earlier }
    }

    pub fn occupancy(&self) -> &Placement {
        &self.occupancy
    }

    /// Returns the slot with the lowest index that is no member.
    pub fn free_slot(&mut self) -> SlotKey {
        while self.has((None, self.free_from), Mark::Member) {
            self.free_from += 1;
        }
        (None, self.free_from)
    }

    /// Returns the slots that are no members, lowest index first. The sequence does not end.
    pub fn free_slots(&self) -> impl Iterator<Item = SlotKey> {
        (self.free_from..).map(|index| (None, index)).filter(|key| !self.has(*key, Mark::Member))
    }

    /// Adds an instance, or replaces the instance with the same id.
    pub fn insert(&mut self, instance: Instance) {
        let key = instance.slot();
        self.take(key, &instance.id);
        self.account(&instance, true);
        self.keys.insert(instance.id.uuid, key);
        let slot = self.slots.entry(key).or_default();
        slot.reserve_exact(1);
        slot.push(instance);
        self.mark(key);
    }

    pub fn remove(&mut self, id: &InstanceId) -> Option<Instance> {
        let key = self.keys.remove(&id.uuid)?;
        let instance = self.take(key, id);
        if self.slot(key).is_empty() {
            self.slots.remove(&key);
            // A job never uses a slot again.
            if key.0.is_some() {
                self.delays.remove(key);
            }
        }
        self.mark(key);
        instance
    }

    fn take(&mut self, key: SlotKey, id: &InstanceId) -> Option<Instance> {
        let slot = self.slots.get_mut(&key)?;
        let instance = slot.remove(slot.iter().position(|instance| instance.id.uuid == id.uuid)?);
        self.account(&instance, false);
        Some(instance)
    }

    fn mark(&mut self, key: SlotKey) {
        let mut marks = self.target.marks(self.slot(key));
        // The delay of a failed replacement must not apply to the loss of the old instance.
        if self.has(key, Mark::DelayedOutdated) && !marks.contains(&Mark::Outdated) {
            self.delays.remove(key);
        }
        if self.delays.contains(key) {
            marks.extend(Mark::of_delay(&marks));
        }

        if !marks.contains(&Mark::Member) {
            self.free_from = self.free_from.min(key.1);
        }
        for marked in &mut self.marked {
            marked.remove(&key);
        }
        for mark in marks {
            self.marked[mark as usize].insert(key);
        }
    }

    fn account(&mut self, instance: &Instance, is_added: bool) {
        let has_task = instance.phase() > Phase::Inactive;
        let counts_as_task = self.target.counts_as_task(instance);
        for (count, applies) in [
            (&mut self.counts.tasks, counts_as_task),
            (&mut self.counts.stopping_later, counts_as_task && instance.may_stop_later()),
            (&mut self.counts.in_rooms, instance.has_task_in_room()),
            (&mut self.counts.ready, instance.is_ready()),
            (&mut self.counts.healthy, self.target.counts_as_healthy(instance)),
            (&mut self.counts.recovering, self.target.counts_as_recovering(instance)),
            (&mut self.counts.unconfirmed, !instance.confirmed && instance.suspicion.is_none()),
        ] {
            *count =
                if is_added { *count + u32::from(applies) } else { *count - u32::from(applies) };
        }

        // An instance that leaves its agent must not keep its replacement out of its rack.
        if instance.evacuating {
            return;
        }
        let is_pinned = self.target.is_pinned() && instance.goal == Goal::Running;
        let is_current = self.target.is_current(instance);
        let change = if is_added { Placement::add } else { Placement::remove };
        for (placement, applies) in [
            (&mut self.current, is_pinned || (is_active(instance) && is_current)),
            (&mut self.earlier, is_pinned || (is_active(instance) && !is_current)),
            (
                &mut self.occupancy,
                is_pinned || (has_task && (is_current || self.target.is_pinned())),
            ),
        ] {
            if applies {
                change(placement, &instance.agent);
            }
        }
    }

    /// Returns whether the marks and counts are equal to a fresh calculation.
    pub fn is_consistent(&self) -> bool {
        let fresh = Slots::of(self.target.clone(), self.delays.clone(), self.iter().cloned());
        (&fresh.marked, &fresh.keys, fresh.counts) == (&self.marked, &self.keys, self.counts)
    }
}
