//! The definition that an app's instances approach, and their distance from it.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_model::{App, NoSpares, Timestamp};
use mezzo_toolkit::Demand;

use super::releases::{Releases, with_settings};
use super::spares::is_redundant;
use crate::instance::Phase;
use crate::{Goal, Instance};

/// The way in which an app gets its instances.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WorkloadKind {
    /// The instances can run anywhere, or wherever the volumes of their project are. Only this kind
    /// starts a replacement before the old task has ended.
    Movable,
    /// Each instance stays with its volumes.
    Resident,
    /// Each agent has one instance.
    PerAgent,
    Job,
}

/// The share of the instances that the newest release gets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RolloutPhase {
    /// The release replaces all instances.
    Rolling,
    /// The release keeps its instances, and starts no further instance. It waits for other apps,
    /// has failed, or is being tried as a resize.
    Waiting,
    /// Up to this number of instances start beside the old instances, which they do not replace.
    Canaries(u32),
}

/// A property of a slot, which consists of the instances that share an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mark {
    /// The slot counts toward the app's `instances`.
    Member,
    /// The slot is no member, but keeps volumes.
    Suspended,
    /// The slot has a task of a removed app or a replaced instance, whose volumes will be kept.
    Keeping,
    /// The slot needs a launch, because it has no task.
    Vacant,
    /// The slot needs a launch, because its task is on a suspect agent.
    NeedsSpare,
    /// The slot has a healthy spare beside its original, and the two count as one instance.
    Doubled,
    /// The slot has only a [retained](Instance::is_retained) instance, beside which no replacement
    /// can start.
    Lost,
    /// The slot needs a launch, because its task must leave its agent.
    Leaving,
    /// The slot needs a launch, because its task has an earlier configuration.
    Outdated,
    /// The slot is no member, and has a launch delay.
    DelayedMissing,
    /// The slot is `Vacant`, `NeedsSpare` or `Leaving`, and has a launch delay.
    DelayedEmpty,
    /// The slot is `Outdated`, and has a launch delay.
    DelayedOutdated,
    /// An agent's room is kept for the slot's next task.
    Placed,
    /// The slot has a task of the target's configuration.
    Current,
    /// That task is available, or has completed.
    Done,
    /// The slot needs no task, because an instance has completed.
    Completed,
    /// The slot has a task of an earlier configuration, with or without a replacement.
    Stale,
    /// The outdated task stays until its agent has reserved the additional resources of the target.
    NeedsRoom,
    /// The slot has an available task of the target's configuration, and its reservation may be too
    /// large.
    Surplus,
    /// The slot has a task that must go, and that is not ready or is a second spare.
    Useless,
    /// The slot has a task that must go and [may recover](Instance::may_recover) or is a starting
    /// stand-in, but no available replacement.
    Recovering,
    /// The slot has a ready task whose replacement is available.
    Superseded,
    /// The slot has a ready task that must go, but no available replacement.
    Replaceable,
}

impl Mark {
    pub const COUNT: usize = Mark::Replaceable as usize + 1;
    /// The marks of a member that lacks a task of any release, the most urgent mark first.
    pub const EMPTY: [Mark; 3] = [Mark::Vacant, Mark::NeedsSpare, Mark::Leaving];

    /// Returns the mark that a launch delay adds to the other `marks` of a slot.
    pub fn of_delay(marks: &[Mark]) -> Option<Mark> {
        if !marks.contains(&Mark::Member) {
            Some(Mark::DelayedMissing)
        } else if marks.iter().any(|mark| Mark::EMPTY.contains(mark)) {
            Some(Mark::DelayedEmpty)
        } else {
            marks.contains(&Mark::Outdated).then_some(Mark::DelayedOutdated)
        }
    }
}

/// An instance replaces the instances of lower tiers in its slot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Tier {
    Evacuating,
    Outdated,
    Current,
}

#[derive(Clone)]
pub(super) struct Target {
    pub app: Arc<App>,
    /// The app's `instances`, or the number that autoscaling has chosen.
    pub count: u32,
    pub kind: WorkloadKind,
    pub phase: RolloutPhase,
    /// The definition for the empty slots that `app` may not or cannot fill.
    pub stand_in: Option<Arc<App>>,
    /// `Ok` if the instances on suspect agents get spares.
    pub spares: Result<(), NoSpares>,
}

