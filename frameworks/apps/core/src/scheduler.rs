//! The scheduler, which passes inputs to its parts.
//!
//! A definition takes effect at once, through `Workloads::define`. An event examines one slot, a
//! new definition visits the instances of its app, and an offer visits the apps that wait.
//!
//! A new leader routes to the stored instances at once. It stops no instance for an update until
//! the master has reported all tasks of that app. Launch delays and progress deadlines start over,
//! and tasks that belong to no instance are killed.

mod admission;
mod agents;
mod autoscaling;
mod demands;
mod domains;
mod effects;
mod holds;
mod invariants;
mod inventory;
mod members;
mod migration;
mod names;
mod network;
mod progress;
mod requests;
mod rollback;
mod routes;
mod secrets;
mod views;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::{App, PathId};
use mezzo_apps_volumes::VolumeWakeups;
use mezzo_instances::{Doubt, Standing};
use mezzo_journal::Journal;
use mezzo_proto::v1::{self, TaskState};
use mezzo_types::{Now, TaskId, is_terminal};

use self::autoscaling::Measured;
use crate::built_images::{PROTECTED_RELEASES, Use};
use crate::catalog::VersionCache;
use crate::chronicle::{changes, failures};
use crate::context::{Context, InstanceEngine};
use crate::deployments::Deployments;
use crate::gangs::reservation::GangReservation;
use crate::gangs::run_queue::{RunQueue, WaitingRuns};
use crate::inspection::Inspection;
use crate::instance::condition_of;
use crate::last_restore::LastRestore;
use crate::offer::{self, Offer};
use crate::operations::{Operations, Parts, View};
use crate::plan::{Basis, Draft};
use crate::projects::Projects;
use crate::queue::Queue;
use crate::seeds::Seeds;
use crate::sets::{self, Sets};
use crate::store::{Store, Table};
use crate::timers::Timer;
use crate::wakeups::Wakeups;
use crate::workload::{CommitAnswer, DeploymentProgress, Workload};
use crate::workloads::Workloads;
use crate::{
    Catalog, Config, Effect, Event, ImageAgents, Input, InstanceId, Listing, RestoreError, calls,
    retired_reservations, volume_deletions,
};

/// The state of the leading scheduler.
pub struct Scheduler {
    catalog: Catalog,
    deployments: Deployments,
    projects: Projects,
    workloads: Workloads,
    inspections: Vec<Inspection>,
    queue: Queue,
    run_queue: RunQueue,
    gang_reservation: GangReservation,
    sets: Sets,
    operations: Operations,
    measured: Measured,
    /// Apps whose demands are computed at the end of the round, so that several changes cost one
    /// computation.
    stale_demands: BTreeSet<PathId>,
    unreadable: Vec<RestoreError>,
    cx: Context,
}

impl Scheduler {
    /// Continues from the stored records, which are empty at the first start. `seed` must be
    /// random.
    ///
    /// Holds all apps if the records are `from_backup`, and otherwise the apps that have unreadable
    /// records.
    pub fn restore(
        config: Config,
        now: Now,
        seed: [u64; 2],
        records: impl IntoIterator<Item = (String, Vec<u8>)>,
        from_backup: bool,
    ) -> Result<Scheduler, RestoreError> {
        let (store, mut snapshot) = Store::open(&config, records)?;
        let mut engine =
            InstanceEngine::new(snapshot.read(Table::Framework).pop(), config.principal.clone());
        engine.demands.set_permanent_roles([config.default_role.clone()].into());

        let mut cx = Context::new(config, now, seed, store, snapshot.journal(), engine);
        volume_deletions::restore(&mut snapshot, &mut cx);
        retired_reservations::restore(&mut snapshot, &mut cx);
        cx.volumes = snapshot.volumes(&mut cx.store);
        cx.last_restore = LastRestore::read(&mut snapshot);
        let was_restored = from_backup || cx.last_restore.time().is_some();
        cx.images.restore(now, &mut snapshot, was_restored, &mut cx.store);
        for app in snapshot.read::<PathId>(Table::Holds) {
            cx.engine.hold(now, &app, Doubt::Backup);
        }

        let mut catalog = Catalog::restore(&mut snapshot, &cx.config, now.into());
        catalog.restore_routes(&mut snapshot, &mut cx);
        cx.changed_endpoints.extend(catalog.apps(&PathId::root()).map(|app| app.id.clone()));

        let mut versions = VersionCache::new(&catalog);
        let mut scheduler = Scheduler {
            deployments: Deployments::restore(&mut snapshot, &mut versions, &mut cx),
            workloads: Workloads::restore(&mut snapshot, &mut versions, &mut cx),
            projects: Projects::restore(&mut snapshot, &catalog, &mut cx.store),
            catalog,
            inspections: Vec::new(),
            queue: Queue::default(),
            run_queue: RunQueue::default(),
            gang_reservation: GangReservation::restore(&mut snapshot, from_backup, &mut cx),
            sets: Sets::restore(&mut cx),
            operations: Operations::restore(&mut snapshot, &mut cx),
            measured: Measured::default(),
            stale_demands: BTreeSet::new(),
            unreadable: Vec::new(),
            cx,
        };

        scheduler.hold_unreadable(snapshot.unreadable)?;
        if from_backup {
            scheduler.hold_all();
        }
        if let Some(time) = scheduler.cx.last_restore.time() {
            scheduler.cx.engine.search.set_restored_at(time.unix_ms().saturating_mul(1_000_000));
        }

        for id in Vec::from_iter(scheduler.catalog.apps_with_built_images().cloned()) {
            scheduler.review_images(&id);
        }

        if snapshot.is_migrated {
            scheduler.complete_migration();
        }
        scheduler.resume_deployments();
        scheduler.settle();
        Ok(scheduler)
    }

