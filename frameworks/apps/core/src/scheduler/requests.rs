//! Changes and commands of users.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::api::StartRun;
use mezzo_apps_model::backup::Operation;
use mezzo_apps_model::built::{KeepImage, KeptImage};
use mezzo_apps_model::project::Outcome;
use mezzo_apps_model::{App, Definitions, Invalid, PathId};
use mezzo_apps_volumes::Volumes;
use mezzo_builds::BuiltImage;
use mezzo_harms::Confirmation;
use mezzo_types::Now;

use super::Scheduler;
use super::images::may_return;
use crate::chronicle::changes;
use crate::chronicle::commands::Description;
use crate::cluster::Cluster;
use crate::instance::Phase;
use crate::plan::{CarryOver, MissingImage, ReleasePlan, Removal};
use crate::planner::{Draft, Harms, ImageChoice, ProjectMounts};
use crate::projects::ReleaseRecord;
use crate::round::Round;
use crate::workload::{CompletionInputs, Workload};
use crate::{
    Change, Command, DeploymentId, Error, Event, Goal, ImageError, Immovable, Instance, InstanceId,
    OperationPlan, OperationRequest, Plan, Request, RunningDeployment, Source, Transition,
};
use crate::{VolumeId, VolumeRecord, volume_requests};

impl Scheduler {
    /// Validates a change and returns its effects, without changing anything. [`Plan::pin_secrets`]
    /// completes the plan.
    pub fn plan(&self, now: Now, change: Change) -> Result<Plan, Error> {
        self.plan_for(now, change, &Request::default(), &|_| false)
    }

    /// Like [`plan`](Self::plan), for any request. An error names the role that owns a route if the
    /// caller may view that role.
    pub fn plan_for(
        &self,
        now: Now,
        change: Change,
        request: &Request,
        may_view_role: &dyn Fn(&str) -> bool,
    ) -> Result<Plan, Error> {
        let mut draft = Draft::new(&self.catalog, &self.round.config, now.into());
        draft.may_view_role = may_view_role;
        let mut release = ReleasePlan::new(request)?;
        release.is_restart = matches!(change, Change::Restart(_));
        let mut reverts = None;
        let mut victims = Vec::new();
        let mut removal = None;
        let mut warnings = Vec::new();
        let destroys_volumes = matches!(change, Change::RemoveApp(_) | Change::RemoveGroup(_));

        match change {
            Change::Define(mut definitions) => {
                if request.source == Source::File {
                    release.add_file(&mut definitions)?;
                }
                self.define(&mut draft, definitions)?;
                release.prepare_pruning(&mut draft)?;
            }
            Change::RemoveApp(id) => draft.remove_app(&id)?,
            Change::RemoveGroup(id) => draft.remove_group(&id)?,
            Change::Remove { id, deletes_data } => {
                let Scheduler { projects, sets, workloads, cluster, volumes, .. } = self;
                let users = |view: &VolumeRecord| {
                    volume_requests::users(view, sets, workloads, &cluster.agents)
                };
                removal = Some(Removal::plan(
                    id,
                    deletes_data,
                    &mut draft,
                    projects,
                    users,
                    cluster,
                    volumes,
                )?);
            }
            Change::Restart(ids) => self.restart(&mut draft, &ids)?,
            Change::ScaleGroup(id, factor) => draft.scale_group(&id, factor)?,
            Change::ScaleProject(id, factor) => {
                let apps = self.projects.apps(&id, &self.catalog);
                warnings = draft.scale_project(&id, apps, factor)?;
            }
            Change::RevertGroup(id, version) => draft.revert_group(&id, version)?,
            Change::RollBack(id) => {
                draft.roll_back(
                    self.deployments.get(id).ok_or(Error::UnknownDeployment(id))?.plan(),
                );
                reverts = Some(id);
            }
            Change::RollBackApp(id, version) => {
                reverts = self.roll_back_app(&mut draft, &id, version)?;
            }
            Change::RollBackProject { id, release: number, with_data } => {
                reverts =
                    self.roll_back_project(&mut draft, &mut release, id, number, with_data)?;
            }
            Change::Run(id, command) => {
                let newest = draft.existing_app(&id)?;
                let stable = self.workloads.get(&id).and_then(|known| known.releases().stable());
                let mut app = stable.map_or(&newest, Arc::as_ref).clone();
                // The run must not take back the files that the newest release has delivered.
                if app.config_version() != newest.config_version() {
                    for mount in &mut app.mezzo.volumes {
                        mount.delivery = None;
                    }
                }
                draft.add_one_off(&app, command)?;
            }
            Change::KillAndScale(ids) => victims = self.scale_down(&mut draft, ids)?,
            Change::RemoveRoutes(claim) => draft.remove_routes(&claim)?,
        }

        let mut plan = self.finish_plan(draft, release, request)?;
        plan.reverts = reverts;
        plan.victims = victims;
        plan.destroys_volumes =
            destroys_volumes || removal.as_ref().is_some_and(|removal| removal.deletes_data);
        plan.removal = removal;
        plan.warnings.extend(warnings);

        let Scheduler { catalog, projects, workloads, cluster, volumes, .. } = self;
        let harms = Harms { plan: &plan, request, catalog, projects, workloads, may_view_role };
        plan.harms = harms.list(cluster, volumes);
        Ok(plan)
    }

