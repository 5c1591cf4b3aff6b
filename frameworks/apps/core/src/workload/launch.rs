//! Launches of a workload's missing instances on offers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use mezzo_apps_model::{App, AppNames, Launch};
use mezzo_toolkit::{Allocation, Demand, Mismatch, Placement};
use mezzo_types::{AgentId, NetworkMode, Now};

use super::Workload;
use super::external_volumes::check_external_volumes;
use super::problems::restart_obstacle;
use super::scale_order::prepare_new_volume;
use super::slots::SlotKey;
use super::target::{Kind, Mark};
use crate::context::Context;
use crate::instance::VolumeState;
use crate::offer::Offer;
use crate::queue::Need;
use crate::{Goal, Instance, InstanceId, OfferStatistics, Task, tenant};

/// The launches of one definition on one set of offers.
pub(super) struct Attempt<'a> {
    app: &'a Arc<App>,
    pub demand: Demand,
    network: NetworkMode,
    patterns: Placement,
    enforce_role: bool,
    /// For an app with one instance per agent, the instances that wait for their agents.
    idle_by_agent: BTreeMap<AgentId, InstanceId>,
}

impl Attempt<'_> {
    fn new(app: &Arc<App>, enforce_role: bool) -> Attempt<'_> {
        let patterns = Placement::new(app.pattern_constraints());
        Attempt {
            app,
            demand: app.demand(),
            network: app.task_network(),
            patterns,
            enforce_role,
            idle_by_agent: BTreeMap::new(),
        }
    }
}

impl Workload {
    /// Returns the next launches, or `None` if the workload has no use for offers.
    pub fn need(&self, now: Now) -> Option<Need> {
        if self.record.removed || self.record.failures.gave_up() || self.awaited_writer.is_some() {
            return None;
        }

        let (app, count) = self.next_launches();
        let watches_agents = self.kind() == Kind::PerAgent && self.app().instances > 0;
        let has_lost_tasks = self.kind() == Kind::Job && self.instances.count(Mark::Lost) > 0;
        let wants_offers = count > 0
            || watches_agents
            || has_lost_tasks
            || self.seeks_move()
            || self.misfits().next().is_some();
        if !wants_offers || app.check_expansion().is_err() {
            return None;
        }

        Some(Need {
            app: app.clone(),
            count,
            tasks: self.instances.counts().tasks,
            is_delayed: !self.delay(now).is_zero(),
            is_ready_to_move: self.instances.count(Mark::Leaving) > 0 && self.is_between_moves(),
            has_priority: self.quota.drain.is_some(),
        })
    }

    /// Returns the definition and the number of the instances that are due.
    pub(super) fn next_launches(&self) -> (&Arc<App>, u32) {
        match &self.app().mezzo.job {
            Some(_) if self.record.pause.is_some() => (self.app(), 0),
            Some(job) => {
                let retries = self.instances.count(Mark::Vacant);
                (self.app(), self.record.runs.missing_slots(job).saturating_add(retries))
            }
            None => self.capacity().launches(&self.instances),
        }
    }