    /// Handles an event of the subscription.
    pub fn handle(&mut self, now: Now, input: Input) {
        self.cx.now = now;
        match input {
            Input::Subscribed { id, region } => {
                self.cx.region = region;
                if let Some(ids) = self.cx.engine.subscribe(now, id) {
                    self.cx.store.put(Table::Framework, "ids", &ids);
                }
                self.subscription_changed();
            }
            Input::Disconnected if self.cx.is_subscribed() => {
                self.cx.engine.disconnect();
                self.subscription_changed();
            }
            Input::Disconnected => {}
            Input::Offers(offers) => self.use_offers(offers),
            Input::InverseOffers(offers) => {
                for offer in &offers {
                    self.start_drain(offer);
                }
            }
            Input::InverseRescinded(id) => self.cancel_drains(|inverse_offer| *inverse_offer == id),
            Input::Update(status) => self.update(status),
            Input::CommitResult(result) => {
                let conflict = result.conflicts.first().map(|first| first.message().to_owned());
                let answer = conflict.map_or(CommitAnswer::Placed, CommitAnswer::Conflict);
                self.commit_answered(&result.id, answer);
            }
            Input::CommitRefused { id, message } => {
                self.commit_answered(&id, CommitAnswer::Refused(message));
            }
            Input::Inventory(state) => self.take_inventory(*state),
            Input::Quotas(quotas) => self.check_quotas(quotas),
            Input::Listing(listing) => self.survey_gangs(&listing),
            Input::ServiceTasks(tasks) => {
                self.gang_reservation.set_service_tasks(tasks);
                self.review_precedence();
            }
            Input::Requests(id, load) => self.apply_requests(&id, load),
            Input::Traffic(id, traffic) => {
                self.workloads.change(&id, |workload| workload.set_traffic(traffic));
            }
            Input::Responses(id, sample) => {
                let has_starting_peer = self.has_starting_peer(&id);
                self.workloads.change(&id, |workload| {
                    workload.record_responses(sample, has_starting_peer, &mut self.cx);
                });
            }
            Input::Usage(usage) => self.apply_usage(&usage),
            Input::Disks(reading) => {
                if self.cx.growth.has_freed_space(&reading) {
                    self.cx.engine.demands.revive_all();
                }
                self.cx.growth.observe(now, reading, &mut self.cx.volumes);
            }
            Input::ImageAgents(agents) => self.set_image_agents(agents),
            Input::AgentAnswered(call, result) => {
                self.cx.images.answer(now, call, result, &mut self.cx.store);
            }
            Input::Pulled(pull, result) => {
                if result.is_err() {
                    self.cx.images.note_failed_pull(now, &pull.app);
                }
                for inspection in &mut self.inspections {
                    inspection.pulled(&pull, result.is_ok(), &mut self.cx);
                }
                self.workloads
                    .change(&pull.app.id, |workload| workload.pulled(&pull, result, &mut self.cx));
            }
            Input::LaunchChecked(check, refusal) => {
                for inspection in &mut self.inspections {
                    inspection.launch_checked(&check, refusal.is_none());
                }
                self.workloads.change(&check.app.id, |workload| {
                    workload.launch_checked(&check, refusal, &mut self.cx);
                });
            }
            Input::StopChecked(check, answer) => self.operations.stop_checked(&check, &answer),
            Input::Examined(examination, answer) => {
                for inspection in &mut self.inspections {
                    inspection.answer(&examination, answer.as_ref(), &self.cx);
                }
            }
            Input::Wake(id) if self.can_wake(&id) => {
                self.workloads.change(&id, |workload| workload.wake(&mut self.cx));
            }
            Input::Wake(_) => {}
            Input::Certificates(expiries) => {
                self.catalog.routes.switches.set_certificates(expiries, &mut self.cx);
            }
            Input::Journal(report) => self.cx.journal.apply(now, report),
            Input::AgentRemoved(agent) => self.agent_removed(&agent),
            Input::AgentConditions(event) => {
                let former = self.cx.engine.apply_conditions(now, &event);
                self.conditions_changed(&former);
            }
        }

        self.settle();
    }