    /// Chooses the images of a request's draft, and validates the draft.
    fn finish_plan(
        &self,
        mut draft: Draft,
        release: ReleasePlan,
        request: &Request,
    ) -> Result<Plan, Error> {
        for app in draft.apps.values().flatten() {
            self.check_remaining_replicas(app)?;
        }
        CarryOver::keep_per_replica(&mut draft, &self.volumes);

        let mut missing = MissingImage::find_all(&draft, self.images.view())?;
        let mut images = ImageChoice::make(&mut draft, request, &release.pruned, &self.workloads)?;
        images.add_holders(self.images.view());
        if request.saved_images.is_some() {
            images.warnings.extend(missing.drain(..).map(|missing| missing.warning()));
        }

        if request.source == Source::File {
            CompletionInputs::repeat_outdated(&mut draft, &self.workloads, &self.volumes);
        }
        let stays = Vec::from_iter(release.stayed.values().cloned());
        let mut plan = self.finish(draft, release)?;
        if plan.is_empty() && !stays.is_empty() {
            return Err(Error::AllAppsStay(stays));
        }

        let is_native = request.source != Source::Marathon;
        for transition in plan.apps.values_mut() {
            transition.checks_responses = is_native;
        }

        Ok(Plan {
            confirmation: request.confirmation.clone(),
            is_native,
            must_start: request.must_start,
            image_query: images.query,
            missing_image: missing.into_iter().next(),
            warnings: images.warnings,
            ..plan
        })
    }

    fn define(&self, draft: &mut Draft, definitions: Definitions) -> Result<(), Error> {
        for app in &definitions.apps {
            self.check_volume_sizes(app)?;
            self.check_volume_agents(app)?;
        }

        let repeated = self.failed_for_good(&definitions.apps);
        draft.define(definitions)?;
        for id in &repeated {
            draft.restart(id)?;
        }
        Ok(())
    }

    fn restart(&self, draft: &mut Draft, ids: &[PathId]) -> Result<(), Error> {
        for id in ids {
            let apps = self.projects.apps(id, &self.catalog);
            let mut members = apps.iter().map(|app| &app.id).chain([id]);
            if let Some(held) = members.find(|app| self.is_held(app)) {
                return Err(Error::Held(held.clone()));
            }

            if self.catalog.group(id).is_some() && !id.is_root() {
                draft.restart_group(&apps)?;
            } else {
                draft.restart(id)?;
            }
        }
        Ok(())
    }