    /// Launches each needed instance on the least crowded offer that fits, and avoids the agents
    /// where starts fail. Among equally crowded agents, the agent with the fewest instances of all
    /// apps wins, and then the largest offer.
    pub fn launch(
        &mut self,
        need: &Need,
        enforce_role: bool,
        offers: &mut [Offer],
        statistics: &mut OfferStatistics,
        cx: &mut Context,
    ) {
        let app = &need.app;
        let is_per_agent = self.kind() == Kind::PerAgent;
        let mut attempt = Attempt::new(app, enforce_role);
        if self.seeks_move() {
            self.start_move(&mut attempt, offers, cx);
            return;
        }

        if is_per_agent {
            let idle =
                self.instances.marked(Mark::Vacant).filter_map(|key| self.idle_instance(key));
            attempt.idle_by_agent =
                idle.map(|idle| (idle.agent.id.clone(), idle.id.clone())).collect();
        }

        let rank = |workload: &Workload, offer: &Offer, cx: &Context| {
            let agent = offer.agent();
            let penalty = workload.failed_starts.penalty(&agent.id, cx.now);
            let crowding = workload.instances.placement(app).crowding(agent);
            (penalty, crowding, offer.launches(), cx.agents.count(&agent.id), Reverse(offer.room()))
        };
        let ranks = offers.iter().map(|offer| rank(self, offer, cx));
        let mut candidates = BinaryHeap::from_iter(ranks.zip(0_usize..).map(Reverse));

        let mut launched = 0;
        let mut is_constrained = false;
        while (is_per_agent || launched < need.count)
            && let Some(Reverse((queued, index))) = candidates.pop()
        {
            let offer = &mut offers[index];
            let agent = offer.agent().clone();
            let is_covered = is_per_agent
                && self.instances.occupancy().instances_on(&agent.id) > 0
                && !attempt.idle_by_agent.contains_key(&agent.id);
            if is_covered
                || self.is_vacating(&agent.id)
                || offer.is_full()
                || !cx.has_room_for_launch(&app.role)
            {
                continue;
            }

            // Ranks only grow, so it is enough to correct a rank when it reaches the front.
            if rank(self, offer, cx) <= queued {
                if let Err(mismatches) = self.launch_one(&mut attempt, offer, cx) {
                    is_constrained |= matches!(mismatches[..], [Mismatch::Constraint { .. }, ..]);
                    statistics.record_unused(cx.time(), offer.message(), &agent, mismatches);
                    continue;
                }
                statistics.record_used(cx.time(), &agent.id);
                launched += 1;
            }
            candidates.push(Reverse((rank(self, offer, cx), index)));
        }

        // With GROUP_BY, a launch in one group can make room in a group whose offer was declined.
        if (1..need.count).contains(&launched) && is_constrained {
            cx.engine.demands.revive(&app.role);
        }
        if launched > 0 {
            self.quota.shortage = None;
        }
        if launched > 0 && self.kind() == Kind::Job {
            self.save(cx);
        }

        self.adjust_reservations(offers, statistics, cx);
        if self.kind() == Kind::Job {
            for id in self.instances.lost() {
                self.give_up(&id, cx);
            }
        }
    }

    pub(super) fn launch_one(
        &mut self,
        attempt: &mut Attempt,
        offer: &mut Offer,
        cx: &mut Context,
    ) -> Result<(), Vec<Mismatch>> {
        if let Some(mismatch) = check_external_volumes(attempt.app, offer, cx) {
            return Err(vec![mismatch]);
        }

        if let Some(outcome) = self.relaunch_any(attempt, offer, cx) {
            outcome?;
        } else {
            self.check_agent(attempt, offer, cx)?;
            // Choosing the slot of a job uses the slot up, so that must wait until the offer fits.
            let index = if self.kind() == Kind::Job { 0 } else { self.next_slot().1 };
            let uuid = cx.last_restore.mark(cx.ids.next_uuid());
            let new_id = InstanceId::new(self.id().clone(), uuid, index);
            let allocation = offer.take(&attempt.demand, &new_id, cx)?;

            let key = self.next_slot();
            let id = self.idle_instance(key).map_or(new_id, |idle| idle.id.clone());
            self.start_task(attempt, (id, key), allocation, offer, cx);
        }

        attempt.idle_by_agent.remove(&offer.agent().id);
        Ok(())
    }

    /// Launches one of the waiting instances that are bound to the offer's agent, if there are any.
    fn relaunch_any(
        &mut self,
        attempt: &Attempt,
        offer: &mut Offer,
        cx: &mut Context,
    ) -> Option<Result<(), Vec<Mismatch>>> {
        let bound = offer.owners().iter().chain(attempt.idle_by_agent.get(&offer.agent().id));
        let waiting =
            bound.filter_map(|id| self.instances.get(id).filter(|instance| is_waiting(instance)));

        // An instance whose volume is missing must not block its neighbours.
        let mut first_failure = None;
        for id in Vec::from_iter(waiting.map(|instance| instance.id.clone())) {
            let Some(instance) = self.instances.get(&id).cloned() else { continue };
            match self.relaunch(attempt, &instance, offer, cx) {
                Ok(()) => return Some(Ok(())),
                failure => first_failure = first_failure.or(Some(failure)),
            }
        }
        first_failure
    }

