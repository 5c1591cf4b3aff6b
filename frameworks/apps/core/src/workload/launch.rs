//! Launches of a workload's missing instances on offers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;

use mezzo_apps_model::{App, AppNames, GangLaunch, Launch};
use mezzo_apps_volumes::{
    Grant, Launching, PROJECT_VOLUMES_MAX, VolumeCreation, VolumeRefusal, Volumes,
};
use mezzo_toolkit::{AgentProfile, Allocation, Demand, Mismatch, Placement};
use mezzo_types::{AgentId, NetworkMode};

use super::Workload;
use super::external_volumes::check_external_volumes;
use super::gang::attempt::GangAttempt;
use super::places::{check_relaunch, refusal};
use super::scale_order::prepare_new_volume;
use super::slots::SlotKey;
use super::target::{Mark, RolloutPhase, WorkloadKind};
use super::tasks::note_task;
use crate::agents::Agents;
use crate::built_images::ImageView;
use crate::cluster::Cluster;
use crate::last_restore::LastRestore;
use crate::offer::Offer;
use crate::queue::Need;
use crate::round::Round;
use crate::seeds::Seeds;
use crate::workload::gang::placement::{self, GangPlan, Rating};
use crate::{Config, Goal, Instance, InstanceId, OfferStatistics, Task, tenant};

/// Number of failures after which a task starts without the images of other apps, because these may
/// be the cause. Each app still brings its files when it starts.
const SEEDED_FAILURES_MAX: u32 = 2;

/// The values that all launches of one definition on one set of offers share.
pub(super) struct Template<'a> {
    pub app: &'a Arc<App>,
    pub demand: Demand,
    pub images: ImageView<'a>,
    network: NetworkMode,
    patterns: Placement,
    enforce_role: bool,
    /// For an app with one instance per agent, the instances that wait for their agents.
    idle_by_agent: BTreeMap<AgentId, InstanceId>,
    /// Set once all ranks of a gang have their places.
    gang: Option<GangLaunch>,
    seeds: Seeds,
}

impl<'a> Template<'a> {
    pub fn new(app: &'a Arc<App>, enforce_role: bool, images: ImageView<'a>) -> Template<'a> {
        let patterns = Placement::new(app.pattern_constraints());
        Template {
            app,
            demand: app.demand(),
            images,
            network: app.task_network(),
            patterns,
            enforce_role,
            idle_by_agent: BTreeMap::new(),
            gang: None,
            seeds: Seeds::default(),
        }
    }
}

/// A [`Need`] whose turn has come, with the facts about other apps that its launches use.
pub(crate) struct LaunchOrder<'a> {
    pub need: &'a Need,
    pub enforce_role: bool,
    pub seeds: Seeds,
    pub images: ImageView<'a>,
}

/// A task that has its slot, its resources and the right to its volumes.
struct Admission<'a> {
    id: InstanceId,
    key: SlotKey,
    allocation: Allocation,
    grant: &'a Grant<Launching>,
}