impl Target {
    pub fn new(releases: &Releases, count: u32, is_resizing: bool) -> Target {
        let app = releases.newest().clone();
        let kind = match &app.mezzo {
            mezzo if mezzo.job.is_some() => WorkloadKind::Job,
            mezzo if mezzo.instances.is_some() => WorkloadKind::PerAgent,
            _ if app.is_resident() => WorkloadKind::Resident,
            _ => WorkloadKind::Movable,
        };

        let conditions = &releases.conditions;
        let mut stand_in = releases.stand_in().map(|release| with_settings(release, &app));
        let phase = if conditions.lack_only_promotion() {
            RolloutPhase::Canaries(app.mezzo.canary.unwrap_or(0).max(1))
        } else if conditions.needs_promotion {
            RolloutPhase::Canaries(0)
        } else if conditions.are_limiting() {
            RolloutPhase::Waiting
        } else if is_resizing {
            stand_in = Some(app.clone());
            RolloutPhase::Waiting
        } else {
            RolloutPhase::Rolling
        };

        let spares = app.check_spares().and(stand_in.as_deref().map_or(Ok(()), App::check_spares));
        Target { app, count, kind, phase, stand_in, spares }
    }

    /// Returns whether a relaunch must use the same agent.
    pub fn is_pinned(&self) -> bool {
        matches!(self.kind, WorkloadKind::Resident | WorkloadKind::PerAgent)
    }

    /// Returns whether `app` has the target's configuration. The tasks of a job finish as they were
    /// started.
    pub fn matches(&self, app: &App) -> bool {
        self.kind == WorkloadKind::Job || app.config_version() == self.app.config_version()
    }

    /// Returns whether an instance is known to have the target's configuration.
    pub fn is_current(&self, instance: &Instance) -> bool {
        self.matches(&instance.app) && !instance.is_foreign
    }

    /// Returns whether an instance counts toward the maximum capacity. A suspect instance leaves
    /// room for its spare.
    pub fn counts_as_task(&self, instance: &Instance) -> bool {
        instance.phase() > Phase::Inactive && !self.may_have_spare(instance)
    }

    fn may_have_spare(&self, instance: &Instance) -> bool {
        let is_allowed = instance.suspicion.is_some_and(|suspicion| suspicion.spares_allowed);
        let is_due = is_allowed && !self.delays_spare_of(instance);
        self.spares.is_ok() && is_due && !instance.is_unreachable()
    }

    /// Returns whether a suspect instance has not been silent long enough for a spare.
    pub fn delays_spare_of(&self, instance: &Instance) -> bool {
        self.app.delays_spares() && !instance.is_past_spare_delay
    }

    /// Returns whether an instance counts toward the minimum health. An instance that stays must
    /// first be ready for `minHealthyTime`.
    pub fn counts_as_healthy(&self, instance: &Instance) -> bool {
        let is_proven = instance.task.available || self.is_unwanted(instance);
        instance.is_ready() && is_proven && !self.is_canary(instance)
    }

    pub fn is_canary(&self, instance: &Instance) -> bool {
        matches!(self.phase, RolloutPhase::Canaries(_)) && self.is_current(instance)
    }

    /// Returns the definition that replaces an instance that must go.
    pub fn replacement(&self) -> Option<&Arc<App>> {
        if self.phase == RolloutPhase::Rolling { Some(&self.app) } else { self.stand_in.as_ref() }
    }

    /// Returns whether an instance was launched because the newest release could not fill its slot.
    pub fn is_stand_in(&self, instance: &Instance) -> bool {
        // An instance keeps a later release than the stand-in, if that has used its volumes.
        let keeps_own_release =
            instance.is_resident() && self.stand_in.is_some() && !self.matches(&instance.app);
        (self.has_stand_in_release(instance) || keeps_own_release)
            && instance.task.staged_at > self.app.config_version()
    }

    /// Returns the time to record for a launch of `app`. That time identifies a
    /// [stand-in](Self::is_stand_in), so it follows the newest release even if the clock is behind.
    pub fn launch_time(&self, app: &App, now: Timestamp) -> Timestamp {
        if self.matches(app) {
            return now;
        }
        now.max(self.app.config_version().plus(Duration::from_millis(1)))
    }