    /// Returns the unchanged jobs among `apps` whose runs have failed, and the unchanged Compose
    /// services that have given up. Each gets another try.
    fn failed_for_good(&self, apps: &[App]) -> Vec<PathId> {
        let failed = apps.iter().filter(|app| {
            self.workloads.get(&app.id).is_some_and(|known| {
                let has_failed = known.failed_deploy_run().is_some()
                    || (known.gave_up() && app.has_compose_lifecycle());
                has_failed && app.same_definition(known.app())
            })
        });
        failed.map(|app| app.id.clone()).collect()
    }

    /// Returns whether a plan needs force to change one of its apps.
    pub(super) fn is_locked(&self, id: &PathId, plan: &Plan) -> bool {
        if self.deployments.of(id).is_none() || !plan.displaces(id) || plan.reverts.is_some() {
            return false;
        }
        !plan.is_native || (self.is_releasing(id) && plan.apps[id].new.is_some())
    }

    /// Returns whether an app's release is making progress. A release without its image waits for
    /// the next release.
    fn is_releasing(&self, id: &PathId) -> bool {
        self.workloads.get(id).is_some_and(Workload::is_releasing)
            && self.awaited_image(id).is_none()
    }

    /// Returns the numbered release that a plan replaces only by force, because it is making
    /// progress. A request may always undo a release as a whole.
    pub(super) fn blocking_release(&self, plan: &Plan) -> Option<&ReleaseRecord> {
        let release = plan.numbered_release()?;
        if !plan.is_native || release.returns_to.is_some() {
            return None;
        }

        let is_finishing = |id: &PathId| {
            let mut instances = self.instances(id);
            release.waits
                && instances.any(|own| own.phase() == Phase::Stopping && !own.is_suspect())
        };
        self.projects.replaced_by(plan).into_iter().find(|record| {
            let is_undone = plan.is_rollback() && record.release.apps.len() == 1;
            record.release.outcome == Outcome::Running
                && !is_undone
                && record.pending.iter().any(|id| self.is_releasing(id) || is_finishing(id))
        })
    }

    /// Ends the wait of an app's newest release, or else of its routes and aliases. Returns the
    /// deployment that continues.
    pub fn promote(
        &mut self,
        now: Now,
        id: &PathId,
        author: Option<&str>,
    ) -> Result<DeploymentId, Error> {
        self.round.now = now;
        let description =
            Description::of(&Command::Promote(id.clone()), &self.deployments, &self.volumes);
        let deployment = self.end_wait(id)?;

        description.record(author, &self.catalog, &mut self.round);
        self.settle();
        Ok(deployment)
    }

    fn end_wait(&mut self, id: &PathId) -> Result<DeploymentId, Error> {
        let app = self.catalog.app(id).ok_or_else(|| Error::UnknownApp(id.clone()))?.clone();
        let releases = self.workloads.get(id).map(Workload::releases);
        if releases.is_some_and(|releases| releases.conditions.are_limiting()) {
            self.workloads.promote(id, &mut self.round, &mut self.cluster.peerings);
        } else if self.catalog.handovers.awaited_by(id).is_some() {
            self.catalog.end_handover(id, &mut self.round);
        } else {
            return Err(Error::NothingToPromote(id.clone()));
        }

        Ok(match self.deployments.of(id) {
            Some(running) => running.plan().id,
            None => self.begin_deployment(Plan::follow(&app, self.round.time())),
        })
    }

