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
mod images;
mod impact;
mod invariants;
mod inventory;
mod members;
mod migration;
mod names;
mod network;
mod offers;
mod progress;
mod requests;
mod rollback;
mod routes;
mod secrets;
mod statuses;
mod views;
mod volumes;

use std::collections::BTreeSet;
use std::sync::Arc;

use mezzo_apps_model::{App, PathId};
use mezzo_apps_volumes::{VolumeWakeups, Volumes};
use mezzo_instances::Doubt;
use mezzo_journal::Journal;
use mezzo_types::Now;

use self::autoscaling::Measured;
pub use self::impact::harms_of_removing_secret;
use crate::built_images::BuiltImages;
use crate::catalog::VersionCache;
use crate::chronicle::{changes, failures};
use crate::cluster::Cluster;
use crate::deployments::Deployments;
use crate::gangs::reservation::GangReservation;
use crate::gangs::run_queue::{RunQueue, WaitingRuns};
use crate::inspection::Inspection;
use crate::last_restore::LastRestore;
use crate::operations::{Operations, Parts, View};
use crate::planner::Draft;
use crate::projects::Projects;
use crate::queue::Queue;
use crate::reservation_id::InstanceEngine;
use crate::round::Round;
use crate::sets::{self, Sets};
use crate::store::{Store, Table};
use crate::timers::Timer;
use crate::wakeups::Wakeups;
use crate::workload::{CommitAnswer, CompletionInputs, DeploymentProgress, Workload};
use crate::workloads::Workloads;
use crate::{Catalog, Config, Effect, Input, Listing, RestoreError, volume_deletions};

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
    volumes: Volumes,
    images: BuiltImages,
    cluster: Cluster,
    round: Round,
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

        let mut images = BuiltImages::new(&config, now);
        let mut round = Round::new(config, now, seed, store, snapshot.journal());
        volume_deletions::restore(&mut snapshot, &mut round.store, &mut engine);
        let mut volumes = snapshot.volumes(&mut round.store);
        let mut cluster = Cluster::new(engine, LastRestore::read(&mut snapshot));
        cluster.retired.restore(&mut snapshot, &mut cluster.engine);
        let was_restored = from_backup || cluster.last_restore.time().is_some();
        images.restore(now, &mut snapshot, was_restored, &mut round.store);
        for app in snapshot.read::<PathId>(Table::Holds) {
            cluster.engine.hold(now, &app, Doubt::Backup);
        }

        let mut catalog = Catalog::restore(&mut snapshot, &round.config, now.into());
        catalog.restore_routes(&mut snapshot, &mut round);
        round.changed_endpoints.extend(catalog.apps(&PathId::root()).map(|app| app.id.clone()));

        let mut versions = VersionCache::new(&catalog);
        let mut scheduler = Scheduler {
            deployments: Deployments::restore(&mut snapshot, &mut versions, &mut round),
            workloads: Workloads::restore(
                &mut snapshot,
                &mut versions,
                &mut round,
                &mut cluster,
                &mut volumes,
            ),
            projects: Projects::restore(&mut snapshot, &catalog, &mut round.store),
            catalog,
            inspections: Vec::new(),
            queue: Queue::default(),
            run_queue: RunQueue::default(),
            gang_reservation: GangReservation::restore(
                &mut snapshot,
                from_backup,
                &mut round,
                &mut cluster.engine,
            ),
            sets: Sets::restore(&mut round, &volumes),
            operations: Operations::restore(&mut snapshot, &mut round.store, &mut volumes),
            measured: Measured::default(),
            stale_demands: BTreeSet::new(),
            unreadable: Vec::new(),
            volumes,
            images,
            cluster,
            round,
        };

        scheduler.hold_unreadable(snapshot.unreadable)?;
        if from_backup {
            scheduler.hold_all();
        }
        if let Some(time) = scheduler.cluster.last_restore.time() {
            scheduler
                .cluster
                .engine
                .search
                .set_restored_at(time.unix_ms().saturating_mul(1_000_000));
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
        self.round.now = now;
        match input {
            Input::Subscribed { id, region } => {
                self.cluster.region = region;
                if let Some(ids) = self.cluster.engine.subscribe(now, id) {
                    self.round.store.put(Table::Framework, "ids", &ids);
                }
                self.subscription_changed();
            }
            Input::Disconnected if self.cluster.engine.is_subscribed() => {
                self.cluster.engine.disconnect();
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
                    workload.record_responses(
                        sample,
                        has_starting_peer,
                        &mut self.round,
                        &mut self.cluster,
                        &self.volumes,
                    );
                });
            }
            Input::Usage(usage) => self.apply_usage(&usage),
            Input::Disks(reading) => {
                if self.cluster.growth.has_freed_space(&reading) {
                    self.cluster.engine.demands.revive_all();
                }
                self.cluster.growth.observe(now, reading, &mut self.volumes);
            }
            Input::ImageAgents(agents) => self.set_image_agents(agents),
            Input::AgentAnswered(call, result) => {
                self.images.answer(now, call, result, &mut self.round.store);
            }
            Input::Pulled(pull, result) => self.pulled(&pull, result),
            Input::LaunchChecked(check, refusal) => {
                for inspection in &mut self.inspections {
                    inspection.launch_checked(&check, refusal.is_none());
                }
                self.workloads.change(&check.app.id, |workload| {
                    workload.launch_checked(&check, refusal, &mut self.round);
                });
            }
            Input::StopChecked(check, answer) => self.operations.stop_checked(&check, &answer),
            Input::Examined(examination, answer) => {
                for inspection in &mut self.inspections {
                    inspection.answer(&examination, answer.as_ref(), self.round.now);
                }
            }
            Input::Wake(id) if self.can_wake(&id) => {
                self.workloads
                    .change(&id, |workload| workload.wake(&mut self.round, &mut self.cluster));
            }
            Input::Wake(_) => {}
            Input::Certificates(expiries) => {
                self.catalog.routes.switches.set_certificates(expiries, &mut self.round);
            }
            Input::Journal(report) => self.round.journal.apply(now, report),
            Input::AgentRemoved(agent) => self.agent_removed(&agent),
            Input::AgentConditions(event) => {
                let former = self.cluster.engine.apply_conditions(now, &event);
                self.conditions_changed(&former);
            }
        }

        self.settle();
    }

    /// Fires the timers that are due.
    pub fn handle_timeout(&mut self, now: Now) {
        self.round.now = now;
        self.settle();
    }

    /// Returns the next deadline in monotonic nanoseconds. Take all effects first.
    pub fn poll_timeout(&self) -> Option<u64> {
        let deadlines = [
            self.cluster.engine.poll_timeout(),
            self.round.next_deadline(),
            self.images.poll_timeout(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Returns the next effect. Take all effects at the end of each round; its changes are then
    /// stored atomically.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        while let Some(id) = self.round.changed_instances.pop_first() {
            match self.workloads.instance(&id) {
                Some(instance) => self.round.store.put(Table::Instances, id, &instance.record()),
                None => self.round.store.delete(Table::Instances, id),
            }
        }
        self.update_demands();
        self.round.store.put_volumes(&mut self.volumes);

        let Scheduler { round, cluster: Cluster { engine, .. }, images, .. } = self;
        round
            .poll_changes(engine.is_subscribed())
            .or_else(|| images.poll_effect().map(Effect::from))
            .or_else(|| engine.demands.poll_list(round.now).map(Effect::Call))
            .or_else(|| round.poll_queued(|now, effects| engine.flush(now, effects)))
    }

    pub fn journal(&self) -> &Journal {
        &self.round.journal
    }

    fn view(&self) -> View<'_> {
        let Scheduler { sets, workloads, round, cluster, volumes, images, .. } = self;
        View { sets, workloads, round, cluster, volumes, images: images.view() }
    }

    /// Returns the operations, and the parts on which they act.
    fn operations_mut(&mut self) -> (&mut Operations, Parts<'_>) {
        let Scheduler { operations, sets, workloads, round, cluster, volumes, images, .. } = self;
        (operations, Parts { sets, workloads, round, cluster, volumes, images: images.view() })
    }

    /// Fires timers and examines changed apps until nothing changes.
    fn settle(&mut self) {
        if self.cluster.engine.search.start_if_due(self.round.now) {
            self.search_started();
        }
        self.round.wakeups.apps.extend(self.cluster.engine.take_due_holds(self.round.now));

        loop {
            while let Some(timer) = self.round.pop_due_timer() {
                self.fire(timer);
            }
            self.review_closed_releases();
            if !self.projects.due_removals.is_empty() {
                let pruned = std::mem::take(&mut self.projects.due_removals);
                self.remove_apps(pruned);
            }

            self.wake();
            let Some(id) = self.workloads.pop_changed(&mut self.round) else {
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
                if self.review_built_images() || !self.round.wakeups.is_empty() {
                    continue;
                }
                return;
            };
            let is_held = self.review_hold(&id);
            self.review_measurements(&id);
            self.review_inputs(&id);

            let is_deploying = self.is_pending(&id);
            let is_inspected = self.is_inspected(&id);
            let Scheduler { round, cluster, volumes, images, .. } = self;
            let (progress, need) = match self.workloads.get_mut(&id) {
                // Without launches, an update must not stop the instances that it cannot replace.
                Some(_) if is_held || is_inspected || round.config.no_launches => {
                    (DeploymentProgress::Ongoing, None)
                }
                Some(workload) => {
                    (workload.converge(round, cluster, volumes, images.view()), workload.need())
                }
                None => (DeploymentProgress::Complete, None),
            };
            // The run of a gang fails only while its workload converges.
            if let Some(workload) = self.workloads.get_mut(&id) {
                failures::report_runs(workload, is_deploying, round);
            }

            // An app that waits for its image must neither get offers nor evict tasks.
            let need = need.filter(|need| images.view().knows_all(&need.app));

            let job = self.workloads.get(&id);
            let waiting =
                job.and_then(|job| WaitingRuns::of(round.now, job, need.as_ref(), is_held));
            self.run_queue.set(round.now, &id, waiting);
            self.gang_reservation.note_job(&id, job, &self.run_queue, round);
            let need = if self.run_queue.predecessor(&id).is_some() { None } else { need };

            cluster
                .writers
                .set_awaited(&id, self.workloads.get(&id).and_then(Workload::awaited_writer));
            self.queue.set(&id, need, round, &mut cluster.engine);
            self.sets.update(&id, self.workloads.get(&id), is_held);
            self.operations.note_app(&id, self.catalog.app(&id).map(Arc::as_ref));
            self.stale_demands.insert(id.clone());

            self.workloads.notify_of_start(&id, &mut self.round, &mut self.cluster.peerings);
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
        let Wakeups { apps, roles, all_waiting } = std::mem::take(&mut self.round.wakeups);
        self.workloads.mark_changed(apps);

        let waiting = all_waiting.then(|| self.queue.iter().map(|(need, _)| &need.app.role));
        for role in roles.iter().chain(waiting.into_iter().flatten()) {
            self.cluster.engine.demands.revive(role);
        }
    }

    /// Follows the changes of volumes and their users. Returns whether anything had changed.
    fn review_volumes(&mut self) -> bool {
        let Scheduler { sets, workloads, round, cluster, volumes, .. } = self;
        let VolumeWakeups { projects, mut apps, roles } = volumes.take_wakeups();
        for project in projects {
            self.operations.note_volumes(&project, &mut round.wakeups);
            apps.extend(sets.note_volumes(project).cloned());
        }

        let woken = apps.iter().filter_map(|app| workloads.get(app));
        round.wakeups.roles.extend(woken.map(|workload| workload.app().role.clone()).chain(roles));
        round.wakeups.apps.extend(apps);
        sets.review(round, cluster, volumes) || !round.wakeups.apps.is_empty()
    }

    /// Follows the changes of the run queue. Returns whether a job must be examined again.
    fn review_gangs(&mut self) -> bool {
        let Some(id) = self.run_queue.pop_woken() else {
            self.gang_reservation.review(&self.run_queue, &mut self.round, &mut self.cluster);
            return false;
        };
        GangReservation::await_overdue(&id, &self.run_queue, &mut self.round);
        self.round.wakeups.add_app(&id);
        true
    }

    fn survey_gangs(&mut self, listing: &Listing) {
        let Scheduler { workloads, run_queue, gang_reservation, round, cluster, images, .. } = self;
        gang_reservation.survey(listing, run_queue, workloads, round, cluster, images.view());
        gang_reservation.judge_waiters(listing, round.now, cluster);
        self.review_precedence();
        self.review_demands();
    }

    fn review_closed_releases(&mut self) {
        let mut projects = BTreeSet::new();
        for release in self.projects.take_closed() {
            changes::record_outcome(release, &self.catalog, &mut self.round);
            projects.insert(release.project.clone());
        }

        // The release that could bring a removed app back may now be too old.
        for project in projects {
            self.review_images_within(&project);
        }
    }

    /// Stores the dependencies and volumes with which an app or job has just completed.
    fn review_inputs(&mut self, id: &PathId) {
        if let Some(workload) = self.workloads.get_mut(id)
            && workload.take_new_completion()
        {
            let stored = Draft::new(&self.catalog, &self.round.config, self.round.time());
            let inputs = CompletionInputs::of(id, &stored, &self.volumes);
            workload.set_inputs(inputs, &mut self.round.store);
        }
    }

    /// Informs the parts that wait for an app to reach its definition.
    fn complete(&mut self, id: &PathId) {
        let Scheduler { catalog, deployments, projects, workloads, round, cluster, .. } = self;
        catalog.advance_handovers(id, |release| workloads.fulfils(id, release), round);
        workloads.notify_dependents(id, round, &mut cluster.peerings);
        let succeeded = deployments.complete(id, round);
        if let Some(plan) = &succeeded {
            changes::record_deployment(plan, projects, round);
        }

        if let Some(app) = catalog.app(id) {
            projects.complete(app, &mut round.store);
            if let Some(workload) = workloads.get(id) {
                failures::end_release(workload, round);
            }
        }

        // The apps that the deployment has removed can no longer return with its rollback.
        for id in succeeded.iter().flat_map(|plan| plan.apps.keys()) {
            self.review_images(id);
        }
    }

    fn review_outage(&mut self, id: &PathId) {
        let now = self.round.now;
        let (Some(app), Some(workload)) = (self.catalog.app(id), self.workloads.get(id)) else {
            // A held app may lack only its records.
            if !self.is_held(id) {
                failures::end_all(id, &mut self.round);
            }
            return;
        };

        let is_down = self.is_down(now, app);
        let health = failures::health_of(
            workload,
            is_down,
            self.is_pending(id),
            &self.round.journal,
            &self.cluster.engine,
        );
        let review = self.round.outages.review(now, id.as_str(), health, &mut self.round.journal);
        if let Some(wait) = review.wait {
            self.round.ensure_timer(Timer::Outage(id.clone()), wait);
        }
        if let Some(kind) = review.problem {
            let state = workload.summary(now, self.obstacle(now, app, |_| false));
            failures::report_outage(workload, kind, &state, &mut self.round);
        }
    }

    fn fire(&mut self, timer: Timer) {
        let workloads = &mut self.workloads;
        let Scheduler { round, cluster, volumes, images, .. } = self;
        match timer {
            Timer::Instance(id) => {
                workloads.change(&id.app, |workload| {
                    workload.handle_instance_timer(&id, round, cluster, volumes)
                });
            }
            Timer::SpareDelay(id) => {
                workloads.change(&id.app, |workload| {
                    workload.end_spare_delay(&id, round, cluster, volumes)
                });
            }
            Timer::Probation(id) => {
                workloads.change(&id.app, |workload| {
                    workload.end_probation(&id, round, cluster, volumes)
                });
            }
            Timer::Shutdown(agent, step) => {
                self.for_instances_on(&agent, |workload, id, round, cluster, volumes| {
                    workload.shut_down(id, step, round, cluster, volumes)
                });
            }
            Timer::App(id, timer) => {
                workloads.change(&id, |workload| {
                    workload.handle_timer(timer, round, cluster, volumes, images.view())
                });
            }
            Timer::OneOff(id) => {
                let is_one_off = self.catalog.app(&id).is_some_and(|app| app.one_off().is_some());
                if is_one_off && !round.config.no_launches && !cluster.engine.holds.contains(&id) {
                    self.remove_apps([id].into());
                }
            }
            // Each round reviews the inspections.
            Timer::Inspection(_) => {}
            Timer::Outage(id) => self.review_outage(&id),
            Timer::Claim(claim, role) => self.catalog.routes.ledger.remove(&claim, &role, round),
            Timer::NewVolume(id) => {
                sets::end_creation(&id, &mut round.store, &mut cluster.engine, volumes)
            }
            Timer::Operations(owner) => {
                self.operations.handle_timeout(owner, round.now, &mut cluster.engine)
            }
            Timer::Backups(owner) => self.operations.handle_schedule(owner),
            Timer::GangReservation => {
                self.gang_reservation.expire(&mut self.run_queue, round, &mut cluster.agents)
            }
            Timer::GangSurvey => self.gang_reservation.ask_for_survey(&self.run_queue, round),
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
        let has_holds = !self.cluster.engine.holds.is_empty();
        self.round.readings.inventory = has_holds
            || self.is_recovering(self.round.now)
            || self.may_have_unseen_strays()
            || self.cluster.last_restore.lacks_agents()
            || self.volumes.needs_inventory();

        // Only an inventory shows that the last missing agent is back, or was marked as gone.
        let has_volumes = |app: &App| app.has_mounts() || app.is_resident() || app.is_sole_writer();
        if self.cluster.last_restore.lacks_agents()
            && self.queue.iter().any(|(need, _)| has_volumes(&need.app))
        {
            self.cluster.engine.search.intensify(self.round.now);
        }

        // Demands also depend on the free storage, a recovery and the age of failed starts.
        self.review_demands();
        self.sets.retry();
    }

    fn subscription_changed(&mut self) {
        self.round.forget_calls();
        self.cluster.missing_agents.resubscribe();
        // The master repeats its inverse offers in each subscription.
        self.cancel_drains(|_| true);
        for workload in self.workloads.iter_mut() {
            workload.reconcile(&mut self.round, &mut self.cluster, &self.volumes);
        }
        self.operations.subscription_changed(self.round.now, &mut self.cluster.engine);
        let former = self.cluster.engine.reset_conditions();
        self.conditions_changed(&former);
    }
}