    /// Launches an instance that is bound to the offer's agent.
    fn relaunch(
        &mut self,
        attempt: &Attempt,
        instance: &Instance,
        offer: &mut Offer,
        cx: &mut Context,
    ) -> Result<(), Vec<Mismatch>> {
        if let Some(problem) = restart_obstacle(&self.instances, instance, cx) {
            return Err(vec![problem]);
        }

        let id = &instance.id;
        let demand = &attempt.demand;
        let taken = if instance.is_resident() {
            offer.take_grown(demand, id, cx)
        } else {
            offer.take(demand, id, cx).map(Some)
        };
        let allocation = match taken {
            Ok(allocation) => allocation,
            Err(mismatches) if mismatches != [Mismatch::Reservation] => {
                let stable = self.smaller_version(instance, attempt.app).ok_or(mismatches)?;
                if let Some(mismatch) = check_external_volumes(&stable, offer, cx) {
                    return Err(vec![mismatch]);
                }
                let enforce_role = attempt.enforce_role;
                return self.relaunch(&Attempt::new(&stable, enforce_role), instance, offer, cx);
            }
            Err(mismatches) if instance.volume_state == VolumeState::Used => {
                return Err(mismatches);
            }
            Err(_) => Some(offer.take(demand, id, cx)?),
        };

        if let Some(allocation) = allocation {
            let place = (id.clone(), instance.slot());
            self.start_task(attempt, place, allocation, offer, cx);
        }
        Ok(())
    }

    /// Returns the definition for an instance with volumes whose task has ended before its agent
    /// had room for `app`.
    pub(super) fn smaller_version(&self, instance: &Instance, app: &App) -> Option<Arc<App>> {
        let stable = self.stable().filter(|stable| stable.config_version() != app.config_version());
        // An instance that was stopped for `app` would be stopped again at once.
        let is_waiting =
            instance.is_resident() && instance.has_room_for != Some(app.config_version());
        stable.filter(|stable| is_waiting && stable.check_expansion().is_ok()).cloned()
    }

    /// Checks that an instance that is not bound to the offer's agent may start there. `demands`
    /// states the same rules.
    fn check_agent(
        &self,
        attempt: &Attempt,
        offer: &Offer,
        cx: &Context,
    ) -> Result<(), Vec<Mismatch>> {
        let app = attempt.app;
        let capacity = self.capacity();
        if self.kind() == Kind::Resident && !self.needs_new_volumes() {
            return Err(vec![Mismatch::Reservation]);
        }
        let mut mismatches = self.instances.placement(app).check(offer.agent(), capacity.desired);
        if mismatches.is_empty() && self.instances.target().matches(app) {
            mismatches = self.instances.occupancy().check(offer.agent(), capacity.desired);
        }
        mismatches.extend(self.check_agent_itself(attempt, offer, cx));
        if mismatches.is_empty() { Ok(()) } else { Err(mismatches) }
    }

    /// Checks the rules that do not depend on the places of the other instances.
    fn check_agent_itself(&self, attempt: &Attempt, offer: &Offer, cx: &Context) -> Vec<Mismatch> {
        let mut mismatches = attempt.patterns.check(offer.agent(), self.capacity().desired);
        mismatches.extend(offer.check_maintenance(cx));
        mismatches.extend(cx.engine.conditions().check(&offer.agent().id, &attempt.network));
        mismatches.extend(self.bans(cx));
        let is_remote = offer.agent().region.is_some() && offer.agent().region != cx.region;
        if is_remote && !attempt.app.may_leave_region() {
            mismatches.push(Mismatch::Policy("a remote region needs a constraint for @region"));
        }
        mismatches
    }

    /// Returns whether a working instance may move to the offer's agent, given room and a place
    /// within its constraints.
    pub(super) fn accepts_move(&self, attempt: &Attempt, offer: &Offer, cx: &Context) -> bool {
        let agent = &offer.agent().id;
        !offer.is_full()
            && cx.has_room_for_launch(&attempt.app.role)
            && !cx.is_evacuating(agent)
            && self.failed_starts.penalty(agent, cx.now) == 0
            && check_external_volumes(attempt.app, offer, cx).is_none()
            && self.check_agent_itself(attempt, offer, cx).is_empty()
    }

    /// The volumes of a removed app return when its tasks have ended, so they are worth the wait.
    /// A replaced instance must end before another instance starts under its index.
    pub(super) fn needs_new_volumes(&self) -> bool {
        self.capacity().missing_slots(&self.instances) > 0
            && self.instances.count(Mark::Keeping) == 0
    }