    /// Stores the definitions of a plan, and starts its deployment. `force` takes its apps out of
    /// the deployments that have locked them, and confirms the harms of a request to `/v2`. The
    /// scheduler must not have changed since [`plan`](Self::plan).
    pub fn deploy(&mut self, now: Now, plan: Plan, force: bool) -> Result<Arc<Plan>, Error> {
        self.round.now = now;
        plan.check_images()?;

        let conflicts = self.conflicts(&plan);
        let only_joins = plan.apps.keys().all(|id| self.deployments.of(id).is_some());
        let Scheduler { catalog, deployments, projects, workloads, round, .. } = self;
        catalog.purge_removed(round, |id| may_return(id, workloads, deployments, projects));

        if !force && let Some(record) = self.blocking_release(&plan) {
            let author = record.release.author.clone();
            let running = record.pending.iter().filter_map(|id| self.deployments.of(id));
            let ids = BTreeSet::from_iter(running.map(|deployment| deployment.plan().id));
            let deployments = ids.into_iter().collect();
            return Err(Error::Releasing { release: record.id(), author, deployments });
        }
        if !force && plan.apps.keys().any(|id| self.is_locked(id, &plan)) {
            return Err(Error::Locked(conflicts.into_iter().collect()));
        }
        if plan.is_native || !force {
            plan.confirmation.check(&plan.harms)?;
        }
        if conflicts.is_empty() && !only_joins {
            self.check_deployments(&plan)?;
        }
        self.check_storage(&plan)?;

        let reason = if plan.reverts.is_some() {
            "a user rolled it back"
        } else if force {
            "a forced change replaced it"
        } else {
            "a later change replaced it"
        };
        if plan.destroys_volumes || plan.removal.is_some() {
            for id in plan.apps.keys() {
                self.kill_strays(id);
            }
        }
        let plan = self.start(plan, reason);
        self.settle();

        if !plan.deleted_volumes().is_empty() {
            self.delete_volumes_of(&plan);
        }
        Ok(plan)
    }

    /// Deletes the volumes whose last users a plan has removed.
    fn delete_volumes_of(&mut self, plan: &Plan) {
        let ids = Vec::from_iter(plan.deleted_volumes().iter().map(|volume| volume.id().clone()));
        let author = plan.release.as_ref().and_then(|release| release.author.as_deref());

        let description = Description::of_volumes(&ids, "deleted", &self.volumes);
        let leaving = plan.apps.keys().cloned().collect();
        if volume_requests::delete(
            &ids,
            &leaving,
            &self.sets,
            &self.workloads,
            &mut self.round.store,
            &mut self.cluster,
            &mut self.volumes,
        )
        .is_ok()
        {
            description.record(author, &self.catalog, &mut self.round);
        }
        self.settle();
    }