impl Workload {
    /// Launches each needed instance on the least crowded offer that fits, and avoids the agents
    /// where starts fail or memory is short. Among equally crowded agents, the agent with the
    /// fewest instances of all apps wins, and then the largest offer.
    pub fn launch(
        &mut self,
        order: LaunchOrder,
        offers: &mut [Offer],
        statistics: &mut OfferStatistics,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let LaunchOrder { need, enforce_role, seeds, images } = order;
        let app = &need.app;
        let is_per_agent = self.kind() == WorkloadKind::PerAgent;
        let mut template = Template::new(app, enforce_role, images);
        if self.record.failures.count() < SEEDED_FAILURES_MAX {
            template.seeds = seeds;
        }
        if self.seeks_move() {
            self.start_move(&mut template, offers, round, cluster, volumes);
            return;
        }
        if app.gang().is_some() {
            if need.count > 0 && round.has_room_for_launch(&app.role) {
                self.launch_gang(template, offers, statistics, round, cluster, volumes);
            }
            self.give_up_lost(round, cluster, volumes);
            return;
        }

        if is_per_agent {
            let idle = self.due_instances();
            template.idle_by_agent =
                idle.map(|idle| (idle.agent.id.clone(), idle.id.clone())).collect();
        }

        for offer in &mut *offers {
            offer.open_places(&app.id);
        }
        // A stand-in for a stuck release must not spread to agents that the release excludes.
        let takes_new_agents = self
            .instances
            .target()
            .replacement()
            .is_some_and(|wanted| wanted.version == app.version);

        let rank = |workload: &Workload, offer: &Offer, round: &Round, cluster: &Cluster| {
            let agent = offer.agent();
            let penalty = workload.failed_starts.penalty(&agent.id, round.now);
            let crowding = workload.instances.placement(app).crowding(agent);
            let is_unplanned = workload.slot_placed_on(&agent.id, &cluster.agents).is_none();
            let load = (offer.launches(), cluster.agents.count(&agent.id), Reverse(offer.room()));
            (penalty, is_unplanned, cluster.is_short_of_memory(&agent.id), crowding, load)
        };
        let ranks = offers.iter().map(|offer| rank(self, offer, round, cluster));
        let mut candidates = BinaryHeap::from_iter(ranks.zip(0_usize..).map(Reverse));

        let mut launched = 0;
        let mut is_constrained = false;
        while (is_per_agent || launched < need.count)
            && self.launch_limit(app) > 0
            && let Some(Reverse((queued, index))) = candidates.pop()
        {
            let offer = &mut offers[index];
            let agent = offer.agent().clone();
            let is_covered = is_per_agent
                && (self.instances.occupancy().instances_on(&agent.id) > 0 || !takes_new_agents)
                && !template.idle_by_agent.contains_key(&agent.id);
            let is_away =
                app.has_mounts() && self.slot_with_volumes_on(app, &agent.id, volumes).is_none();
            if is_covered
                || is_away
                || self.is_vacating(&agent.id)
                || offer.is_full()
                || !round.has_room_for_launch(&app.role)
            {
                continue;
            }

            // Ranks only grow, so it is enough to correct a rank when it reaches the front.
            if rank(self, offer, round, cluster) <= queued {
                if let Err(mismatches) =
                    self.launch_one(&mut template, offer, round, cluster, volumes)
                {
                    is_constrained |= matches!(mismatches[..], [Mismatch::Constraint { .. }, ..]);
                    statistics.record_unused(round.time(), offer.message(), &agent, mismatches);
                    continue;
                }
                statistics.record_used(round.time(), &agent.id);
                launched += 1;
            }
            candidates.push(Reverse((rank(self, offer, round, cluster), index)));
        }

        // With GROUP_BY, a launch in one group can make room in a group whose offer was declined.
        if (1..need.count).contains(&launched) && is_constrained {
            round.wakeups.add_role(&app.role);
        }
        if launched > 0 {
            self.quota.shortage = None;
        }
        if launched > 0 && self.kind() == WorkloadKind::Job {
            self.save(&mut round.store);
        }

        for offer in &mut *offers {
            for id in cluster.agents.places(&offer.agent().id) {
                self.keep_place(id, offer);
            }
        }
        self.find_places(offers, statistics, round, cluster, volumes, images);
        self.adjust_reservations(offers, statistics, round, cluster, volumes);
        if self.kind() == WorkloadKind::Job {
            self.give_up_lost(round, cluster, volumes);
        }
    }

    /// Gives up a job's unreachable tasks, because offers show that the masters have other agents.
    fn give_up_lost(&mut self, round: &mut Round, cluster: &mut Cluster, volumes: &mut Volumes) {
        for id in self.instances.lost() {
            self.give_up(&id, round, cluster, volumes);
        }
    }

