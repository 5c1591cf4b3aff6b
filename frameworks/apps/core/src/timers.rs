//! Deadlines of the scheduler.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::PathId;
use mezzo_types::{AgentId, Now};

use crate::{Claim, InstanceId, VolumeId};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The end of the instance's current phase.
    Instance(InstanceId),
    /// The end of the silence that an app's only instance waits for before it gets a spare.
    SpareDelay(InstanceId),
    /// The stop of a spare whose original has returned.
    Probation(InstanceId),
    App(PathId, AppTimer),
    /// The removal of the job of `mezzo app run`.
    OneOff(PathId),
    /// The time at which an outage may begin or end.
    Outage(PathId),
    /// The next step in the inspection of an app that has failed.
    Inspection(PathId),
    Shutdown(AgentId, ShutdownStep),
    /// The end of the time for which a role keeps a claim without a route.
    Claim(Claim, String),
    /// The end of the wait for an offer that shows a new volume.
    NewVolume(VolumeId),
    /// The next deadline among the operations of a project or app.
    Operations(PathId),
    /// The next comparison of the sets of a project or app with their schedules.
    Backups(PathId),
    /// The end of the time for which a gang may keep resources.
    GangReservation,
    /// The next comparison of the waiting gangs with the master's agents.
    GangSurvey,
    /// The next check of the quota limits.
    Quotas,
    /// The next measurement of autoscaled apps by the routers.
    Requests,
    /// The next measurement of autoscaled apps by the agents.
    Usage,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AppTimer {
    Backoff,
    /// The end of the wait for the old release's first response.
    Baseline,
    /// The end of a gang's pause.
    Gang,
    /// The next question to the agents that have refused a launch.
    LaunchCheck,
    ProgressDeadline,
    /// The next attempt of the downloads that have failed.
    Pull,
    Rebalance,
    Resize,
    Schedule,
    /// The end of the time for which a release may try to fill the empty slots.
    StandIn,
    /// The end of the wait for news of the new release's responses.
    Verdict,
}

/// A step in the shutdown of a machine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ShutdownStep {
    /// Instances begin to move. The instances that are bound to the agent stop.
    Start,
    /// The instances stop for whose replacements no agent has room.
    StopUnplaced,
    StopAll,
}

/// At most one deadline for each timer, in monotonic nanoseconds.
pub(crate) struct Timers<T> {
    deadlines: BTreeMap<T, u64>,
    queue: BTreeSet<(u64, T)>,
}

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Timers { deadlines: BTreeMap::new(), queue: BTreeSet::new() }
    }
}

impl<T: Clone + Ord> Timers<T> {
    /// Replaces the deadline of `timer`. `None` cancels the timer.
    pub fn set(&mut self, timer: T, deadline: Option<u64>) {
        if let Some((timer, old)) = self.deadlines.remove_entry(&timer) {
            self.queue.remove(&(old, timer));
        }
        if let Some(deadline) = deadline {
            self.deadlines.insert(timer.clone(), deadline);
            self.queue.insert((deadline, timer));
        }
    }

    /// Lets a timer fire at `deadline` at the latest, whether it is running or not.
    pub fn bring_forward(&mut self, timer: T, deadline: u64) {
        if self.deadlines.get(&timer).is_none_or(|known| *known > deadline) {
            self.set(timer, Some(deadline));
        }
    }

    pub fn next_deadline(&self) -> Option<u64> {
        self.queue.first().map(|(deadline, _)| *deadline)
    }

    pub fn pop_due(&mut self, now: Now) -> Option<T> {
        self.next_deadline().filter(|deadline| now.reached(*deadline))?;
        let (_, timer) = self.queue.pop_first()?;
        self.deadlines.remove(&timer);
        Some(timer)
    }
}