    /// Carries out a command, and returns the apps that it has changed.
    pub fn execute(
        &mut self,
        now: Now,
        command: Command,
        author: Option<&str>,
        confirmation: &Confirmation,
    ) -> Result<Vec<PathId>, Error> {
        self.round.now = now;
        confirmation.check(&self.harms_of(&command)?)?;
        let description = Description::of(&command, &self.deployments, &self.volumes);

        match command {
            Command::Cancel(id) => self.cancel(id)?,
            Command::Adopt(id) => self.adopt(&id)?,
            Command::Discard(id) => self.discard(&id)?,
            Command::DeleteKeptVolumes(app) => {
                self.delete_volumes(&volume_requests::kept_of(&app, &self.volumes)?)?;
            }
            Command::DeleteVolumes(ids) => self.delete_volumes(&ids)?,
            Command::KeepVolumes(ids, listing) => {
                let Scheduler { sets, workloads, round, cluster, volumes, .. } = self;
                volume_requests::choose(&ids, &listing, sets, workloads, round, cluster, volumes)?;
                let (operations, mut parts) = self.operations_mut();
                operations.note_choice(&ids, &mut parts);
            }
            Command::Replace { app, index } => {
                let replacement = self.plan_replacement(&app, index)?;
                let Scheduler { sets, workloads, round, cluster, volumes, .. } = self;
                replacement.carry_out(sets, workloads, round, cluster, volumes);
            }
            Command::Kill { instances, wipe } => self.kill(&instances, wipe)?,
            Command::Assign { name, role, force } => self.assign(&name, role, force)?,
            Command::Free { claim, force } => self.free(&claim, force)?,
            Command::ConfigureRouters { settings, force } => {
                self.configure_routers(settings, force)?
            }
            Command::ResetDelay(id) => {
                self.command(&id, |app, round, _, _| app.reset_failures(round))?;
            }
            Command::Promote(id) => _ = self.end_wait(&id)?,
            Command::Rebalance(id) => {
                let outcome = match self.deployments.of(&id) {
                    Some(_) => Err(Immovable::Deploying),
                    None => self
                        .command(&id, |app, round, cluster, _| {
                            app.rebalance(round, &cluster.engine)
                        })?
                        .unwrap_or(Err(Immovable::Unsettled)),
                };
                outcome.map_err(|reason| Error::NotRebalanceable(id, reason))?;
            }
            Command::StartRun(id, request) => self.start_run(id, request)?,
            Command::StopRun(id, number) => {
                let outcome = self.command(&id, |job, round, cluster, volumes| {
                    job.stop_run(number, round, cluster, volumes)
                })?;
                outcome.ok_or(Error::NotAJob(id))??;
            }
            Command::KeepAlive(id) => {
                _ = self.command(&id, |job, round, _, _| job.keep_alive(round))?
            }
            Command::RemoveBackupStorage(role) => {
                self.operations.remove_storage(&role, author, &mut self.round)?;
            }
            Command::ContinueCopy(id) => self.operations.continue_copy(&id)?,
            Command::ConfirmCopy(id) => {
                let (operations, mut parts) = self.operations_mut();
                operations.confirm_copy(&id, &mut parts)?;
            }
            Command::FailCopy { id, cause } => {
                let (operations, mut parts) = self.operations_mut();
                operations.fail_copy(&id, &cause, &mut parts)?;
            }
            Command::CancelOperation(id) => {
                let (operations, mut parts) = self.operations_mut();
                operations.cancel(&id, author, &mut parts)?;
            }
            Command::StopRuns(id) => {
                self.command(&id, Workload::stop_runs)?.ok_or(Error::NotAJob(id.clone()))??;
                self.cluster.engine.kill_strays(&id);
            }
        }

        let apps = description.record(author, &self.catalog, &mut self.round);
        self.settle();
        Ok(apps)
    }

    fn start_run(&mut self, id: PathId, StartRun { env }: StartRun) -> Result<(), Error> {
        if self.is_held(&id) {
            return Err(Error::Held(id));
        }
        self.check_run_storage(&id, &env)?;
        self.command(&id, |job, round, _, _| job.start_run(env, round))?
            .ok_or(Error::NotAJob(id))?
    }

    /// Validates a request for operations, without changing anything.
    pub fn plan_operations(&self, request: OperationRequest) -> Result<OperationPlan, Error> {
        self.operations.plan(request, self.view())
    }

    /// Starts the operations of a plan, and returns them. The scheduler must not have changed since
    /// [`plan_operations`](Self::plan_operations).
    pub fn start_operations(
        &mut self,
        now: Now,
        plan: OperationPlan,
        author: Option<&str>,
    ) -> Vec<Operation> {
        self.round.now = now;
        let ids = self.operations.start(plan, author, &mut self.round);

        self.settle();
        ids.iter().filter_map(|id| self.operations.describe(id)).collect()
    }

    /// Has agents keep the image that a build task has left in its sandbox. Unless this fails,
    /// [`Effect::ImageKept`](crate::Effect::ImageKept) follows, once for all equal requests.
    pub fn keep_image(&mut self, now: Now, request: KeepImage) -> Result<(), ImageError> {
        self.round.now = now;
        self.images.keep(now, request)?;
        self.settle();
        Ok(())
    }

    /// Keeps an image even if no app uses it, until another image of its name is pinned.
    pub fn pin_image(&mut self, now: Now, image: &BuiltImage) -> Result<KeptImage, ImageError> {
        self.round.now = now;
        let pinned = self.images.pin(image, &mut self.round.store)?;
        self.settle();
        Ok(pinned)
    }

