//! Rollbacks of apps and returns of projects, on request or after a failure.

use mezzo_apps_model::project::ReleaseId;
use mezzo_apps_model::{App, OnFailure, PathId, Timestamp};

use super::Scheduler;
use crate::chronicle::failures;
use crate::plan::{Draft, MissingImage, ProjectReturn, ReleasePlan};
use crate::projects::{Reaction, Record};
use crate::workload::Workload;
use crate::{Deployment, DeploymentId, Error, Plan};

impl Scheduler {
    /// Plans a rollback on request. Returns the running deployment that it undoes, which therefore
    /// needs no force.
    pub(super) fn roll_back_app(
        &self,
        draft: &mut Draft,
        id: &PathId,
        version: Option<Timestamp>,
    ) -> Result<Option<DeploymentId>, Error> {
        let current = draft.existing_app(id)?;
        if let Some(version) = version {
            let former = self.catalog.app_version(id, version);
            draft.put_back(
                &*former.ok_or_else(|| Error::UnknownVersion(id.clone(), version))?,
                &current,
            );
            return Ok(None);
        }

        let nothing = || Error::NothingToRollBack(id.clone());
        let releases = self.workloads.get(id).ok_or_else(nothing)?.releases();
        let running = self.deployments.of(id).map(Deployment::plan);
        if running.is_some_and(|plan| plan.apps[id].restores.is_some()) {
            return Err(Error::RollingBack(id.clone()));
        }

        // Mezzo 0.2 also lists the versions that differ only in their settings.
        let former = (releases.rollback_targets().into_iter())
            .filter_map(|version| self.catalog.app_version(id, version))
            .find(|old| !releases.is_proven() || !old.same_release(&current));
        draft.put_back(&*former.ok_or_else(nothing)?, &current);

        let undone = running.filter(|plan| !releases.is_proven() || !plan.apps[id].keeps_release());
        Ok(undone.map(|plan| plan.id))
    }

    /// Plans the return of a project on request. Returns a running deployment that it undoes.
    pub(super) fn roll_back_project(
        &self,
        draft: &mut Draft,
        release: &mut ReleasePlan,
        project: PathId,
        number: Option<u64>,
        with_data: bool,
    ) -> Result<Option<DeploymentId>, Error> {
        let number = match number {
            Some(number) => number,
            None => self.default_target(&project, with_data)?,
        };
        let way_back = self.projects.history(&project).way_back(number)?;
        let target = ReleaseId { project, number };
        ProjectReturn::new(target, &way_back, with_data, &self.catalog, &self.workloads)?
            .write(draft, release)?;

        let mut returning = way_back.keys().filter(|id| !release.stayed.contains_key(id));
        Ok(returning.find_map(|id| self.deployments.of(id)).map(|running| running.plan().id))
    }

    /// Returns the last release that has worked, and differs from the project by more than
    /// restarts.
    pub(super) fn default_target(&self, project: &PathId, with_data: bool) -> Result<u64, Error> {
        let history = self.projects.history(project);
        let is_settled = history.newest().is_some_and(Record::has_succeeded);
        for number in history.default_targets(with_data) {
            let target = ReleaseId { project: project.clone(), number };
            let way_back = history.way_back(number)?;
            let back =
                ProjectReturn::new(target, &way_back, with_data, &self.catalog, &self.workloads)?;
            if !is_settled || !back.has_arrived() {
                return Ok(number);
            }
        }
        Err(Error::NoEarlierRelease(project.clone()))
    }

    /// Reacts to an app that has exceeded `limit`. Its numbered release returns as a whole, if it
    /// can.
    pub(super) fn fail_deployment_of(&mut self, id: &PathId, limit: &str) {
        let Some(deployment) = self.deployments.of(id) else { return };
        let Some(workload) = self.workloads.get(id) else { return };
        if !deployment.pending().contains(id) {
            return;
        }
        if !workload.gave_up() && self.has_starting_dependency(workload.app()) {
            self.workloads.change(id, |workload| workload.excuse_failures(&mut self.cx));
            return;
        }

        let cause = match workload.cause(self.queue.rejections(id), self.volume_obstacle(id)) {
            Some(cause) => format!("{limit}; {cause}"),
            None => limit.to_owned(),
        };
        let mut reason = format!("{id}: {cause}");
        let releases = workload.releases();
        let failed_release = workload.app().config_version();
        let failure = workload.last_failure().filter(|failure| failure.version >= failed_release);
        let task = failure.map(|failure| failure.task_id.clone());

        let numbered = self.projects.open_release(id).filter(|record| record.pending.contains(id));
        failures::report_release(workload, numbered, &cause, task.is_some(), &mut self.cx);

        // The release is to blame only for the apps to which it has given new code.
        let is_new = !releases.is_proven() && !releases.is_rollback();
        let record = if is_new { numbered } else { None };
        let pauses = workload.app().mezzo.on_failure == Some(OnFailure::Pause)
            || record.is_some_and(|record| record.reaction == Reaction::Pause);

        // The instance may be in the middle of a long migration, so nothing stops it.
        if !pauses && workload.is_only_unhealthy() {
            let failed = deployment.plan().id;
            reason += "; the instances keep running, and the release continues when they are ready";
            self.projects.fail(id, &reason, task, is_new, &mut self.cx.store);
            self.workloads.continue_rollbacks_after(id, &mut self.cx);
            self.fail(failed, &reason, None, |app| app == id);
            return;
        }

        let mut whole_return = None;
        if !pauses && let Some(record) = record.filter(|record| record.can_return()) {
            match self.plan_automatic_return(record, deployment) {
                Ok(plan) => whole_return = Some(plan).filter(|plan| !plan.is_empty()),
                Err(error) => reason += &format!("; the release cannot return as a whole: {error}"),
            }
        }

        self.projects.fail(id, &reason, task, pauses && is_new, &mut self.cx.store);
        if let Some(plan) = whole_return {
            self.start(plan, &reason);
        }
        if self.catalog.app(id).is_some_and(|app| app.config_version() == failed_release) {
            self.fail_alone(id, reason, pauses);
        }
    }