    /// Returns the rules that forbid a new instance on every agent.
    pub(super) fn bans(&self, cx: &Context) -> Vec<Mismatch> {
        let mut mismatches = Vec::new();
        let reuses_record = self.kind() == Kind::Movable && self.instances.count(Mark::Vacant) > 0;
        if !reuses_record && cx.check_ceilings(&tenant::of_app(self.id()), 0, 0).is_err() {
            mismatches.push(Mismatch::Policy("the scheduler's full storage prevents a start"));
        }
        if self.kind() == Kind::Resident && cx.awaits_agents() {
            mismatches.push(Mismatch::Policy(
                "new volumes wait for the agents to return after the restore",
            ));
        }
        mismatches
    }

    /// Chooses the slot of a launch. Missing instances come before replacements.
    fn next_slot(&mut self) -> SlotKey {
        let first = |mark| self.instances.marked(mark).next();
        let target = self.instances.target();
        let key = match &target.app.mezzo.job {
            Some(job) => first(Mark::Vacant).or_else(|| self.record.runs.take_slot(job)),
            None if target.is_pinned() => self.record.replacements.waiting(&self.instances).next(),
            None if self.capacity().missing_slots(&self.instances) > 0 => first(Mark::Vacant),
            None => [Mark::Vacant, Mark::NeedsSpare, Mark::Leaving, Mark::Outdated]
                .into_iter()
                .find_map(first),
        };
        key.unwrap_or_else(|| self.instances.free_slot())
    }

    pub(super) fn idle_instance(&self, key: SlotKey) -> Option<&Instance> {
        self.instances.slot(key).iter().find(|instance| is_waiting(instance))
    }

    fn start_task(
        &mut self,
        attempt: &Attempt,
        (id, (run, index)): (InstanceId, SlotKey),
        allocation: Allocation,
        offer: &mut Offer,
        cx: &mut Context,
    ) {
        if attempt.app.is_resident() && self.instances.get(&id).is_none() {
            prepare_new_volume(&mut self.instances, (run, index), cx);
        }

        let previous = self.instances.get(&id);
        let incarnation = previous.map_or(1, |previous| cx.last_restore.next_incarnation(previous));
        let agent = offer.agent().clone();
        let task_id = |container: Option<&str>| id.task_id(container, incarnation).to_string();
        let launch = Launch {
            search_domain: search_domain(attempt.app, cx),
            task_id: task_id(attempt.app.is_pod().then_some("_pod")),
            agent_id: agent.id.to_string(),
            host: agent.hostname.clone(),
            resources: allocation.resources.to_proto(),
            host_ports: allocation.ports.clone(),
            index,
            run,
            enforce_role: attempt.enforce_role,
        };

        let earlier_bytes = offer.launch_bytes();
        if attempt.app.is_pod() {
            offer.launch_group(attempt.app.task_group(&launch, |name| task_id(Some(name))));
        } else {
            offer.launch(attempt.app.task_info(&launch));
        }
        cx.launch_bytes.take(&attempt.app.role, offer.launch_bytes() - earlier_bytes);

        let instance = Instance {
            has_surplus: attempt.app.is_resident() && offer.has_surplus(&id, cx),
            has_room_for: None,
            is_foreign: false,
            found_size: None,
            disks: cx.engine.volumes_in(&allocation.resources),
            precedence: previous.map_or(0, |previous| previous.precedence),
            follows_failure: previous
                .is_some_and(|previous| self.stop_order().has_crashed(previous)),
            id,
            index,
            run,
            app: attempt.app.clone(),
            agent,
            volumes: allocation.volumes,
            goal: Goal::Running,
            task: Task::staged(attempt.app, incarnation, allocation.ports, cx.time()),
            volume_state: previous.map_or(VolumeState::Requested, |previous| {
                previous.volume_state.max(VolumeState::Reserved)
            }),
            confirmed: true,
            evacuating: false,
            out_of_touch_since: None,
            suspicion: None,
            is_past_spare_delay: false,
            is_spare: self.instances.has((run, index), Mark::NeedsSpare),
        };
        self.instances.launch(instance, cx);
    }
}

pub(super) fn is_waiting(instance: &Instance) -> bool {
    instance.is_idle() && instance.goal == Goal::Running
}

fn search_domain(app: &App, cx: &Context) -> Option<String> {
    if !cx.uses_network(app) {
        return None;
    }
    Some(AppNames::new(&app.id, &cx.config.framework_name)?.search_domain)
}