    /// Removes an image that no app uses. `force` gives up the rollbacks that need the image.
    pub fn remove_image(
        &mut self,
        now: Now,
        image: &BuiltImage,
        force: bool,
    ) -> Result<(), ImageError> {
        self.round.now = now;
        self.images.remove(image, force, &mut self.round.store)?;
        self.settle();
        Ok(())
    }

    /// Lowers `instances` by one for each index, and returns the instances that are not already
    /// leaving.
    fn scale_down(
        &self,
        draft: &mut Draft,
        ids: Vec<InstanceId>,
    ) -> Result<Vec<InstanceId>, Error> {
        let mut slots = BTreeSet::new();
        let mut victims = Vec::new();
        for id in ids {
            let instance = self.existing_instance(&id)?;
            let app = draft.existing_app(&id.app)?;
            if app.mezzo.job.is_some() || app.mezzo.instances.is_some() || app.autoscale().is_some()
            {
                let message =
                    format!("'{}' has no fixed number of instances; kill without scale", app.id);
                return Err(Invalid::at("/instances", message).into());
            }
            if app.has_volume_per_replica() {
                let message = format!(
                    "'{}' has a volume per replica, and gives up only its highest index; use \
                     `mezzo app scale`",
                    app.id
                );
                return Err(Invalid::at("/instances", message).into());
            }

            if instance.goal == Goal::Running && slots.insert((id.app.clone(), instance.index)) {
                draft.put(App { instances: app.instances.saturating_sub(1), ..app });
                victims.push(id);
            }
        }
        Ok(victims)
    }

    pub(super) fn finish(&self, mut draft: Draft, mut release: ReleasePlan) -> Result<Plan, Error> {
        let is_pruned = |id| self.projects.is_pruned(id);
        let changes_pruning =
            release.named.iter().any(is_pruned) || !release.pruned.iter().all(is_pruned);
        release.changes_pruning = changes_pruning;

        let carry_over = CarryOver::plan(&mut draft, &self.workloads, &self.volumes)?;
        ProjectMounts::check(&draft, &release.pruned, &self.volumes, &carry_over)?;

        let plan =
            Plan { release: Some(Arc::new(release)), carry_over, ..draft.finish(&self.workloads)? };
        self.check_definitions(&plan)?;
        Ok(plan)
    }

    fn conflicts(&self, plan: &Plan) -> BTreeSet<DeploymentId> {
        let displaced = plan.apps.keys().filter(|id| plan.displaces(id));
        let locking = displaced.filter_map(|id| self.deployments.of(id));
        locking.map(|deployment| deployment.plan().id).chain(plan.reverts).collect()
    }

    /// Starts a plan. The deployments that have locked its apps fail with `reason`.
    pub(super) fn start(&mut self, plan: Plan, reason: &str) -> Arc<Plan> {
        let plan = Arc::new(Plan { id: DeploymentId(self.round.ids.next_uuid().0), ..plan });
        for id in self.conflicts(&plan) {
            let rollback = (plan.reverts == Some(id)).then_some(plan.id);
            self.fail(id, reason, rollback, |app| plan.displaces(app));
        }

        let Scheduler {
            catalog, deployments, projects, workloads, round, cluster, volumes, ..
        } = self;
        plan.carry_over.apply(catalog, workloads, round, cluster, volumes);
        projects.begin(&plan, workloads, &mut round.store);
        catalog.commit(&plan, round, |id| {
            let running = workloads.get(id).into_iter().flat_map(Workload::versions);
            let plans = deployments.of(id).map(RunningDeployment::plan).into_iter().chain([&plan]);
            let planned = plans.flat_map(|plan| plan.apps[id].versions()).flatten();
            running.chain(planned).chain(projects.versions(id)).collect()
        });
        changes::record_plan(&plan, projects, catalog, round);
        for transition in plan.apps.values() {
            announce_health_checks(transition, round);
        }

        let mut victims_by_app = BTreeMap::<_, Vec<_>>::new();
        for id in &plan.victims {
            victims_by_app.entry(&id.app).or_default().push(id);
        }
        self.put_into_effect(&plan);
        for (id, victims) in victims_by_app {
            self.workloads.change(id, |workload| {
                workload.retire(&victims, &mut self.round, &mut self.cluster, &mut self.volumes)
            });
        }

        let plan = self.start_or_join_deployment(plan);
        // The release waits for the unchanged apps that it has taken over, and for no pruned app.
        for id in plan.named() {
            self.round.wakeups.add_app(id);
            if plan.numbered_release().is_some() && self.has_failed_before(id) {
                let reason = format!("{id}: its release has failed before, and is unchanged");
                self.projects.fail(id, &reason, None, false, &mut self.round.store);
            }
        }
        for id in plan.pruned() {
            self.deployments.complete(id, &mut self.round);
        }

        // The releases of a removed project no longer keep the images of its former apps.
        for (group, _) in plan.groups.iter().filter(|(_, group)| group.new.is_none()) {
            self.review_images_within(group);
        }
        plan
    }