    /// Returns whether an app was allowed to start before a dependency that is still not ready.
    /// Many servers exit until their database answers, which is no fault of their release.
    fn has_starting_dependency(&self, app: &App) -> bool {
        let is_starting = |other: &Workload| {
            self.is_pending(other.id())
                && other.releases().conditions.is_empty()
                && other.expected() > 0
                && !other.has_ready_instance()
        };
        let awaited = app.mezzo.await_only_start.intersection(&app.dependencies);
        app.mezzo.job.is_none() && awaited.filter_map(|id| self.workloads.get(id)).any(is_starting)
    }

    fn plan_automatic_return(&self, record: &Record, failed: &Deployment) -> Result<Plan, Error> {
        let ReleaseId { project, number } = record.id();
        let message = Some(format!("release {number} has failed"));
        let target =
            ReleaseId { number: self.projects.history(&project).state_before(number), project };

        let mut draft = Draft::new(&self.catalog, &self.cx.config, self.cx.time());
        let mut release = ReleasePlan { message, ..ReleasePlan::default() };
        ProjectReturn::new(target, &record.undo, false, &self.catalog, &self.workloads)?
            .write(&mut draft, &mut release)?;
        if let Some(missing) = MissingImage::find_all(&draft, self.cx.images.view())?.first() {
            return Err(missing.refusal());
        }

        Ok(Plan {
            reverts: Some(failed.plan().id),
            is_native: true,
            ..self.finish(draft, release)?
        })
    }

    /// Pauses, rolls back or ends the deployment of one app.
    fn fail_alone(&mut self, id: &PathId, mut reason: String, pauses: bool) {
        let Some(deployment) = self.deployments.of(id) else { return };
        let Some(workload) = self.workloads.get(id) else { return };
        let failed = deployment.plan().id;

        // Scaling and rollbacks are not undone, and a job may have done a part of its work.
        let releases = workload.releases();
        let settings = &workload.app().mezzo;
        if releases.is_proven() || releases.is_rollback() || settings.job.is_some() {
            self.workloads.continue_rollbacks_after(id, &mut self.cx);
            self.fail(failed, &reason, None, |app| app == id);
            return;
        }

        let has_used_data = releases.release_on_data().is_some();
        if has_used_data {
            reason += &format!(
                "; the new release has used the app's data, so only `mezzo app rollback {id}` starts the old release on that data"
            );
        }
        if has_used_data || pauses {
            self.workloads.change(id, |workload| workload.pause(reason, &mut self.cx));
            return;
        }

        match self.plan_automatic_rollback(deployment, workload) {
            Ok(Some(rollback)) => {
                self.start(rollback, &reason);
            }
            Ok(None) => self.fail(failed, &reason, None, |app| app == id),
            Err(error) => {
                let reason = format!("{reason}; it cannot be rolled back: {error}");
                self.fail(failed, &reason, None, |app| app == id);
            }
        }
    }

    /// Undoes a failed release. An app that never worked stays, so that
    /// users can inspect it. Fails if the stable definition has become invalid, for example because
    /// its route now belongs to another role.
    fn plan_automatic_rollback(
        &self,
        failed: &Deployment,
        workload: &Workload,
    ) -> Result<Option<Plan>, Error> {
        // Adopted instances may be newer than the stable definition.
        if workload.instances().any(|instance| instance.is_foreign) {
            return Ok(None);
        }
        let Some(stable) = workload.releases().stable() else { return Ok(None) };
        let Some(app) = self.catalog.app(workload.id()) else { return Ok(None) };
        let mut draft = Draft::new(&self.catalog, &self.cx.config, self.cx.time());
        draft.put_back(stable, app);
        let message = Some("automatic rollback".to_owned());
        let release = ReleasePlan { message, ..ReleasePlan::default() };
        Ok(Some(Plan { reverts: Some(failed.plan().id), ..self.finish(draft, release)? }))
    }
}