    fn has_stand_in_release(&self, instance: &Instance) -> bool {
        self.stand_in.as_deref().map(App::config_version) == Some(instance.app.config_version())
    }

    /// Returns the instances that were launched to replace `instance`.
    pub fn successors<'a>(
        &self,
        instance: &Instance,
        slot: &'a [Instance],
    ) -> impl Iterator<Item = &'a Instance> {
        active(slot)
            .filter(|other| self.tier(other) > self.tier(instance) && !self.is_canary(other))
    }

    /// Returns whether an instance would count toward the minimum health again if it recovered.
    pub fn counts_as_recovering(&self, instance: &Instance) -> bool {
        instance.may_recover() && self.tier(instance) != Tier::Current
    }

    /// Returns the resources that an outdated instance with volumes lacks for the target, unless
    /// they are reserved.
    pub fn missing_room(&self, instance: &Instance) -> Option<Demand> {
        let must_grow_here = self.kind == WorkloadKind::Resident
            && self.phase == RolloutPhase::Rolling
            && self.tier(instance) == Tier::Outdated;
        if !must_grow_here || instance.has_room_for == Some(self.app.config_version()) {
            return None;
        }

        let extra = instance.lacks(&self.app.demand());
        (!extra.is_empty()).then_some(extra)
    }

    pub fn marks(&self, slot: &[Instance]) -> Vec<Mark> {
        let has_goal = |goal| slot.iter().any(|instance| instance.goal == goal);
        let mut marks = Vec::new();
        if has_goal(Goal::Kept) || has_goal(Goal::Replaced) {
            marks.push(Mark::Keeping);
        }
        if !has_goal(Goal::Running) {
            if has_goal(Goal::Stopped) {
                marks.push(Mark::Suspended);
            }
            return marks;
        }

        let is_movable = self.kind == WorkloadKind::Movable;
        let mut running = slot.iter().filter(|instance| instance.goal == Goal::Running);
        if !is_movable && running.all(Instance::is_retained) {
            marks.push(Mark::Lost);
            // The app follows the cluster, which has lost this agent.
            if self.kind == WorkloadKind::PerAgent {
                return marks;
            }
        }

        marks.push(Mark::Member);
        if self.is_completed(slot) {
            marks.extend([Mark::Current, Mark::Done, Mark::Completed]);
            marks.extend(active(slot).filter_map(|other| self.reason_to_stop(other, slot)));
            return marks;
        }

        let needs_spare = self.needs_spare(slot);
        if needs_spare {
            marks.push(Mark::NeedsSpare);
        }
        if slot.iter().any(|instance| instance.kept_place().is_some()) {
            marks.push(Mark::Placed);
        }
        let has_current = active(slot).any(|instance| self.tier(instance) == Tier::Current);
        if has_current {
            marks.push(Mark::Current);
        }

        let serving = active(slot).filter(|instance| !self.is_canary(instance));
        match serving.map(|instance| self.tier(instance)).max() {
            None if is_movable && slot.iter().any(|old| self.must_end_first(old)) => {}
            // An earlier release that has completed must not start again as a stand-in.
            None if slot.iter().any(Instance::has_completed) => {
                let is_due = self.phase == RolloutPhase::Rolling;
                marks.push(if is_due { Mark::Outdated } else { Mark::Completed });
            }
            None if is_movable || slot.iter().any(Instance::is_idle) => marks.push(Mark::Vacant),
            Some(Tier::Evacuating) if !needs_spare => marks.push(Mark::Leaving),
            Some(Tier::Outdated) if self.stops_first() => {}
            Some(Tier::Outdated) if is_movable && !needs_spare && !has_current => {
                marks.push(Mark::Outdated);
            }
            _ => {}
        }

        for instance in active(slot) {
            let is_done =
                self.tier(instance) == Tier::Current && instance.phase() == Phase::Available;
            if is_done {
                marks.push(Mark::Done);
            }
            if !self.is_current(instance) {
                marks.push(Mark::Stale);
            }
            if is_done && instance.has_surplus {
                marks.push(Mark::Surplus);
            }
            if self.missing_room(instance).is_some() {
                marks.push(Mark::NeedsRoom);
            }
            marks.extend(self.reason_to_stop(instance, slot));
            if is_redundant(instance, slot) && self.counts_as_healthy(instance) {
                marks.push(Mark::Doubled);
            }
        }
        marks
    }

    /// Returns whether an instance of the target's configuration has completed in a slot.
    fn is_completed(&self, slot: &[Instance]) -> bool {
        slot.iter().any(|instance| instance.has_completed() && self.is_current(instance))
    }

    /// Returns whether an outdated instance stops before its replacement starts.
    fn stops_first(&self) -> bool {
        self.app.writes_mounts_alone() || self.app.stop_first_count().is_some()
    }

    /// Returns whether the next task of a slot waits for the end of a stopping instance. After any
    /// stop, a singleton starts again only when the end of its task is confirmed.
    fn must_end_first(&self, instance: &Instance) -> bool {
        let waits_briefly = self.app.stop_first_count().is_some() && !instance.is_suspect();
        instance.phase() == Phase::Stopping && (self.app.is_singleton() || waits_briefly)
    }

    /// Returns whether a slot has a suspect task, and no task on another agent that may stay.
    fn needs_spare(&self, slot: &[Instance]) -> bool {
        let serving = || active(slot).filter(|instance| !self.is_canary(instance));
        let mut wanted = serving().filter(|instance| !self.is_unwanted(instance));
        serving().any(|instance| self.may_have_spare(instance))
            && wanted.all(|instance| self.may_have_spare(instance))
    }

    fn is_unwanted(&self, instance: &Instance) -> bool {
        match self.tier(instance) {
            Tier::Evacuating => true,
            Tier::Outdated => self.phase == RolloutPhase::Rolling,
            Tier::Current => false,
        }
    }

    /// Returns `Useless`, `Recovering`, `Superseded` or `Replaceable` if the instance's task must
    /// go.
    pub fn reason_to_stop(&self, instance: &Instance, slot: &[Instance]) -> Option<Mark> {
        if self.is_completed(slot) {
            return is_active(instance).then_some(Mark::Useless);
        }

        let tier = self.tier(instance);
        let rank = |instance: &Instance| {
            let age = Reverse(instance.task.staged_at);
            (self.has_stand_in_release(instance), instance.phase(), age, instance.id.uuid)
        };
        // A tier has two instances if, for example, an unreachable instance returns after it was
        // replaced. A spare is no duplicate of its original, and a suspect instance cannot be
        // compared.
        let is_duplicate = active(slot).any(|other| {
            self.tier(other) == tier
                && self.is_canary(other) == self.is_canary(instance)
                && other.is_spare == instance.is_spare
                && ![other.phase(), instance.phase()].contains(&Phase::Suspect)
                && rank(other) > rank(instance)
        });

        if !is_active(instance)
            || !(is_duplicate || self.is_unwanted(instance))
            || self.missing_room(instance).is_some()
        {
            return None;
        }

        let is_replaced = is_duplicate
            || self.successors(instance, slot).any(|other| other.phase() == Phase::Available);
        Some(match (instance.is_ready(), is_replaced) {
            _ if is_duplicate && instance.is_spare => Mark::Useless,
            (false, false) if instance.phase() == Phase::Suspect => return None,
            (true, true) => Mark::Superseded,
            (true, false) => Mark::Replaceable,
            (false, false) if instance.may_recover() || self.is_stand_in(instance) => {
                Mark::Recovering
            }
            (false, _) => Mark::Useless,
        })
    }

    fn tier(&self, instance: &Instance) -> Tier {
        match (instance.evacuating, self.is_current(instance)) {
            (true, _) => Tier::Evacuating,
            (false, false) => Tier::Outdated,
            (false, true) => Tier::Current,
        }
    }
}

/// Returns whether the instance is ready or may become ready.
pub(super) fn is_active(instance: &Instance) -> bool {
    instance.phase() > Phase::Stopping
}

pub(super) fn active(slot: &[Instance]) -> impl Iterator<Item = &Instance> {
    slot.iter().filter(|instance| is_active(instance))
}