    /// Returns whether an app's newest release has not worked, and no deadline will report that.
    fn has_failed_before(&self, id: &PathId) -> bool {
        let Some(releases) = self.workloads.get(id).map(Workload::releases) else { return false };
        releases.conditions.failure.is_some()
            || (!releases.is_proven() && self.deployments.of(id).is_none())
    }

    /// Removes apps whose removal an earlier request has decided. Their volumes are kept.
    pub(super) fn remove_apps(&mut self, mut removed: BTreeSet<PathId>) {
        removed.retain(|id| self.catalog.app(id).is_some());
        for id in &removed {
            self.deployments.complete(id, &mut self.round);
        }

        let mut draft = Draft::new(&self.catalog, &self.round.config, self.round.time());
        let defined = draft.define(Definitions { removed, ..Definitions::default() });
        // No rule forbids a removal.
        if let Ok(plan) = defined.and_then(|()| draft.finish(&self.workloads)) {
            self.start(plan, "one of its apps was pruned");
        }
    }

    /// An app that only gets new settings stays in its running deployment.
    fn start_or_join_deployment(&mut self, plan: Arc<Plan>) -> Arc<Plan> {
        let Some(joined) = plan.apps.keys().find_map(|id| self.deployments.of(id)) else {
            self.deployments.start(&plan, &mut self.round);
            return plan;
        };
        let joined = joined.plan().id;
        for id in plan.apps.keys() {
            self.deployments.rejoin(id);
        }

        let rest = plan.only(|id| self.deployments.of(id).is_none());
        if rest.apps.is_empty() {
            return Arc::new(Plan { id: joined, ..Arc::unwrap_or_clone(plan) });
        }
        self.deployments.start(&Arc::new(rest), &mut self.round);
        plan
    }

    /// Ends a deployment for the apps for which `leaves` is true. Its other unfinished apps
    /// continue in a new deployment.
    pub(super) fn fail(
        &mut self,
        id: DeploymentId,
        reason: &str,
        rollback: Option<DeploymentId>,
        leaves: impl Fn(&PathId) -> bool,
    ) {
        let Scheduler { deployments, workloads, round, cluster, volumes, .. } = self;
        let Some(failed) = deployments.fail(id, reason, rollback, round) else { return };
        let undoes_deletion = rollback.is_some() && failed.plan().may_destroy_volumes();
        for (id, transition) in &failed.plan().apps {
            workloads.change(id, |workload| {
                workload.watch(false, round);
                if transition.new.is_none() && undoes_deletion && leaves(id) {
                    workload.keep_volumes(round, cluster, volumes);
                }
            });
        }

        let remainder = failed.plan().only(|id| failed.pending().contains(id) && !leaves(id));
        if !remainder.apps.is_empty() {
            self.begin_deployment(remainder);
        }
    }