    /// Fires the timers that are due.
    pub fn handle_timeout(&mut self, now: Now) {
        self.cx.now = now;
        self.settle();
    }

    /// Returns the next deadline in monotonic nanoseconds. Take all effects first.
    pub fn poll_timeout(&self) -> Option<u64> {
        self.cx.poll_timeout()
    }

    /// Returns the next effect. Take all effects at the end of each round; its changes are then
    /// stored atomically.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        while let Some(id) = self.cx.changed_instances.pop_first() {
            match self.workloads.instance(&id) {
                Some(instance) => self.cx.store.put(Table::Instances, id, &instance.record()),
                None => self.cx.store.delete(Table::Instances, id),
            }
        }
        self.update_demands();
        self.cx.poll_effect()
    }

    pub fn journal(&self) -> &Journal {
        &self.cx.journal
    }

    fn view(&self) -> View<'_> {
        View { sets: &self.sets, workloads: &self.workloads, cx: &self.cx }
    }

    /// Returns the operations, and the parts on which they act.
    fn operations_mut(&mut self) -> (&mut Operations, Parts<'_>) {
        let Scheduler { operations, sets, workloads, cx, .. } = self;
        (operations, Parts { sets, workloads, cx })
    }

    /// Fires timers and examines changed apps until nothing changes.
    fn settle(&mut self) {
        if self.cx.engine.search.start_if_due(self.cx.now) {
            self.search_started();
        }
        self.cx.wakeups.apps.extend(self.cx.engine.take_due_holds(self.cx.now));

        loop {
            while let Some(timer) = self.cx.pop_due_timer() {
                self.fire(timer);
            }
            self.review_closed_releases();
            if !self.projects.due_removals.is_empty() {
                let pruned = std::mem::take(&mut self.projects.due_removals);
                self.remove_apps(pruned);
            }

            self.wake();
            let Some(id) = self.workloads.pop_changed(&mut self.cx) else {
                if self.review_inspections() || self.review_gangs() {
                    continue;
                }
                if self.review_volumes() {
                    continue;
                }
                let (operations, mut parts) = self.operations_mut();
                if operations.review(&mut parts) {
                    continue;
                }
                if self.review_built_images() || !self.cx.wakeups.is_empty() {
                    continue;
                }
                return;
            };
            let is_held = self.review_hold(&id);
            self.review_measurements(&id);
            self.review_basis(&id);

            let is_deploying = self.is_pending(&id);
            let is_inspected = self.is_inspected(&id);
            let cx = &mut self.cx;
            let (progress, need) = match self.workloads.get_mut(&id) {
                // Without launches, an update must not stop the instances that it cannot replace.
                Some(_) if is_held || is_inspected || cx.config.no_launches => {
                    (DeploymentProgress::Ongoing, None)
                }
                Some(workload) => (workload.converge(cx), workload.need()),
                None => (DeploymentProgress::Complete, None),
            };
            // The run of a gang fails only while its workload converges.
            if let Some(workload) = self.workloads.get_mut(&id) {
                failures::report_runs(workload, is_deploying, cx);
            }

            // An app that waits for its image must neither get offers nor evict tasks.
            let need = need.filter(|need| cx.images.view().knows_all(&need.app));

            let job = self.workloads.get(&id);
            let waiting = job.and_then(|job| WaitingRuns::of(cx.now, job, need.as_ref(), is_held));
            self.run_queue.set(cx.now, &id, waiting);
            self.gang_reservation.note_job(&id, job, &self.run_queue, cx);
            let need = if self.run_queue.predecessor(&id).is_some() { None } else { need };

            cx.writers.set_awaited(&id, self.workloads.get(&id).and_then(Workload::awaited_writer));
            self.queue.set(&id, need, cx);
            self.sets.update(&id, self.workloads.get(&id), is_held);
            self.operations.note_app(&id, self.catalog.app(&id).map(Arc::as_ref));
            self.stale_demands.insert(id.clone());

            self.workloads.notify_of_start(&id, &mut self.cx);
            match progress {
                DeploymentProgress::Ongoing => {}
                DeploymentProgress::Complete => self.complete(&id),
                DeploymentProgress::Failed(limit) => self.fail_deployment_of(&id, &limit),
            }
            self.review_outage(&id);
            self.review_images(&id);
        }
    }

    /// Acts on the wakeups of all parts.
    fn wake(&mut self) {
        let Wakeups { apps, roles, all_waiting } = std::mem::take(&mut self.cx.wakeups);
        self.workloads.mark_changed(apps);

        let waiting = all_waiting.then(|| self.queue.iter().map(|(need, _)| &need.app.role));
        for role in roles.iter().chain(waiting.into_iter().flatten()) {
            self.cx.engine.demands.revive(role);
        }
    }

    /// Follows the changes of volumes and their users. Returns whether anything had changed.
    fn review_volumes(&mut self) -> bool {
        let Scheduler { sets, workloads, cx, .. } = self;
        let VolumeWakeups { projects, mut apps, roles } = cx.volumes.take_wakeups();
        for project in projects {
            apps.extend(sets.note_volumes(project).cloned());
        }

        let woken = apps.iter().filter_map(|app| workloads.get(app));
        cx.wakeups.roles.extend(woken.map(|workload| workload.app().role.clone()).chain(roles));
        cx.wakeups.apps.extend(apps);
        sets.review(cx) || !cx.wakeups.apps.is_empty()
    }

    /// Follows the changes of the run queue. Returns whether a job must be examined again.
    fn review_gangs(&mut self) -> bool {
        let Some(id) = self.run_queue.pop_woken() else {
            self.gang_reservation.review(&self.run_queue, &mut self.cx);
            return false;
        };
        GangReservation::await_overdue(&id, &self.run_queue, &mut self.cx);
        self.cx.wakeups.add_app(&id);
        true
    }

    fn survey_gangs(&mut self, listing: &Listing) {
        let Scheduler { workloads, run_queue, gang_reservation, cx, .. } = self;
        gang_reservation.survey(listing, run_queue, workloads, cx);
        gang_reservation.judge_waiters(listing, cx);
        self.review_precedence();
        self.review_demands();
    }

    fn review_closed_releases(&mut self) {
        let mut projects = BTreeSet::new();
        for release in self.projects.take_closed() {
            changes::record_outcome(release, &self.catalog, &mut self.cx);
            projects.insert(release.project.clone());
        }

        // The release that could bring a removed app back may now be too old.
        for project in projects {
            self.review_images_within(&project);
        }
    }

    /// Notes the built images that an app needs: those of all its stored versions, unless the app
    /// is removed for good.
    fn review_images(&mut self, id: &PathId) {
        let Scheduler { catalog, deployments, projects, workloads, cx, .. } = self;
        let newest = catalog.app(id);
        let is_needed = catalog.built_images(id).next().is_some()
            && (newest.is_some() || may_return(id, workloads, deployments, projects));

        let mut images = BTreeMap::new();
        if is_needed {
            let launchable =
                workloads.get(id).into_iter().flat_map(|app| app.releases().launchable());
            let current = Vec::from_iter(launchable.chain(newest).map(|app| app.version));

            // The first working release is the stable release, which is launchable.
            let earlier = workloads.get(id).into_iter().flat_map(|app| app.releases().earlier());
            let mut recent = projects.recent_versions(id, PROTECTED_RELEASES);
            recent.extend(earlier.take(PROTECTED_RELEASES - 1));
            // A removed app returns with its last definition.
            recent.extend(catalog.last_definition(id).map(|app| app.version));

            for (version, image) in catalog.built_images(id) {
                let reason = if current.contains(version) {
                    Use::Current
                } else if recent.contains(version) {
                    Use::Rollback
                } else {
                    Use::History
                };
                let strongest = images.entry(image).or_insert(reason);
                *strongest = reason.min(*strongest);
            }
        }
        cx.images.set_uses(id, images);
    }

    fn review_images_within(&mut self, group: &PathId) {
        for id in Vec::from_iter(self.cx.images.view().apps_within(group).cloned()) {
            self.review_images(&id);
        }
    }

    fn set_image_agents(&mut self, agents: ImageAgents) {
        // An instance from before the upgrade of its agent has waited for the agent's architecture.
        if self.image_agents().is_none() {
            self.cx
                .wakeups
                .apps
                .extend(self.cx.images.view().apps_within(&PathId::root()).cloned());
        }

        self.cx.images.set_agents(self.cx.now, agents, &mut self.cx.store);
        // Demands exclude the agents that cannot run a built image.
        self.review_demands();
    }

    /// Copies and removes built images. Returns whether an app must be examined again.
    fn review_built_images(&mut self) -> bool {
        let cx = &mut self.cx;
        let doubt = cx.image_doubt();
        cx.images.review(cx.now, doubt, &mut cx.store);

        // The failures and the time without the image say nothing about the app.
        let Some(id) = cx.images.pop_rescued() else { return false };
        self.workloads.change(&id, |workload| {
            workload.reset_failures(cx);
            workload.restart_deadline(cx);
        });
        true
    }

    /// Stores the dependencies and volumes with which an app or job has just completed.
    fn review_basis(&mut self, id: &PathId) {
        if let Some(workload) = self.workloads.get_mut(id)
            && workload.take_new_completion()
        {
            let stored = Draft::new(&self.catalog, &self.cx.config, self.cx.time());
            let basis = Basis::of(id, &stored, &self.cx);
            workload.set_basis(basis, &mut self.cx);
        }
    }

    /// Informs the parts that wait for an app to reach its definition.
    fn complete(&mut self, id: &PathId) {
        let Scheduler { catalog, deployments, projects, workloads, cx, .. } = self;
        catalog.advance_handovers(id, |release| workloads.fulfils(id, release), cx);
        workloads.notify_dependents(id, cx);
        let succeeded = deployments.complete(id, cx);
        if let Some(plan) = &succeeded {
            changes::record_deployment(plan, projects, cx);
        }

        if let Some(app) = catalog.app(id) {
            projects.complete(app, &mut cx.store);
            if let Some(workload) = workloads.get(id) {
                failures::end_release(workload, cx);
            }
        }

        // The apps that the deployment has removed can no longer return with its rollback.
        for id in succeeded.iter().flat_map(|plan| plan.apps.keys()) {
            self.review_images(id);
        }
    }

    fn review_outage(&mut self, id: &PathId) {
        let now = self.cx.now;
        let (Some(app), Some(workload)) = (self.catalog.app(id), self.workloads.get(id)) else {
            // A held app may lack only its records.
            if !self.is_held(id) {
                failures::end_all(id, &mut self.cx);
            }
            return;
        };

        let is_down = self.is_down(now, app);
        let health = failures::health_of(workload, is_down, self.is_pending(id), &self.cx);
        let review = self.cx.outages.review(now, id.as_str(), health, &mut self.cx.journal);
        if let Some(wait) = review.wait {
            self.cx.ensure_timer(Timer::Outage(id.clone()), wait);
        }
        if let Some(kind) = review.problem {
            let state = workload.summary(now, self.obstacle(now, app, |_| false));
            failures::report_outage(workload, kind, &state, &mut self.cx);
        }
    }

    fn fire(&mut self, timer: Timer) {
        let workloads = &mut self.workloads;
        let cx = &mut self.cx;
        match timer {
            Timer::Instance(id) => {
                workloads.change(&id.app, |workload| workload.handle_instance_timer(&id, cx));
            }
            Timer::SpareDelay(id) => {
                workloads.change(&id.app, |workload| workload.end_spare_delay(&id, cx));
            }
            Timer::Probation(id) => {
                workloads.change(&id.app, |workload| workload.end_probation(&id, cx));
            }
            Timer::Shutdown(agent, step) => {
                self.for_instances_on(&agent, |workload, id, cx| workload.shut_down(id, step, cx));
            }
            Timer::App(id, timer) => {
                workloads.change(&id, |workload| workload.handle_timer(timer, cx));
            }
            Timer::OneOff(id) => {
                let is_one_off = self.catalog.app(&id).is_some_and(|app| app.one_off().is_some());
                if is_one_off && !cx.config.no_launches && !cx.engine.holds.contains(&id) {
                    self.remove_apps([id].into());
                }
            }
            // Each round reviews the inspections.
            Timer::Inspection(_) => {}
            Timer::Outage(id) => self.review_outage(&id),
            Timer::Claim(claim, role) => self.catalog.routes.ledger.remove(&claim, &role, cx),
            Timer::NewVolume(id) => sets::end_creation(&id, cx),
            Timer::Operations(owner) => self.operations.handle_timeout(owner, cx),
            Timer::Backups(owner) => self.operations.handle_schedule(owner),
            Timer::GangReservation => self.gang_reservation.expire(&mut self.run_queue, cx),
            Timer::GangSurvey => self.gang_reservation.ask_for_survey(&self.run_queue, cx),
            Timer::Quotas => {
                self.review_precedence();
                self.ask_for_quotas();
            }
            Timer::Requests => self.ask_for_requests(),
            Timer::Usage => self.ask_for_usage(),
        }
    }

    /// Does the work that accompanies the engine's search for unknown tasks.
    fn search_started(&mut self) {
        let has_holds = !self.cx.engine.holds.is_empty();
        self.cx.needs_inventory = has_holds
            || self.is_recovering(self.cx.now)
            || self.may_have_unseen_strays()
            || self.cx.last_restore.lacks_agents()
            || self.cx.volumes.needs_inventory();

        // Only an inventory shows that the last missing agent is back, or was marked as gone.
        let has_volumes = |app: &App| app.has_mounts() || app.is_resident() || app.is_sole_writer();
        if self.cx.last_restore.lacks_agents()
            && self.queue.iter().any(|(need, _)| has_volumes(&need.app))
        {
            self.cx.engine.search.intensify(self.cx.now);
        }

        // Demands also depend on the free storage, a recovery and the age of failed starts.
        self.review_demands();
        self.sets.retry();
    }

    fn subscription_changed(&mut self) {
        self.cx.subscription_changed();
        // The master repeats its inverse offers in each subscription.
        self.cancel_drains(|_| true);
        for workload in self.workloads.iter_mut() {
            workload.reconcile(&mut self.cx);
        }
        self.operations.subscription_changed(&mut self.cx);
        let former = self.cx.engine.reset_conditions();
        self.conditions_changed(&former);
    }

    fn use_offers(&mut self, messages: Vec<v1::Offer>) {
        for message in &messages {
            self.agent_seen(&(&message.agent_id).into());
        }
        self.settle();

        let Scheduler { workloads, cx, .. } = self;
        let mut by_role: BTreeMap<String, Vec<Offer>> = BTreeMap::new();
        for message in messages {
            let mut offer = Offer::receive(message, cx);
            // The replacements that can start now get their room first.
            let keepers = cx.agents.places(&offer.agent().id);
            let mut keepers = Vec::from_iter(keepers.filter_map(|id| workloads.instance(id)));
            keepers.sort_by_key(|instance| !instance.is_idle());
            for instance in keepers {
                if let Some(workload) = workloads.get(&instance.id.app) {
                    workload.keep_place(&instance.id, &mut offer);
                }
            }
            by_role.entry(offer.role().to_owned()).or_default().push(offer);
        }

        // The rooms follow their volumes if an agent has a new id.
        self.review_volumes();
        let Scheduler { catalog, workloads, queue, gang_reservation, sets, operations, cx, .. } =
            self;
        for (role, mut offers) in by_role {
            gang_reservation.free_surplus(&role, &mut offers, cx);
            sets.use_offers(&role, &mut offers, workloads, cx);
            retired_reservations::use_offers(&role, &mut offers, workloads, cx);
            operations.use_offers(&role, &mut offers, &mut Parts { sets, workloads, cx });
            queue.for_each_due(&role, |need, statistics| {
                let group = need.app.id.top_level_group().and_then(|id| catalog.group(&id));
                let enforce_role = group.is_some_and(|group| group.settings.enforce_role);
                if gang_reservation.hide_from(&need.app, statistics, &mut offers, cx) {
                    let seeds = Seeds::new(&need.app, catalog, &cx.volumes);
                    workloads.change(&need.app.id, |workload| {
                        workload.launch(need, enforce_role, seeds, &mut offers, statistics, cx);
                    });
                    gang_reservation.reveal(cx.now, &mut offers);
                }
            });
            gang_reservation.enlarge(&role, &mut offers, workloads, cx);
            offer::answer_all(offers, cx);
        }
    }

    /// Passes the answer to a COMMIT to its gang. A commit has the id of its first instance.
    fn commit_answered(&mut self, commit: &str, answer: CommitAnswer) {
        let Some(id) = InstanceId::parse(commit) else { return };
        let cx = &mut self.cx;
        self.workloads.change(&id.app, |workload| workload.commit_answered(&id, answer, cx));
    }

    fn update(&mut self, status: v1::TaskStatus) {
        if status.state() == TaskState::TaskRunning
            && let Some(agent) = &status.agent_id
        {
            self.agent_seen(&agent.into());
        }

        let id = InstanceId::parse(&status.task_id.value);
        let (app, standing) = match &id {
            Some(id) => (id.app.clone(), self.update_instance(id, &status)),
            None => {
                let (operations, mut parts) = self.operations_mut();
                (PathId::root(), operations.update(&status, &mut parts))
            }
        };

        let cx = &mut self.cx;
        let was_stray = cx.engine.holds.has_stray(&app, &status.task_id.value);
        cx.engine.update(cx.now, &app, &status, standing);
        if was_stray {
            cx.changed_endpoints.insert(app);
        } else if let Some(id) = &id
            && cx.engine.holds.has_stray(&app, &status.task_id.value)
        {
            cx.needs_inventory = true;
            volume_deletions::withdraw(id, cx);
        }

        if let Some(call) = calls::acknowledge(status) {
            cx.call(call);
        }
    }

    /// Completes a release that waits for the digest of its first task.
    fn pin_reported_image(&mut self, id: &InstanceId, status: &v1::TaskStatus) {
        let Some(app) = self.catalog.app(&id.app).filter(|app| app.awaits_digest()) else { return };
        let Some(instance) = self.workloads.instance(id) else { return };
        let Some((name, digest)) = instance.reported_image(status) else { return };
        if instance.app.config_version() != app.config_version()
            || app.image_digests.get(name) != Some(&None)
        {
            return;
        }

        let mut digests = app.image_digests.clone();
        match digest {
            Some(digest) => digests.insert(name.to_owned(), Some(digest.to_owned())),
            None => digests.remove(name),
        };
        self.catalog.set_digests(&id.app, &digests, &mut self.cx.store);
        if let Some(app) = self.catalog.app(&id.app) {
            self.workloads.change(&id.app, |workload| workload.set_digests(app, &mut self.cx));
        }
    }

    /// Passes a status to the workload of its instance.
    fn update_instance(&mut self, id: &InstanceId, status: &v1::TaskStatus) -> Standing {
        self.pin_reported_image(id, status);

        let cx = &mut self.cx;
        let state = status.state();
        match self.workloads.instance(id) {
            None if is_terminal(state) => {
                let condition = condition_of(state);
                cx.emit(Event::UnknownInstanceTerminated { id: id.clone(), condition });
            }
            // The agent has returned, and may also have strays.
            Some(stored) if !stored.confirmed && cx.engine.holds.contains(&id.app) => {
                cx.engine.search.start_soon(cx.now);
            }
            _ => {}
        }

        let is_recorded =
            self.workloads.change(&id.app, |workload| workload.update(id, status, cx));
        if is_recorded == Some(true) {
            return Standing::Recorded;
        }
        if is_terminal(state)
            && let Some(agent) = &status.agent_id
        {
            self.sets.unknown_task_ended(&id.app, &agent.into(), cx);
        }

        // A task in these states cannot be adopted. If it began a hold, it would undo each
        // adoption.
        let task = TaskId::from(&status.task_id);
        let is_leaving = matches!(state, TaskState::TaskKilling | TaskState::TaskUnreachable);
        let may_hold = !is_leaving || cx.engine.holds.has_stray(&id.app, task.as_str());
        if may_hold && self.is_stray(id, &task) { Standing::Stray } else { Standing::Obsolete }
    }
}

/// Returns whether a removed app still has tasks, or a rollback can bring it back.
fn may_return(
    id: &PathId,
    workloads: &Workloads,
    deployments: &Deployments,
    projects: &Projects,
) -> bool {
    workloads.get(id).is_some() || deployments.of(id).is_some() || !projects.versions(id).is_empty()
}