    /// Launches all ranks of a gang's next attempt, or none.
    fn launch_gang(
        &mut self,
        mut template: Template,
        offers: &mut [Offer],
        statistics: &mut OfferStatistics,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let app = template.app;
        let (Some(gang), Some(number)) = (app.gang(), self.waiting_gang()) else { return };

        let mut known = offers.to_vec();
        let declined = self.gang_wait.declined.exchange(app, offers, round.now, &cluster.agents);
        // While the limit is too low for the gang, these offers would only lead to conflicts.
        if self.quota.shortage.is_none() {
            known.extend(declined);
        }

        let plan = GangPlan::new(app, gang.size, &known, |offer| {
            self.rate(&template, offer, round, cluster, volumes)
        });
        if plan.size() < gang.size {
            self.gang_wait.note_shortage(&app.id, gang.size, &plan, &known, round);
            for (position, mismatches) in plan.into_rejections() {
                let Some(offer) = offers.get(position) else { continue };
                statistics.record_unused(round.time(), offer.message(), offer.agent(), mismatches);
            }
            return;
        }

        // No definition gives a gang volumes.
        let Ok(grant) = cluster.grants(volumes).for_launch(app, 0, None) else { return };
        let Some(run) = self.record.runs.active_mut(number) else { return };
        let (attempt, shared) = GangAttempt::begin(run, app, gang, round);
        self.record.attempt = Some(attempt);
        self.releases.bind_run(number, app);
        template.gang = Some(shared);

        let mut used = BTreeSet::new();
        for (rank, (position, allocation)) in (0..).zip(plan.apply(&mut known)) {
            let offer = &mut known[position];
            let uuid = cluster.last_restore.mark(round.ids.next_uuid());
            let id = InstanceId::new(app.id.clone(), uuid, rank);
            let admission = Admission { id, key: (Some(number), rank), allocation, grant: &grant };
            self.start_task(&template, admission, offer, round, cluster, volumes);
            statistics.record_used(round.time(), &offer.agent().id);
            used.insert(position);
        }

        if let Some(first) = self.instances().next() {
            round.commits.push(placement::commit(first, &mut known, used));
        }
        known.truncate(offers.len());
        offers.swap_with_slice(&mut known);

        self.gang_wait.note_commit();
        self.quota.shortage = None;
        self.save(&mut round.store);
    }

    /// Rates the offer's agent as a place for ranks, given room.
    fn rate(
        &self,
        template: &Template,
        offer: &Offer,
        round: &Round,
        cluster: &Cluster,
        volumes: &Volumes,
    ) -> Result<Rating, Vec<Mismatch>> {
        self.check_rank(template, offer, round, cluster, volumes)?;

        let agent = &offer.agent().id;
        let penalty =
            (self.failed_starts.penalty(agent, round.now), cluster.is_short_of_memory(agent));
        Ok(Rating { penalty, load: cluster.agents.count(agent) })
    }

    /// Checks that the first rank of a gang may start on the offer's agent, given room.
    pub(super) fn check_rank(
        &self,
        template: &Template,
        offer: &Offer,
        round: &Round,
        cluster: &Cluster,
        volumes: &Volumes,
    ) -> Result<(), Vec<Mismatch>> {
        match check_external_volumes(template.app, offer, cluster) {
            Some(mismatch) => Err(vec![mismatch]),
            None => self.check_agent(template, offer, round, cluster, volumes),
        }
    }

    pub(super) fn launch_one(
        &mut self,
        template: &mut Template,
        offer: &mut Offer,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) -> Result<(), Vec<Mismatch>> {
        if let Some(mismatch) = check_external_volumes(template.app, offer, cluster) {
            return Err(vec![mismatch]);
        }
        if let Some(mismatch) = template.images.check_agent(template.app, offer.agent()) {
            return Err(vec![mismatch]);
        }

        if template.app.has_mounts() {
            self.launch_beside_volumes(template, offer, round, cluster, volumes)?;
        } else if let Some(outcome) = self.relaunch_any(template, offer, round, cluster, volumes) {
            outcome?;
        } else {
            self.check_agent(template, offer, round, cluster, volumes)?;
            let agent = offer.agent().id.clone();
            // Choosing the slot of a job uses the slot up, so that must wait until the offer fits.
            let index = if self.kind() == WorkloadKind::Job {
                0
            } else {
                self.next_slot(template.app, &agent, &cluster.agents).1
            };
            let grant = cluster
                .grants(volumes)
                .for_launch(template.app, index, None)
                .map_err(|wait| vec![wait.into()])?;
            let uuid = cluster.last_restore.mark(round.ids.next_uuid());
            let new_id = InstanceId::new(self.id().clone(), uuid, index);
            let allocation = offer.take(&template.demand, &new_id, cluster)?;

            let key = self.next_slot(template.app, &agent, &cluster.agents);
            let id = self.idle_instance(key).map_or(new_id, |idle| idle.id.clone());
            let admission = Admission { id, key, allocation, grant: &grant };
            self.start_task(template, admission, offer, round, cluster, volumes);
        }

        template.idle_by_agent.remove(&offer.agent().id);
        Ok(())
    }

