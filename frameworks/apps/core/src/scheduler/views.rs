//! Read access for the API.

use std::collections::BTreeSet;
use std::sync::Arc;

use mezzo_apps_model::api;
use mezzo_apps_model::built::{ImageLookup, ImageUsage, KeptImage, LostImage, SourceQuery};
use mezzo_apps_model::project::{Project, ReleaseId};
use mezzo_apps_model::{App, PathId, Stored, Timestamp};
use mezzo_builds::BuiltImage;
use mezzo_harms::{Action, Impact};
use mezzo_toolkit::{Mismatch, Rejections, mark_gone_advice};
use mezzo_types::{AgentId, FrameworkId, Now};

use super::Scheduler;
use super::impact::Forecast;
use crate::projects::ReleaseRecord;
use crate::sets::MountReport;
use crate::volume_writers::Writer;
use crate::words::counted;
use crate::workload::Workload;
use crate::{
    Catalog, DeploymentId, Error, Failure, ImageAgents, Instance, InstanceId, Listing, Plan,
    QueueEntry, RunningDeployment,
};

impl Scheduler {
    /// Returns the id to subscribe with; `None` before the first subscription.
    pub fn framework_id(&self) -> Option<&FrameworkId> {
        self.cluster.engine.framework_id()
    }

    /// Returns the definitions of apps and groups.
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Returns an app's instances that have a task, by index. A removed app has instances until its
    /// tasks have ended.
    pub fn instances<'a>(&'a self, app: &PathId) -> impl Iterator<Item = &'a Instance> + use<'a> {
        self.workloads
            .get(app)
            .into_iter()
            .flat_map(Workload::instances)
            .filter(|instance| !instance.is_idle())
    }

    /// Returns the instances to which an app's routes and names lead.
    pub fn backends<'a>(&'a self, app: &PathId) -> impl Iterator<Item = &'a Instance> + use<'a> {
        let is_backend = self.traffic_rule(app);
        self.instances(app).filter(move |instance| is_backend(instance))
    }

    /// Returns the `lastConfigChangeAt` of an app's old and new release, while the routers should
    /// report their responses.
    pub fn compared(&self, app: &PathId) -> Option<[Timestamp; 2]> {
        self.workloads.get(app)?.compared()
    }

    /// Returns the test that selects an app's [`backends`](Self::backends).
    pub(super) fn traffic_rule(&self, app: &PathId) -> impl Fn(&Instance) -> bool + use<> {
        let routed = || self.instances(app).filter(|instance| instance.is_routed());
        let has_routed = routed().next().is_some();
        // A release that answers with errors gets requests only if no other release can.
        let rejected = self.workloads.get(app).and_then(Workload::rejected_release);
        let avoided =
            rejected.filter(|release| routed().any(|own| own.app.config_version() != *release));

        move |instance| {
            let is_fit = if has_routed { instance.is_routed() } else { instance.is_last_resort() };
            is_fit && Some(instance.app.config_version()) != avoided
        }
    }

    /// Returns an app's instances that have volumes but no task.
    pub fn reservations<'a>(
        &'a self,
        app: &PathId,
    ) -> impl Iterator<Item = &'a Instance> + use<'a> {
        let instances = self.workloads.get(app).into_iter().flat_map(Workload::instances);
        instances.filter(|instance| instance.is_idle() && instance.is_resident())
    }

    /// Returns the instances of all apps that have a task.
    pub fn all_instances(&self) -> impl Iterator<Item = &Instance> {
        self.workloads.iter().flat_map(Workload::instances).filter(|instance| !instance.is_idle())
    }

    /// Returns an instance that has a task or volumes.
    pub fn instance(&self, id: &InstanceId) -> Option<&Instance> {
        self.workloads.instance(id).filter(|instance| !instance.is_idle() || instance.is_resident())
    }

    /// Returns the effects that an operator's action would have on apps. The result names only the
    /// apps and projects that `may_view` accepts.
    pub fn impact(
        &self,
        now: Now,
        action: &Action,
        listing: Option<&Listing>,
        may_view: &dyn Fn(&PathId) -> bool,
    ) -> Impact {
        let Scheduler { workloads, round, cluster, images, .. } = self;
        Forecast {
            scheduler: self,
            workloads,
            round,
            cluster,
            images: images.view(),
            now,
            listing,
            may_view,
        }
        .of(action)
    }

    /// Returns the stored versions of an app, newest first.
    pub fn versions(&self, id: &PathId) -> Vec<api::Version> {
        let records = self.projects.history_of(id).map(|all| Vec::from_iter(all.iter()));
        let failure =
            self.workloads.get(id).filter(|own| own.releases().conditions.failure.is_some());
        let failing = failure.map(|own| own.app().config_version());

        let mut versions = Vec::new();
        let mut oldest_later_release = None;
        for app in self.catalog.versions(id).filter_map(|time| self.catalog.app_version(id, time)) {
            let release = app.config_version();
            // Only a release that has never worked is followed by an older release.
            let is_undone = oldest_later_release.is_some_and(|later| later < release);
            let has_failed_project = records.iter().flatten().any(|record| {
                record.release.time == release && record.release.outcome.is_failure()
            });

            let failed = is_undone || has_failed_project || failing == Some(release);
            let image_gone = self.is_image_gone(id, app.version);
            versions.push(api::Version { version: app.version, failed, image_gone });
            oldest_later_release = oldest_later_release.into_iter().chain([release]).min();
        }
        versions
    }

    /// Returns the images of the definitions that can start without a user's request.
    pub fn needed_images(&self) -> BTreeSet<String> {
        let apps = self.workloads.iter().flat_map(|workload| workload.releases().launchable());
        let mounted = |app: &App| Vec::from_iter(app.volume_images().map(str::to_owned));
        apps.flat_map(|app| [app.pinned_images(), mounted(app)].concat()).collect()
    }

    /// Returns whether no agent keeps a built image of this version of an app.
    fn is_image_gone(&self, id: &PathId, version: Timestamp) -> bool {
        let mut images = self.catalog.built_images(id);
        images.any(|(own, image)| *own == version && self.images.view().is_gone(image))
    }

    /// Returns whether an app has no ready instance, although it is neither stopped, asleep nor
    /// completed.
    pub fn is_down(&self, now: Now, app: &App) -> bool {
        let workload = self.workloads.get(&app.id);
        let should_run = app.mezzo.job.is_none()
            && app.instances > 0
            && !workload.is_some_and(Workload::has_completed);
        let is_asleep =
            workload.is_some_and(|workload| workload.is_sleeping() || workload.has_just_woken(now));
        should_run && !is_asleep && !workload.is_some_and(Workload::has_ready_instance)
    }

    /// Returns whether an app is held, or has fewer ready instances than it should.
    pub fn needs_attention(&self, app: &PathId) -> bool {
        let expected = self.workloads.get(app).map_or(0, Workload::expected);
        let has_doubt = self.volume_report(app).is_some_and(|report| report.doubt().is_some())
            || self.workloads.get(app).is_some_and(|own| {
                !self.volumes.conflicts_of(own.app()).is_empty()
                    || own.wait_for_agents(&self.cluster, &self.volumes).is_some()
            });
        self.is_held(app) || has_doubt || self.ready_count(app) < expected as usize
    }

    /// Returns the number of instances that an app should have now.
    pub fn target(&self, app: &App) -> u32 {
        self.workloads.get(&app.id).map_or(app.instances, Workload::expected)
    }

    /// Returns the number of an app's instances that are shown as ready.
    pub fn ready_count(&self, app: &PathId) -> usize {
        self.instances(app).filter(|instance| instance.is_shown_ready()).count()
    }

    /// Returns the number of an app's tasks that have failed under this leader.
    pub fn failure_total(&self, app: &PathId) -> u64 {
        self.workloads.get(app).map_or(0, Workload::failure_total)
    }

    /// Returns the end of a job's latest successful run.
    pub fn last_success(&self, job: &PathId) -> Option<Timestamp> {
        self.workloads.get(job)?.last_success()
    }

    /// Returns the latest failure of an app's tasks.
    pub fn last_failure(&self, app: &PathId) -> Option<&Failure> {
        self.workloads.get(app)?.last_failure()
    }

    /// Returns the active and the latest ended runs of a job, oldest first.
    pub fn runs(&self, job: &PathId) -> &[api::Run] {
        self.workloads.get(job).map_or(&[], Workload::runs)
    }

    /// Like [`runs`](Self::runs), with the places of the runs that wait. Their reasons name only
    /// jobs that `may_view` accepts.
    pub fn run_statuses(
        &self,
        now: Now,
        job: &App,
        may_view: impl Fn(&PathId) -> bool,
    ) -> Vec<api::Run> {
        let status = |run: &api::Run| self.run_status(now, job, run, &may_view);
        self.runs(&job.id).iter().map(status).collect()
    }

    fn run_status(
        &self,
        now: Now,
        job: &App,
        run: &api::Run,
        may_view: &dyn Fn(&PathId) -> bool,
    ) -> api::Run {
        api::Run { waiting: self.run_wait(now, job, run, may_view), ..run.clone() }
    }

    fn run_wait(
        &self,
        now: Now,
        job: &App,
        run: &api::Run,
        may_view: &dyn Fn(&PathId) -> bool,
    ) -> Option<api::RunWait> {
        let workload = self.workloads.get(&job.id)?;
        let is_due = self.run_queue.is_due(&job.id);
        let earlier = workload.runs().iter().filter(|other| other.number < run.number);
        let previous = earlier.rev().find(|other| other.state == api::RunState::Active);

        let mut ahead = 0;
        let reason = match previous {
            Some(previous) => {
                ahead += workload.queued_runs().position(|queued| queued.number == run.number)?;
                ahead += usize::from(is_due);
                format!("waits for the end of run {}", previous.number)
            }
            None if is_due && run.state == api::RunState::Active => {
                self.describe_gang_wait(now, workload, may_view)
            }
            None => return None,
        };

        if job.gang().is_some() {
            ahead += self.run_queue.count_ahead(job, run.started_at);
        }
        Some(api::RunWait { place: ahead as u32 + 1, reason })
    }

    /// Describes the wait of a gang's due run.
    fn describe_gang_wait(
        &self,
        now: Now,
        gang: &Workload,
        may_view: &dyn Fn(&PathId) -> bool,
    ) -> String {
        let id = gang.id();
        if let Some(earlier) = self.run_queue.predecessor(id) {
            let name = if may_view(earlier) { earlier.as_str() } else { "another job" };
            return format!("waits for the start of an earlier run of {name}");
        }
        if let Some(misfit) = self.run_queue.misfit(id) {
            let remedy = misfit.remedy();
            return format!(
                "lets later runs pass, because it does not fit even if all other jobs end: \
                 {misfit}; {remedy}"
            );
        }

        (self.gang_reservation.describe(
            id,
            may_view,
            &self.workloads,
            &self.round.config,
            &self.cluster.agents,
        ))
        .or_else(|| gang.obstacle(now, self.queue.rejections(id)))
        .unwrap_or_else(|| "waits for resources".to_owned())
    }

    /// Returns the project that is the group `id`, or that holds the app `id`. An app outside of
    /// projects gets the root group, which has no releases.
    pub fn project(&self, id: &PathId) -> Project {
        let holder = self.catalog.app(id).map(|_| self.projects.project_of(id).unwrap_or_default());
        let id = holder.unwrap_or_else(|| id.clone());
        let history = self.projects.history(&id);
        let has_built_images = self.images.view().apps_within(&id).next().is_some();

        let releases = Vec::from_iter(history.iter().map(|record| {
            let mut release = record.release.clone();
            if has_built_images && let Ok(way_back) = history.way_back(release.number) {
                release.image_gone = way_back.iter().any(|(app, undo)| {
                    undo.version().is_some_and(|version| self.is_image_gone(app, version))
                });
            }
            release
        }));

        let inner = self.projects.inner(&id, &self.catalog);
        let rollback_target = self.default_target(&id, false).ok();
        Project { id, releases, inner, rollback_target }
    }

    /// Returns the numbered release that a deployed plan has started, or that its file has joined.
    pub fn release_of_plan(&self, plan: &Plan) -> Option<ReleaseId> {
        let project = plan.release.as_ref()?.project.clone();
        let project = project.or_else(|| self.projects.project_of(plan.apps.keys().next()?))?;
        let started = self
            .projects
            .history(&project)
            .iter()
            .find(|record| record.release.time == plan.version);
        let joined = || plan.named().find_map(|id| self.projects.open_release(id));
        started.or_else(joined).map(ReleaseRecord::id)
    }

    /// Returns the running deployments.
    pub fn deployments(&self) -> impl Iterator<Item = &RunningDeployment> {
        self.deployments.iter()
    }

    /// Returns a running deployment.
    pub fn deployment(&self, id: DeploymentId) -> Option<&RunningDeployment> {
        self.deployments.get(id)
    }

    /// Returns the deployment that has locked an app.
    pub fn deployment_of(&self, app: &PathId) -> Option<&RunningDeployment> {
        self.deployments.of(app)
    }

    /// Returns the state of a deployment that is running, or has recently ended under this leader.
    pub fn deployment_status(&self, id: DeploymentId) -> Option<api::Deployment> {
        let Some(running) = self.deployments.get(id) else {
            return self.deployments.ended(id).cloned();
        };
        let apps = &running.plan().apps;
        // The reason may name only the apps that every reader of this deployment may view.
        let may_view = |other: &PathId| apps.contains_key(other);
        Some(self.status_of(running, apps.keys().cloned().collect(), &may_view))
    }

    /// Returns the latest [`Input::ImageAgents`](crate::Input::ImageAgents).
    pub fn image_agents(&self) -> Option<&ImageAgents> {
        self.images.view().agents()
    }

    /// Returns the image that these sources have given, and the agent with the cache for a build.
    pub fn find_image(&self, now: Now, query: &SourceQuery) -> ImageLookup {
        let deployed = query.app.as_ref().and_then(|id| self.catalog.app(id)).map(Arc::as_ref);
        let mut volume_agents = Vec::new();
        if let Some(app) = deployed.filter(|app| app.has_mounts()) {
            let found =
                (0..app.instances).filter_map(|index| self.volumes.agent_for(app, index).ok()?);
            volume_agents.extend(found.map(|volume_agent| &volume_agent.id));
        }
        self.images.view().find(now.into(), query, deployed, &volume_agents)
    }

    /// Returns a built image. Its best holders come first.
    pub fn kept_image(&self, image: &BuiltImage) -> Option<KeptImage> {
        self.images.view().get(image)
    }

    /// Returns the built images of all roles, by role, name and digest.
    pub fn kept_images(&self) -> impl Iterator<Item = KeptImage> {
        self.images.view().all()
    }

    /// Returns the built images that are degraded or lost.
    pub fn incomplete_images(&self) -> impl Iterator<Item = KeptImage> {
        self.images.view().incomplete()
    }

    /// Returns the built images that apps use and that no agent can serve, including the images
    /// that have no record.
    pub fn lost_images(&self) -> Vec<LostImage> {
        self.images.view().lost()
    }

    /// Returns the built images that have a copy on `agent`, and on no other active agent.
    pub fn images_only_on(&self, agent: &AgentId) -> Vec<KeptImage> {
        self.images.view().only_on(agent)
    }

    /// Returns the size of the built images that count toward the same limit as those of `role`.
    pub fn image_usage(&self, role: &str) -> ImageUsage {
        self.images.view().usage(role)
    }

    /// Returns the same for each top-level role that has built images.
    pub fn image_usages(&self) -> Vec<ImageUsage> {
        self.images.view().usages()
    }

    /// Returns the apps that have instances to launch.
    pub fn queue(&self, now: Now) -> impl Iterator<Item = QueueEntry<'_>> {
        self.queue.iter().filter(|(need, _)| need.count > 0).filter_map(move |(need, offers)| {
            let delay = self.workloads.get(&need.app.id)?.delay(now);
            Some(QueueEntry { app: &need.app, count: need.count, delay, offers })
        })
    }

    /// Returns whether an app waits for offers of any agent that no quota limit is known to
    /// withhold.
    pub fn waits_for_offers(&self, id: &PathId) -> bool {
        if self.volume_report(id).is_some_and(|report| report.has_all_volumes()) {
            return false;
        }

        let is_limited = self.workloads.get(id).and_then(Workload::quota_phrase).is_some();
        let lacks_resources =
            self.queue.get(id).is_some_and(|(need, offers)| self.lacks_resources(need, offers));
        self.cluster.engine.demands.contains(id) && lacks_resources && !is_limited
    }

    /// Returns the status of an app or job, without its routes and thus not yet judged. Its
    /// deployment lists no other apps, and its explanation names only apps that `may_view` accepts.
    pub fn status(
        &self,
        now: Now,
        id: &PathId,
        may_view: impl Fn(&PathId) -> bool,
    ) -> Option<api::AppStatus> {
        let app = self.catalog.app(id)?;
        let workload = self.workloads.get(id);
        let last_failure = self.last_failure(id).cloned();
        let stay = self.projects.history_of(id).and_then(|history| history.stay_of(id));

        Some(api::AppStatus {
            app: App::clone(app),
            state: None,
            hidden_state: None,
            target: self.target(app),
            completed: workload.map_or(0, Workload::completed),
            instances: workload.into_iter().flat_map(Workload::instance_statuses).collect(),
            deployment: self
                .deployments
                .of(id)
                .map(|running| self.status_of(running, vec![id.clone()], &may_view)),
            ready: self.ready_count(id),
            down: self.is_down(now, app),
            unknown: workload.map_or(0, |workload| workload.unknown().count()),
            silent_agents: workload.map(Workload::silent_agents).unwrap_or_default(),
            waiting: self
                .obstacle(now, app, &may_view)
                .or_else(|| self.open_decision(id, &may_view)),
            drain_warning: workload.and_then(Workload::drain_warning),
            cleanup_warning: workload.and_then(Workload::cleanup_warning),
            crash_warning: workload
                .and_then(|workload| workload.crash_warning(&self.round.journal)),
            image_warning: workload.and_then(Workload::image_warning),
            task_lacks_mounts: self.instances(id).any(|instance| instance.task.lacks_mounts),
            stayed: stay.cloned().map(|mut stay| {
                // A migration that was running may have failed since.
                stay.needs_attention |= workload.and_then(Workload::failed_deploy_run).is_some();
                stay
            }),
            sleeping: self.is_sleeping(id),
            autoscale: workload.and_then(|workload| {
                workload.autoscale_status(now, &self.round.config, &self.cluster.engine)
            }),
            rebalance: workload.and_then(Workload::rebalance_status),
            held: self.is_held(id),
            gave_up: workload.is_some_and(Workload::gave_up),
            last_failure: last_failure.map(|Failure { task_id, host, message, time, .. }| {
                api::TaskFailure { task_id, host, message, time }
            }),
            router_port: None,
            routes: Vec::new(),
            route_warning: None,
            last_run: workload
                .and_then(Workload::current_run)
                .map(|run| self.run_status(now, app, run, &may_view)),
            queued_runs: workload.map_or(0, |job| job.queued_runs().count()),
            next_run_at: workload.and_then(Workload::next_run),
        })
    }

    /// Explains why an app has fewer instances than it should. Only the agents that have made
    /// offers are listed. The summary names only apps that `may_view` accepts.
    pub fn explain(
        &self,
        now: Now,
        id: &PathId,
        may_view: impl Fn(&PathId) -> bool,
    ) -> Option<api::Explanation> {
        let app = self.catalog.app(id)?;
        let obstacle = self.obstacle(now, app, &may_view);
        let mut summary = match self.workloads.get(id) {
            Some(workload) => workload.summary(now, obstacle),
            None => obstacle?,
        };
        // While no instance is ready, the summary already names the last failure.
        if let Some(workload) = self.workloads.get(id)
            && workload.has_full_strength()
            && let Some(warning) = workload.crash_warning(&self.round.journal)
        {
            summary += &format!("; the app {warning}");
        }
        if let Some(warning) = self.workloads.get(id).and_then(Workload::image_warning) {
            summary += &format!("; {warning}");
        }
        if self.awaited_image(id).is_none()
            && let Some(loss) = self.images.view().describe_loss(app)
        {
            summary += &format!("; {loss}");
        }
        summary += &self.queue_suffix(id);
        if let Some((_, wait)) = self.wait_for_handover(id, &may_view) {
            summary += &format!("; {wait}");
        }
        if let Some(record) = self.projects.open_release(id)
            && record.release.apps.len() > 1
            && self.workloads.get(id).and_then(Workload::decision_phrase).is_some()
        {
            summary +=
                &format!("; `mezzo app rollback {}` undoes the whole release", record.project);
        }

        let of_set = self.volume_report(id).and_then(|report| report.rejections());
        let rejections =
            of_set.or(self.queue.rejections(id)).into_iter().flat_map(Rejections::iter);
        let cause = |mismatch: &Mismatch| api::Cause {
            phrase: mismatch.cause(),
            remedy: mismatch.remedy().map(str::to_owned),
        };
        let agents = rejections.map(|(_, rejection)| api::AgentReason {
            host: rejection.hostname.clone(),
            reason: Vec::from_iter(rejection.mismatches.iter().map(Mismatch::to_string)).join("; "),
            causes: rejection.mismatches.iter().map(cause).collect(),
        });

        let autoscale = self.workloads.get(id).and_then(|workload| {
            workload.autoscale_status(now, &self.round.config, &self.cluster.engine)
        });
        Some(api::Explanation { summary, agents: agents.collect(), autoscale })
    }

    /// Describes the reservation that a job waits behind, and the job's queued runs.
    fn queue_suffix(&self, id: &PathId) -> String {
        let mut suffix = String::new();
        if let Some((need, offers)) = self.queue.get(id)
            && let Some(effect) = self.gang_reservation.describe_effect(
                &need.app,
                offers,
                &self.round,
                &self.cluster.quotas,
            )
        {
            suffix += &format!("; {effect}");
        }

        let queued = self.workloads.get(id).map_or(0, |job| job.queued_runs().count());
        if queued > 0 {
            suffix += &format!("; {} queued", counted(queued as u32, "further run"));
        }
        suffix
    }

    /// Describes a wait for a user that no deployment reports.
    fn open_decision(&self, id: &PathId, may_view: &dyn Fn(&PathId) -> bool) -> Option<String> {
        if self.deployments.of(id).is_some() {
            return None;
        }
        match self.wait_for_handover(id, may_view) {
            Some((api::DeploymentState::Paused, wait)) => Some(wait),
            _ => self.workloads.get(id)?.decision_phrase(),
        }
    }

    pub(super) fn obstacle(
        &self,
        now: Now,
        app: &App,
        may_view: impl Fn(&PathId) -> bool,
    ) -> Option<String> {
        if let Some(hold) = self.cluster.engine.holds.get(&app.id) {
            return Some(self.describe_hold(&app.id, hold));
        }
        if let Some(shortage) = &self.round.config.disk_shortage {
            return Some(format!(
                "launches are off, because the leading master's disk is full: {shortage}"
            ));
        }
        if self.round.config.no_launches {
            return Some(
                "launches are off, because the scheduler runs with --no-launches".to_owned(),
            );
        }
        if let Err(error) = app.check_expansion() {
            return Some(Error::TooLarge(app.id.clone(), error).to_string());
        }

        if let Some(loss) = self.awaited_image(&app.id) {
            return Some(loss);
        }
        if let Some((_, reason)) = self.wait_for_dependencies(&app.id, &may_view) {
            return Some(reason);
        }

        let workload = self.workloads.get(&app.id);
        let rejections = self.queue.rejections(&app.id);
        if rejections.is_some() && !self.cluster.engine.is_subscribed() {
            return Some(
                "no instance can start, because the scheduler is not connected to a master"
                    .to_owned(),
            );
        }
        if let Some(warning) = workload?.cleanup_warning() {
            return Some(warning);
        }
        if let Some(writer) = workload?.awaited_writer()
            && !workload?.lacks_place()
        {
            return self.describe_writer(writer, may_view);
        }
        if let Some(run) = workload?.first_active_run()
            && let Some(api::RunWait { place, reason }) = self.run_wait(now, app, run, &may_view)
        {
            let number = run.number;
            let role = &app.role;
            return Some(format!("run {number} has place {place} in the role {role}: {reason}"));
        }
        self.volume_obstacle(&app.id).or_else(|| workload?.obstacle(now, rejections))
    }

    /// Describes the wait of an app's instances for a built image that has no record.
    pub(super) fn awaited_image(&self, id: &PathId) -> Option<String> {
        let workload = self.workloads.get(id)?;
        let images = self.images.view();
        if images.knows_all(workload.app()) || workload.need().is_none() {
            return None;
        }
        images.describe_loss(workload.app())
    }

    /// Describes an app's wait for its volumes, or for room beside the volumes of its project.
    pub(super) fn volume_obstacle(&self, id: &PathId) -> Option<String> {
        let workload = self.workloads.get(id)?;
        if let Some(conflict) = self.volumes.conflicts_of(workload.app()).first() {
            let index = conflict.first().key().index.unwrap_or(0);
            return Some(format!(
                "instance {index} cannot start again, because {}",
                conflict.refusal()
            ));
        }
        if let Some(wait) = workload
            .wait_for_agents(&self.cluster, &self.volumes)
            .or_else(|| workload.wait_for_grant(&self.cluster, &self.volumes))
        {
            return Some(wait);
        }
        self.volume_report(id)?.obstacle(self.queue.rejections(id))
    }

    fn volume_report(&self, id: &PathId) -> Option<MountReport<'_>> {
        self.sets.report(self.workloads.get(id)?, &self.round, &self.cluster, &self.volumes)
    }

    fn describe_writer(
        &self,
        writer: &Writer,
        may_view: impl Fn(&PathId) -> bool,
    ) -> Option<String> {
        let Writer { instance: id, volume } = writer;
        let instance = self.workloads.instance(id)?;
        let app = if may_view(&id.app) { id.app.as_str() } else { "another app" };
        let host = instance.agent.name();
        let mut phrase = format!(
            "the next instance waits for the external volume {volume}, to which {app} writes on {host}"
        );
        if instance.is_suspect() {
            phrase += &format!("; if that machine is lost, {}", mark_gone_advice(host));
        }
        Some(phrase)
    }
}

impl Stored for Scheduler {
    fn app(&self, id: &PathId) -> Option<&App> {
        self.catalog.app(id).map(Arc::as_ref)
    }

    fn autoscaled_count(&self, id: &PathId) -> Option<u32> {
        self.workloads.get(id)?.autoscaled_count()
    }

    fn enforces_role(&self, group: &PathId) -> Option<bool> {
        self.catalog.group(group).map(|group| group.settings.enforce_role)
    }
}