    /// Starts the deployment of a plan whose definitions are already in effect.
    pub(super) fn begin_deployment(&mut self, plan: Plan) -> DeploymentId {
        let plan = Arc::new(Plan { id: DeploymentId(self.round.ids.next_uuid().0), ..plan });
        self.put_into_effect(&plan);
        self.deployments.start(&plan, &mut self.round);
        plan.id
    }

    /// Continues the stored deployments.
    pub(super) fn resume_deployments(&mut self) {
        for plan in Vec::from_iter(self.deployments.iter().map(|stored| stored.plan().clone())) {
            self.put_into_effect(&plan);
        }
    }

    /// Gives the apps of a stored plan their definitions, and starts their deadlines.
    pub(super) fn put_into_effect(&mut self, plan: &Plan) {
        let Scheduler { catalog, workloads, round, cluster, volumes, .. } = self;
        for (id, transition) in &plan.apps {
            if let Some(app) = catalog.app(id) {
                workloads.define(app, transition, round, cluster, volumes);
                workloads.change(id, |workload| workload.watch(true, round));
            } else {
                let goal = if plan.destroys_volumes { Goal::Decommissioned } else { Goal::Kept };
                workloads.remove(id, goal, round, cluster, volumes);
            }
        }
    }

    /// Ends a deployment. Its releases keep their conditions, and removed apps keep their remaining
    /// volumes.
    fn cancel(&mut self, id: DeploymentId) -> Result<(), Error> {
        let plan = self.deployments.get(id).ok_or(Error::UnknownDeployment(id))?.plan().clone();
        self.fail(id, "a user cancelled it", None, |_| true);
        for (id, transition) in &plan.apps {
            if transition.new.is_none() && plan.may_destroy_volumes() {
                self.workloads.change(id, |workload| {
                    workload.keep_volumes(&mut self.round, &mut self.cluster, &mut self.volumes)
                });
            }
        }
        Ok(())
    }

    fn delete_volumes(&mut self, ids: &[VolumeId]) -> Result<(), Error> {
        let Scheduler { sets, workloads, round, cluster, volumes, .. } = self;
        let store = &mut round.store;
        volume_requests::delete(ids, &BTreeSet::new(), sets, workloads, store, cluster, volumes)
    }

    fn kill(&mut self, instances: &[InstanceId], wipe: bool) -> Result<(), Error> {
        for id in instances {
            let has_task = self.existing_instance(id)?.has_confirmed_task();
            if wipe {
                drop(self.cluster.grants(&self.volumes).for_wipe(id, has_task)?);
            }
        }

        let Scheduler { workloads, round, cluster, volumes, .. } = self;
        for id in instances {
            workloads.change(&id.app, |workload| workload.kill(id, wipe, round, cluster, volumes));
        }
        Ok(())
    }

    /// Passes a command to an app's workload. Returns `None` if its records are missing.
    fn command<T>(
        &mut self,
        id: &PathId,
        command: impl FnOnce(&mut Workload, &mut Round, &mut Cluster, &mut Volumes) -> T,
    ) -> Result<Option<T>, Error> {
        self.catalog.app(id).ok_or_else(|| Error::UnknownApp(id.clone()))?;
        Ok(self.workloads.change(id, |workload| {
            command(workload, &mut self.round, &mut self.cluster, &mut self.volumes)
        }))
    }

    fn existing_instance(&self, id: &InstanceId) -> Result<&Instance, Error> {
        self.workloads.instance(id).ok_or_else(|| Error::UnknownInstance(id.clone()))
    }
}

fn announce_health_checks(transition: &Transition, round: &mut Round) {
    let [old, new] = [&transition.old, &transition.new]
        .map(|app| app.as_ref().filter(|app| !app.health_checks.is_empty()));
    if old.map(|app| app.config_version()) != new.map(|app| app.config_version()) {
        if let Some(old) = old {
            round.emit(Event::HealthChecksRemoved(old.id.clone()));
        }
        if let Some(new) = new {
            round.emit(Event::HealthChecksAdded(new.clone()));
        }
    }
}