    /// Launches an instance whose project's volumes are on the offer's agent. It has no other
    /// agent, so neither its constraints nor a broken network keep it away.
    fn launch_beside_volumes(
        &mut self,
        template: &Template,
        offer: &mut Offer,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) -> Result<(), Vec<Mismatch>> {
        let app = template.app;
        let Some(key @ (_, index)) = self.slot_with_volumes_on(app, &offer.agent().id, volumes)
        else {
            return Err(vec![Mismatch::Reservation]);
        };
        let mut mismatches = self.bans(round, &cluster.last_restore, volumes);
        mismatches.extend(refusal(app, &offer.agent().id, &cluster.engine));
        let grant = match cluster.grants(volumes).for_launch(app, index, None) {
            Ok(grant) if mismatches.is_empty() => grant,
            Ok(_) => return Err(mismatches),
            Err(wait) => {
                if matches!(wait, VolumeRefusal::Stray | VolumeRefusal::Inventory) {
                    cluster.engine.search.intensify(round.now);
                }
                mismatches.push(wait.into());
                return Err(mismatches);
            }
        };

        let allocation = offer.take_from_room(app, &template.demand, cluster)?;
        if let Some(job) = &self.instances.target().app.mezzo.job
            && self.record.runs.next_slot(job) == Some(key)
        {
            self.record.runs.take_slot(job);
        }

        let id = match self.idle_instance(key) {
            Some(idle) => idle.id.clone(),
            None => InstanceId::new(
                app.id.clone(),
                cluster.last_restore.mark(round.ids.next_uuid()),
                index,
            ),
        };
        let admission = Admission { id, key, allocation, grant: &grant };
        self.start_task(template, admission, offer, round, cluster, volumes);
        Ok(())
    }

    /// Returns the first slot that is due for `app`, and whose volumes are on `agent`.
    fn slot_with_volumes_on(
        &self,
        app: &App,
        agent: &AgentId,
        volumes: &Volumes,
    ) -> Option<SlotKey> {
        if !volumes.has_project_on(&app.volume_project(), agent) {
            return None;
        }
        self.due_slots(app).find(|(_, index)| volumes.are_on(app, *index, agent))
    }

    /// Returns all slots in which `app` may start with the volumes of its project, the most urgent
    /// slot first.
    pub fn due_slots(&self, app: &App) -> impl Iterator<Item = SlotKey> + use<'_> {
        let slots = &self.instances;
        let target = slots.target();
        let is_writer = |old: &Instance| old.has_task_in_room() && old.app.writes_mounts();

        let mut due = Vec::new();
        if let Some(job) = &target.app.mezzo.job {
            due.extend(slots.marked(Mark::Vacant).chain(self.record.runs.next_slot(job)));
            // The task of a stopped run has another slot, but may have the same volumes.
            for old in slots.iter().filter(|old| old.task.stopping && is_writer(old)) {
                due.retain(|(_, index)| *index != old.index);
            }
        } else if !matches!(target.phase, RolloutPhase::Canaries(_)) || !target.matches(app) {
            due.extend(Mark::EMPTY.into_iter().flat_map(|mark| slots.marked(mark)));
            let missing = self.capacity().missing_slots(slots) as usize;
            due.extend(slots.free_slots().take(missing.min(PROJECT_VOLUMES_MAX)));
        }
        if target.matches(app) {
            due.extend(slots.marked(Mark::Outdated));
        }

