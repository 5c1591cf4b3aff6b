//! A workload whose role is at its quota limit.
//!
//! An update keeps to its strategy and waits, because a rollback costs nothing. A drain ends with
//! the kill of all remaining instances, so the workload stops one instance at a time to make room
//! for that instance's replacement.

use mezzo_apps_volumes::Volumes;
use mezzo_instances::{Replacement, Stop};
use mezzo_toolkit::{AcceptedResources, Demand, Mismatch, Rejections};
use mezzo_types::Quantities;

use super::Workload;
use super::target::{Mark, is_active};
use crate::cluster::Cluster;
use crate::instance::Phase;
use crate::last_restore::LastRestore;
use crate::queue::Need;
use crate::quota::{Quotas, Shortage, quantities_of};
use crate::round::Round;
use crate::{Goal, Instance};

const RAISE_LIMIT: &str = "raise the limit with `mezzo quota set`";

/// The results of the checks of the quota.
#[derive(Default)]
pub(super) struct QuotaState {
    /// The limit that blocks the next launch or reservation.
    pub shortage: Option<Shortage>,
    /// Set until a drain that has met a limit is over.
    pub drain: Option<LimitedDrain>,
}

pub(super) struct LimitedDrain {
    shortage: Shortage,
    /// True if stopping an instance makes room for its replacement.
    can_move: bool,
}

impl Workload {
    /// Compares the next launch with the limits, and stops an instance if a drain needs the room.
    /// Returns true if the workload must be examined again.
    pub fn check_quotas(
        &mut self,
        need: &Need,
        rejections: &Rejections,
        quotas: &Quotas,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) -> bool {
        self.quota.shortage = None;
        // A stopping task is about to return its share, and its end causes the next check.
        if self
            .instances()
            .any(|instance| instance.phase() == Phase::Stopping && !instance.awaits_kill())
        {
            return false;
        }

        let Some(demand) =
            self.additional_demand(need, rejections, round, &cluster.last_restore, volumes)
        else {
            return false;
        };
        let needed = quantities_of(&demand, need.app.gang().map_or(1, |gang| gang.size));
        self.quota.shortage = Shortage::find(quotas, &demand.role, &needed, &Quantities::new());

        let Some(leaving) = self.next_to_leave() else { return false };
        let Some(shortage) = self.quota.shortage.clone() else {
            return self.is_between_moves() && self.quota.drain.take().is_some();
        };

        let id = leaving.id.clone();
        let held = leaving.app.demand();
        let can_move = held.role == demand.role
            && may_have_agent(rejections)
            && Shortage::find(quotas, &demand.role, &needed, &held.quantities()).is_none();
        self.quota.drain = Some(LimitedDrain { shortage, can_move });
        if self.is_between_moves() {
            let replacement = Replacement {
                healthy: self.instances.counts().healthy.saturating_sub(1),
                min_healthy: self.desired().saturating_sub(1),
                has_place: can_move,
            };
            self.instances.stop(
                &id,
                Goal::Running,
                Stop::Replace(replacement),
                round,
                cluster,
                volumes,
            );
        }
        true
    }

    /// Returns the next resources that the workload adds to its role's consumption.
    pub fn additional_demand(
        &self,
        need: &Need,
        rejections: &Rejections,
        round: &Round,
        last_restore: &LastRestore,
        volumes: &Volumes,
    ) -> Option<Demand> {
        // The project reserves the resources, and reports its own limits.
        if need.app.has_mounts() {
            return None;
        }

        let has_reservations = need.app.is_resident();
        let demand = if self.wants_any_agent(need, rejections, round, last_restore, volumes)
            || (need.count > 0 && !has_reservations)
        {
            need.app.demand()
        } else {
            self.misfits().find_map(|instance| self.instances.target().missing_room(instance))?
        };
        // A reservation counts against the quota whether it is used or not.
        (demand.accepted != AcceptedResources::Reserved).then_some(demand)
    }

    fn next_to_leave(&self) -> Option<&Instance> {
        let key = self.instances.marked(Mark::Leaving).next()?;
        self.instances.slot(key).iter().find(|instance| is_active(instance))
    }

    /// Returns whether each slot has exactly one task, and all tasks are healthy.
    pub(super) fn is_between_moves(&self) -> bool {
        let counts = self.instances.counts();
        let unfinished = self.instances.count(Mark::Member) - self.completed();
        counts.unconfirmed == 0
            && self.instances.count(Mark::Vacant) == 0
            && [counts.healthy, counts.tasks] == [unfinished; 2]
    }

    /// Forgets the limits that no longer block a launch or a drain.
    pub(super) fn forget_past_limits(&mut self) {
        if self.quota.shortage.is_some() && self.need().is_none() {
            self.quota.shortage = None;
        }
        let counts = self.instances.counts();
        let has_missing = self.instances.count(Mark::Vacant) > 0 || counts.healthy < counts.tasks;
        if self.instances.count(Mark::Leaving) == 0 && !has_missing {
            self.quota.drain = None;
        }
    }

    /// Describes the limit that a drain has met.
    pub fn drain_warning(&self) -> Option<String> {
        let LimitedDrain { shortage, can_move } = self.quota.drain.as_ref()?;
        Some(if *can_move {
            format!(
                "the drain stops one instance at a time before its replacement starts, because \
                 {shortage}; to start the replacements first, {RAISE_LIMIT}"
            )
        } else {
            format!(
                "the drain cannot move the instances, and kills them at its deadline, because \
                 {shortage}; {RAISE_LIMIT}"
            )
        })
    }

    /// Describes the limit that blocks the next launch or reservation, and the remedies.
    pub fn quota_phrase(&self) -> Option<String> {
        let shortage = self.quota.shortage.as_ref()?;
        if self.instances.count(Mark::NeedsSpare) > 0 {
            return Some(format!(
                "{shortage}; tasks on a silent agent count until the agent is unreachable; to make \
                 room for spares, {RAISE_LIMIT}"
            ));
        }
        if self.instances.count(Mark::Outdated) == 0 {
            return Some(format!("{shortage}; {RAISE_LIMIT}"));
        }
        Some(format!(
            "{shortage}; {RAISE_LIMIT}, or lower the app's --min-capacity so that old instances \
             stop first"
        ))
    }
}

/// Returns false if the offers show that no agent suits the app. The limit cuts each offer, so no
/// offer can show an agent's room.
fn may_have_agent(rejections: &Rejections) -> bool {
    let is_amount = |mismatch: &Mismatch| matches!(mismatch, Mismatch::Scalar { .. });
    let mut agents = rejections.iter().peekable();
    agents.peek().is_none() || agents.any(|(_, agent)| agent.mismatches.iter().all(is_amount))
}