        // An index gets no second writer, even if its last task was scaled down or removed.
        let writes = app.writes_mounts_alone();
        due.into_iter().filter(move |key| {
            let has_writer = slots.slot(*key).iter().any(is_writer);
            !(slots.delays().contains(*key) || (writes && has_writer))
        })
    }

    /// Launches one of the waiting instances that are bound to the offer's agent, if there are any.
    fn relaunch_any(
        &mut self,
        template: &Template,
        offer: &mut Offer,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) -> Option<Result<(), Vec<Mismatch>>> {
        // A volume that has passed to the project keeps the label of its instance.
        let is_resident =
            |id: &&InstanceId| self.instances.get(id).is_some_and(Instance::is_resident);
        let bound = offer
            .owners()
            .iter()
            .filter(is_resident)
            .chain(template.idle_by_agent.get(&offer.agent().id));
        let waiting = bound.filter_map(|id| self.instances.get(id)).filter(|instance| {
            is_waiting(instance) && !self.instances.delays().contains(instance.slot())
        });

        // An instance whose volume is missing must not block its neighbours.
        let mut first_failure = None;
        for id in Vec::from_iter(waiting.map(|instance| instance.id.clone())) {
            let Some(instance) = self.instances.get(&id).cloned() else { continue };
            match self.relaunch(template, &instance, offer, round, cluster, volumes) {
                Ok(()) => return Some(Ok(())),
                failure => first_failure = first_failure.or(Some(failure)),
            }
        }
        first_failure
    }

    /// Launches an instance that is bound to the offer's agent.
    fn relaunch(
        &mut self,
        template: &Template,
        instance: &Instance,
        offer: &mut Offer,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) -> Result<(), Vec<Mismatch>> {
        let grant = check_relaunch(template.app, instance, cluster, volumes)
            .map_err(|problem| vec![problem])?;
        if let Some(later) = self.release_of_volumes(instance, template.app) {
            if self.has_given_up(later) {
                return Err(vec![Mismatch::Policy("the instance's release has failed too often")]);
            }
            return self.relaunch(
                &Template::new(later, template.enforce_role, template.images),
                instance,
                offer,
                round,
                cluster,
                volumes,
            );
        }

        let id = &instance.id;
        let demand = &template.demand;
        let taken = if instance.is_resident() {
            offer.take_grown(demand, id, cluster)
        } else {
            offer.take(demand, id, cluster).map(Some)
        };
        let allocation = match taken {
            Ok(allocation) => allocation,
            Err(mismatches)
                if mismatches != [Mismatch::Reservation]
                    || volumes.creation_of(id) == VolumeCreation::Used =>
            {
                return Err(mismatches);
            }
            Err(_) => Some(offer.take(demand, id, cluster)?),
        };

        if let Some(allocation) = allocation {
            let admission =
                Admission { id: id.clone(), key: instance.slot(), allocation, grant: &grant };
            self.start_task(template, admission, offer, round, cluster, volumes);
        }
        Ok(())
    }

    /// Returns the release with which an instance starts instead of `app`, because that later
    /// release has used the instance's volumes.
    pub(super) fn release_of_volumes<'a>(
        &self,
        instance: &'a Instance,
        app: &App,
    ) -> Option<&'a Arc<App>> {
        let is_later = instance.is_resident()
            && self.releases.release_on_data().is_some()
            && self.releases.has_proven(app)
            && self.releases.may_convert_data(&instance.app);
        is_later.then_some(&instance.app)
    }

    /// Checks that an instance that is not bound to the offer's agent may start there. `demands`
    /// states the same rules.
    fn check_agent(
        &self,
        template: &Template,
        offer: &Offer,
        round: &Round,
        cluster: &Cluster,
        volumes: &Volumes,
    ) -> Result<(), Vec<Mismatch>> {
        let app = template.app;
        let capacity = self.capacity();
        // A release from before the volumes passed to the project must not get empty volumes.
        if app.is_resident() && !(self.kind() == WorkloadKind::Resident && self.needs_new_volumes())
        {
            return Err(vec![Mismatch::Reservation]);
        }
        let mut mismatches = self.instances.placement(app).check(offer.agent(), capacity.desired);
        if mismatches.is_empty() && self.instances.target().matches(app) {
            mismatches = self.instances.occupancy().check(offer.agent(), capacity.desired);
        }
        mismatches.extend(self.check_agent_itself(
            template,
            offer.agent(),
            round,
            cluster,
            volumes,
        ));
        // A replacement adds no instance to an agent that awaits its maintenance.
        if self.slot_placed_on(&offer.agent().id, &cluster.agents).is_none() {
            mismatches.extend(offer.check_maintenance(round));
        }
        if mismatches.is_empty() { Ok(()) } else { Err(mismatches) }
    }

    /// Checks the rules that do not depend on the places of the other instances.
    pub(super) fn check_agent_itself(
        &self,
        template: &Template,
        agent: &AgentProfile,
        round: &Round,
        cluster: &Cluster,
        volumes: &Volumes,
    ) -> Vec<Mismatch> {
        let mut mismatches = template.patterns.check(agent, self.capacity().desired);
        mismatches.extend(check_machine(
            template.app,
            &template.network,
            agent,
            cluster,
            template.images,
        ));
        mismatches.extend(self.bans(round, &cluster.last_restore, volumes));
        mismatches
    }

    /// Returns whether a working instance may move to the offer's agent, given room and a place
    /// within its constraints.
    pub(super) fn accepts_move(
        &self,
        template: &Template,
        offer: &Offer,
        round: &Round,
        cluster: &Cluster,
        volumes: &Volumes,
    ) -> bool {
        let agent = &offer.agent().id;
        !offer.is_full()
            && round.has_room_for_launch(&template.app.role)
            && !cluster.is_evacuating(agent)
            && self.failed_starts.penalty(agent, round.now) == 0
            && check_external_volumes(template.app, offer, cluster).is_none()
            && offer.check_maintenance(round).is_none()
            && self.check_agent_itself(template, offer.agent(), round, cluster, volumes).is_empty()
    }

    /// The volumes of a removed app return when its tasks have ended, so they are worth the wait.
    /// A replaced instance must end before another instance starts under its index.
    pub(super) fn needs_new_volumes(&self) -> bool {
        self.capacity().missing_slots(&self.instances) > 0
            && self.instances.count(Mark::Keeping) == 0
    }

    /// Returns the rules that forbid a new instance on every agent.
    pub(super) fn bans(
        &self,
        round: &Round,
        last_restore: &LastRestore,
        volumes: &Volumes,
    ) -> Vec<Mismatch> {
        let mut mismatches = Vec::new();
        let reuses_record =
            self.kind() == WorkloadKind::Movable && self.instances.count(Mark::Vacant) > 0;
        if !reuses_record && round.check_ceilings(&tenant::of_app(self.id()), 0, 0).is_err() {
            mismatches.push(Mismatch::Policy("the scheduler's full storage prevents a start"));
        }
        if self.kind() == WorkloadKind::Resident && last_restore.lacks_agents() {
            mismatches.push(Mismatch::Policy(
                "new volumes wait for the agents to return after the restore, or for `mezzo \
                 mark-agent-gone`",
            ));
        }
        if self.kind() == WorkloadKind::Resident && !volumes.conflicts_of(self.app()).is_empty() {
            mismatches
                .push(Mismatch::Policy("new volumes wait for the choice of contested volumes"));
        }
        mismatches
    }

    /// Chooses the slot of a launch. Missing instances come before replacements.
    fn next_slot(&mut self, app: &App, agent: &AgentId, agents: &Agents) -> SlotKey {
        let first =
            |mark| self.instances.marked(mark).find(|key| !self.instances.delays().contains(*key));
        let target = self.instances.target();
        let placed = self.slot_placed_on(agent, agents);
        let key = match &target.app.mezzo.job {
            Some(job) => first(Mark::Vacant).or_else(|| self.record.runs.take_slot(job)),
            None if target.is_pinned() => self.record.replacements.waiting(&self.instances).next(),
            None if matches!(target.phase, RolloutPhase::Canaries(_)) && target.matches(app) => {
                first(Mark::Outdated)
            }
            None if placed.is_some() => placed,
            None if self.capacity().missing_slots(&self.instances) > 0 => first(Mark::Vacant),
            None => Mark::EMPTY.into_iter().chain([Mark::Outdated]).find_map(first),
        };
        key.unwrap_or_else(|| self.instances.free_slot())
    }

    /// Returns a slot that is due for a launch, and whose place is on `agent`.
    fn slot_placed_on(&self, agent: &AgentId, agents: &Agents) -> Option<SlotKey> {
        let keepers = agents.places(agent).filter_map(|id| self.instances.get(id));
        keepers.map(Instance::slot).find(|key| {
            self.instances.has(*key, Mark::Vacant) && !self.instances.delays().contains(*key)
        })
    }

    /// Returns the instances without a task that have no launch delay.
    pub(super) fn due_instances(&self) -> impl Iterator<Item = &Instance> {
        let vacant = self.instances.marked(Mark::Vacant);
        let due = vacant.filter(|key| !self.instances.delays().contains(*key));
        due.filter_map(|key| self.idle_instance(key))
    }

    fn idle_instance(&self, key: SlotKey) -> Option<&Instance> {
        self.instances.slot(key).iter().find(|instance| is_waiting(instance))
    }

    fn start_task(
        &mut self,
        template: &Template,
        admission: Admission,
        offer: &mut Offer,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let Admission { id, key: (run, index), allocation, grant } = admission;
        if template.app.is_resident() && self.instances.get(&id).is_none() {
            prepare_new_volume(&mut self.instances, (run, index), round, cluster, volumes);
        }

        if let Some(run) = run.and_then(|number| self.record.runs.active_mut(number)) {
            run.launched_at.get_or_insert(round.time());
        }
        if self.releases.note_launch(template.app) {
            self.review_stand_in(round, &mut cluster.peerings);
        }
        let watches_volumes = self.releases.needs_watch(template.app, round.time());
        if self.instances.target().matches(template.app) {
            self.restart_stand_in_delay(round);
        }

        // The new task takes over the place, so that a retry or a rollback finds the room too.
        let mut slot = self.instances.slot((run, index)).iter();
        let keeper = slot.find(|old| old.kept_place().is_some()).map(|old| old.id.clone());
        if let Some(keeper) = &keeper {
            self.instances.edit(keeper, round, cluster, volumes, |old| old.place = None);
        }

        let previous = self.instances.get(&id);
        let incarnation =
            previous.map_or(1, |previous| cluster.last_restore.next_incarnation(previous));
        let agent = offer.agent().clone();
        let task_id = |container: Option<&str>| id.task_id(container, incarnation).to_string();
        let launch = Launch {
            volumes: grant.mounts().clone(),
            seeds: template.seeds.of(template.app, index, volumes),
            watches_volumes,
            search_domain: search_domain(template.app, &round.config, cluster),
            peerings: cluster.peerings.of(template.app),
            task_id: task_id(template.app.is_pod().then_some("_pod")),
            agent_id: agent.id.to_string(),
            host: agent.hostname.clone(),
            resources: allocation.resources.to_proto(),
            host_ports: allocation.ports.clone(),
            index,
            run,
            gang: template.gang.clone(),
            variables: self.record.runs.variables(run),
            enforce_role: template.enforce_role,
        };

        let earlier_bytes = offer.launch_bytes();
        if template.app.is_pod() {
            let mut group = template.app.task_group(&launch, |name| task_id(Some(name)));
            for task in &mut group.task_group.tasks {
                template.images.add_holders_to_task(task);
            }
            offer.launch_group(group);
        } else {
            let mut task = template.app.task_info(&launch);
            template.images.add_holders_to_task(&mut task);
            offer.launch(task);
        }
        round.launch_bytes.take(&template.app.role, offer.launch_bytes() - earlier_bytes);

        let staged_at = self.instances.target().launch_time(template.app, round.time());
        let instance = Instance {
            has_surplus: template.app.is_resident() && offer.has_surplus(&id, cluster),
            has_room_for: None,
            place: keeper.map(|_| agent.clone()),
            is_foreign: false,
            found_size: None,
            disks: cluster.engine.volumes_in(&allocation.resources),
            precedence: previous.map_or(0, |previous| previous.precedence),
            follows_failure: previous
                .is_some_and(|previous| self.stop_order().has_crashed(previous)),
            id,
            index,
            run,
            app: template.app.clone(),
            agent,
            volumes: allocation.volumes,
            goal: Goal::Running,
            task: Task::staged(template.app, incarnation, allocation.ports, staged_at),
            confirmed: true,
            evacuating: false,
            out_of_touch_since: None,
            suspicion: None,
            is_past_spare_delay: false,
            is_spare: self.instances.has((run, index), Mark::NeedsSpare),
        };
        if watches_volumes {
            self.releases.watched.add(&instance);
        }
        if self.releases.watched.take_news() {
            self.save(&mut round.store);
        }
        volumes.note_launch(grant, instance.own_disks());
        note_task(&instance, &cluster.last_restore, volumes);
        self.instances.launch(instance, round, cluster, volumes);
    }
}

/// Checks the problems, the architecture and the region of an agent that is to get a new instance
/// of `app`.
pub(crate) fn check_machine(
    app: &App,
    network: &NetworkMode,
    agent: &AgentProfile,
    cluster: &Cluster,
    images: ImageView,
) -> Vec<Mismatch> {
    let mut mismatches = Vec::from_iter(cluster.engine.conditions().check(&agent.id, network));
    mismatches.extend(images.check_agent(app, agent));
    let is_remote = agent.region.is_some() && agent.region != cluster.region;
    if is_remote && !app.may_leave_region() {
        mismatches.push(Mismatch::Policy("a remote region needs a constraint for @region"));
    }
    mismatches
}

pub(super) fn is_waiting(instance: &Instance) -> bool {
    instance.is_idle() && instance.goal == Goal::Running && !instance.has_completed()
}

fn search_domain(app: &App, config: &Config, cluster: &Cluster) -> Option<String> {
    if !cluster.uses_network(app) {
        return None;
    }
    Some(AppNames::new(&app.id, &config.framework_name)?.search_domain)
}
