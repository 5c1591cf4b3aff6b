//! Rollbacks of apps and returns of projects, on request or after a failure.
//!
//! A rollback of an app undoes its unfinished update, or else returns to the release that worked
//! before. It has no canaries, runs no job, and is never rolled back itself. It also brings back
//! the routes and aliases that an unfinished release has removed, unless that change involves other
//! apps.
//!
//! If one app of a file without a common group fails, the other apps continue in a new deployment.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_apps_model::project::ReleaseId;
use mezzo_apps_model::{App, OnFailure, PathId, Timestamp};

use super::Scheduler;
use crate::chronicle::failures;
use crate::inspection::{
    FailedRelease, InspectedWriter, Inspection, InspectionFindings, InspectionStep,
};
use crate::plan::{MissingImage, Reaction, ReleasePlan};
use crate::planner::{Draft, ProjectReturn};
use crate::projects::{ReleaseRecord, Undo};
use crate::timers::Timer;
use crate::workload::Workload;
use crate::{DeploymentId, Error, Plan, RunningDeployment};

/// Time in which an app with data may not answer its clients yet. Without a health check, it counts
/// as ready as soon as it has started.
const DATABASE_WARM_UP: Duration = Duration::from_secs(60);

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
        let running = self.deployments.of(id).map(RunningDeployment::plan);
        if running.is_some_and(|plan| plan.apps[id].restores.is_some()) {
            return Err(Error::RollingBack(id.clone()));
        }

        // An old record also lists the versions that differ only in their settings.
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
        self.project_return(target, &way_back, with_data, &InspectionFindings::default())?
            .write(draft, release)?;

        let mut returning = way_back.keys().filter(|id| !release.stayed.contains_key(id));
        Ok(returning.find_map(|id| self.deployments.of(id)).map(|running| running.plan().id))
    }

    /// Returns the last release that has worked, and differs from the project by more than
    /// restarts.
    pub(super) fn default_target(&self, project: &PathId, with_data: bool) -> Result<u64, Error> {
        let history = self.projects.history(project);
        let is_settled = history.newest().is_some_and(ReleaseRecord::has_succeeded);
        for number in history.default_targets(with_data) {
            let target = ReleaseId { project: project.clone(), number };
            let way_back = history.way_back(number)?;
            let findings = InspectionFindings::default();
            let back = self.project_return(target, &way_back, with_data, &findings)?;
            if !is_settled || !back.has_arrived() {
                return Ok(number);
            }
        }
        Err(Error::NoEarlierRelease(project.clone()))
    }

    fn project_return<'a>(
        &'a self,
        target: ReleaseId,
        way_back: &'a BTreeMap<PathId, Undo>,
        with_data: bool,
        findings: &'a InspectionFindings,
    ) -> Result<ProjectReturn<'a>, Error> {
        ProjectReturn::new(target, way_back, with_data, findings, &self.catalog, &self.workloads)
    }

    /// Reacts to an app that has exceeded `limit`. Its numbered release returns as a whole, if it
    /// can.
    pub(super) fn fail_deployment_of(&mut self, id: &PathId, limit: &str) {
        let Some(deployment) = self.deployments.of(id) else { return };
        let Some(workload) = self.workloads.get(id) else { return };
        let is_postponed = self.inspections.iter().any(|running| running.members.contains(id));
        if !deployment.pending().contains(id) || is_postponed {
            return;
        }
        if !workload.gave_up() && self.has_starting_dependency(workload.app()) {
            self.workloads.change(id, |workload| workload.excuse_failures(&mut self.round));
            return;
        }

        let cause = match workload.cause(self.queue.rejections(id), self.volume_obstacle(id)) {
            Some(cause) => format!("{limit}; {cause}"),
            None => limit.to_owned(),
        };
        let failed_release = workload.app().config_version();
        let failure = workload.last_failure().filter(|failure| failure.version >= failed_release);
        let failed = FailedRelease {
            app: id.clone(),
            release: failed_release,
            reason: format!("{id}: {cause}"),
            task: failure.map(|failure| failure.task_id.clone()),
            is_only_unhealthy: workload.is_only_unhealthy(),
        };

        let numbered = self.projects.open_release(id).filter(|record| record.pending.contains(id));
        failures::report_release(
            workload,
            numbered,
            &cause,
            failed.task.is_some(),
            &mut self.round,
        );

        let subjects = self.kept_back_by_data(workload, failed.is_only_unhealthy);
        if subjects.is_empty() {
            return self.react(failed, &InspectionFindings::default());
        }

        let release = self.projects.open_release(id).map(ReleaseRecord::id);
        let candidates = self.writers_beside(id);
        let inspection = Inspection::new(
            failed,
            release,
            candidates,
            &subjects,
            &self.workloads,
            &mut self.round,
        );
        // Such an inspection, for example of a held app, would begin again without end.
        if self.is_overtaken(&inspection) {
            return self.react(inspection.failed, &InspectionFindings::default());
        }

        self.round.wakeups.apps.extend(inspection.members.iter().cloned());
        self.inspections.push(inspection);
    }

    /// Returns the numbered release that is to blame for an app's failure, because it has given new
    /// code to that app.
    fn blamed_release(&self, workload: &Workload) -> Option<&ReleaseRecord> {
        let record = self.projects.open_release(workload.id())?;
        (is_new(workload) && record.pending.contains(workload.id())).then_some(record)
    }

    fn pauses_on_failure(&self, workload: &Workload) -> bool {
        workload.app().mezzo.on_failure == Some(OnFailure::Pause)
            || self
                .blamed_release(workload)
                .is_some_and(|blamed| blamed.reaction == Reaction::Pause)
    }

    /// Returns the apps that an app's failure would take back if their volumes were unchanged.
    fn kept_back_by_data(&self, workload: &Workload, is_only_unhealthy: bool) -> BTreeSet<PathId> {
        let has_used_data =
            workload.releases().release_on_data().is_some() && workload.app().mezzo.job.is_none();
        // An unhealthy instance may be migrating, so it keeps running unless a site is down for it.
        let is_site_down =
            !workload.app().mezzo.routes.is_empty() && !workload.has_ready_instance();
        let keeps_running = is_only_unhealthy && !(has_used_data && is_site_down);
        if keeps_running || !is_new(workload) || self.pauses_on_failure(workload) {
            return BTreeSet::new();
        }

        let mut apps = BTreeSet::from_iter(has_used_data.then(|| workload.id().clone()));
        if let Some(record) = self.blamed_release(workload).filter(|record| record.can_return()) {
            let findings = InspectionFindings::default();
            let back =
                self.project_return(self.state_before(record), &record.undo, false, &findings);
            apps.extend(back.iter().flat_map(ProjectReturn::staying_for_data));
        }
        apps
    }

    /// Returns the apps that were changed together with an app, and which of them are writers.
    fn writers_beside(&self, id: &PathId) -> BTreeMap<PathId, Option<InspectedWriter>> {
        let planned = self.deployments.of(id).into_iter().flat_map(|running| &running.plan().apps);
        let mut earlier = BTreeMap::from_iter(planned.map(|(id, app)| (id, app.stable.clone())));
        // A deployment loses the apps that are complete when another of its apps fails.
        for (id, undo) in self.projects.open_release(id).into_iter().flat_map(|open| &open.undo) {
            let version = undo.version();
            earlier.insert(id, version.and_then(|version| self.catalog.app_version(id, version)));
        }

        let writer = |id, earlier| InspectedWriter::of(self.workloads.get(id)?, earlier);
        earlier.into_iter().map(|(id, earlier)| (id.clone(), writer(id, earlier))).collect()
    }

    /// Returns whether an inspection keeps an app from starting and replacing instances.
    pub(super) fn is_inspected(&self, id: &PathId) -> bool {
        self.inspections.iter().any(|inspection| inspection.freezes(id))
    }

    /// Advances the inspections. Returns whether an app must be examined again.
    pub(super) fn review_inspections(&mut self) -> bool {
        for position in 0..self.inspections.len() {
            let step = if self.is_overtaken(&self.inspections[position]) {
                None
            } else {
                Some(self.inspections[position].advance(
                    &self.workloads,
                    &mut self.round,
                    self.images.view(),
                ))
            };

            match step {
                Some(InspectionStep::Wait) => continue,
                Some(InspectionStep::Choose) => self.stop_returning_writers(position),
                Some(InspectionStep::Conclude) => {
                    let inspection = self.end_inspection(position);
                    let findings = inspection.findings();
                    self.react(inspection.failed, &findings);
                }
                None => _ = self.end_inspection(position),
            }
            return true;
        }
        false
    }

    /// Returns whether a request has changed the subject of an inspection. A failure that remains
    /// begins a new inspection.
    fn is_overtaken(&self, inspection: &Inspection) -> bool {
        let FailedRelease { app, release, .. } = &inspection.failed;
        !self.is_pending(app)
            || self.catalog.app(app).is_none_or(|app| app.config_version() != *release)
            || self.projects.open_release(app).map(ReleaseRecord::id) != inspection.release
            || !inspection.is_current(&self.workloads, &self.cluster.engine)
    }

    fn stop_returning_writers(&mut self, position: usize) {
        // An app that stays can make further apps stay.
        loop {
            let inspection = &self.inspections[position];
            let returning = self.returning_apps(&inspection.failed, &inspection.findings());
            if !self.inspections[position].spare_writers(
                &returning,
                &self.workloads,
                &self.cluster.engine,
            ) {
                break;
            }
        }
        self.inspections[position].stop_writers(
            &mut self.workloads,
            &mut self.round,
            &mut self.cluster,
            &mut self.volumes,
        );
    }

    fn end_inspection(&mut self, position: usize) -> Inspection {
        let inspection = self.inspections.remove(position);
        self.round.set_timer(Timer::Inspection(inspection.failed.app.clone()), None);
        self.round.wakeups.apps.extend(inspection.members.iter().cloned());
        inspection
    }

    /// Returns the apps that would leave their releases if these findings were final.
    fn returning_apps(
        &self,
        failed: &FailedRelease,
        findings: &InspectionFindings,
    ) -> BTreeSet<PathId> {
        let id = &failed.app;
        let deployment = self.deployments.of(id);
        let (Some(deployment), Some(workload)) = (deployment, self.workloads.get(id)) else {
            return BTreeSet::new();
        };
        if failed.keeps_running(findings) {
            return BTreeSet::new();
        }

        if let Some(record) = self.blamed_release(workload).filter(|record| record.can_return())
            && let Ok(plan) = self.plan_automatic_return(record, deployment, findings)
            && let Some(release) = plan.numbered_release()
        {
            let returning = record.undo.keys().filter(|id| !release.stayed.contains_key(id));
            return returning.cloned().collect();
        }
        let rollback = self.plan_automatic_rollback(deployment, workload);
        rollback.ok().flatten().map(|_| id.clone()).into_iter().collect()
    }

    /// Takes back as much of a failed release as the `findings` about its data allow.
    fn react(&mut self, failed: FailedRelease, findings: &InspectionFindings) {
        let keeps_running = failed.keeps_running(findings);
        let FailedRelease { app: ref id, release, mut reason, task, .. } = failed;
        let Some(deployment) = self.deployments.of(id) else { return };
        let Some(workload) = self.workloads.get(id) else { return };
        let is_new = is_new(workload);
        let pauses = self.pauses_on_failure(workload);

        // The instance may be in the middle of a long migration, so nothing stops it.
        if !pauses && keeps_running {
            let failed = deployment.plan().id;
            reason += &findings.suffix(id);
            reason += "; the instances keep running, and the release continues when they are ready";
            self.projects.fail(id, &reason, task, is_new, &mut self.round.store);
            self.workloads.continue_rollbacks_after(
                id,
                &mut self.round,
                &mut self.cluster.peerings,
            );
            self.fail(failed, &reason, None, |app| app == id);
            return;
        }

        let mut whole_return = None;
        let record = self.blamed_release(workload);
        if !pauses && let Some(record) = record.filter(|record| record.can_return()) {
            match self.plan_automatic_return(record, deployment, findings) {
                Ok(plan) => whole_return = Some(plan).filter(|plan| !plan.is_empty()),
                Err(error) => reason += &format!("; the release cannot return as a whole: {error}"),
            }
        }

        self.projects.fail(id, &reason, task, pauses && is_new, &mut self.round.store);
        if let Some(plan) = whole_return {
            self.start(plan, &reason);
            for inspected in findings.unchanged() {
                self.workloads.change(inspected, |workload| {
                    workload.keep_stopped(&mut self.round, &mut self.cluster.peerings)
                });
            }
        }
        if self.catalog.app(id).is_some_and(|app| app.config_version() == release) {
            self.fail_alone(id, reason, pauses, findings);
        }
    }

    /// Returns whether an app was allowed to start before a dependency that is still not ready.
    /// Many servers exit until their database answers, which is no fault of their release.
    fn has_starting_dependency(&self, app: &App) -> bool {
        let mut awaited = app.mezzo.await_only_start.intersection(&app.dependencies);
        app.mezzo.job.is_none() && awaited.any(|id| self.is_starting(id))
    }

    /// Returns whether another app of the same deployment is not ready, or is a database that has
    /// only just started.
    pub(super) fn has_starting_peer(&self, id: &PathId) -> bool {
        let Some(app) = self.catalog.app(id) else { return false };
        let is_warming_up = |peer: &Workload| {
            let mut starts = peer.instances().filter_map(|instance| instance.task.started_at);
            peer.app().has_data()
                && peer.app().mezzo.job.is_none()
                && peer.app().volume_written_with(app).is_none()
                && starts.any(|start| self.round.time().since(start) < DATABASE_WARM_UP)
        };

        let planned = self.deployments.of(id).into_iter().flat_map(|own| own.plan().apps.keys());
        let mut peers = planned.filter(|peer| *peer != id);
        peers.any(|peer| {
            self.is_starting(peer) || self.workloads.get(peer).is_some_and(is_warming_up)
        })
    }

    fn is_starting(&self, id: &PathId) -> bool {
        self.is_pending(id)
            && self.workloads.get(id).is_some_and(|workload| {
                workload.releases().conditions.is_empty()
                    && workload.expected() > 0
                    && !workload.has_ready_instance()
            })
    }

    /// Returns the release to which a failed release returns.
    fn state_before(&self, record: &ReleaseRecord) -> ReleaseId {
        let ReleaseId { project, number } = record.id();
        ReleaseId { number: self.projects.history(&project).state_before(number), project }
    }

    fn plan_automatic_return(
        &self,
        record: &ReleaseRecord,
        failed: &RunningDeployment,
        findings: &InspectionFindings,
    ) -> Result<Plan, Error> {
        let message = Some(format!("release {} has failed", record.release.number));
        let mut draft = Draft::new(&self.catalog, &self.round.config, self.round.time());
        let mut release = ReleasePlan { message, ..ReleasePlan::default() };
        self.project_return(self.state_before(record), &record.undo, false, findings)?
            .write(&mut draft, &mut release)?;
        if let Some(missing) = MissingImage::find_all(&draft, self.images.view())?.first() {
            return Err(missing.refusal());
        }

        Ok(Plan {
            reverts: Some(failed.plan().id),
            is_native: true,
            ..self.finish(draft, release)?
        })
    }

    /// Pauses, rolls back or ends the deployment of one app.
    fn fail_alone(
        &mut self,
        id: &PathId,
        mut reason: String,
        pauses: bool,
        findings: &InspectionFindings,
    ) {
        let Some(deployment) = self.deployments.of(id) else { return };
        let Some(workload) = self.workloads.get(id) else { return };
        let failed = deployment.plan().id;

        // Scaling and rollbacks are not undone, and a job may have done a part of its work.
        let releases = workload.releases();
        let settings = &workload.app().mezzo;
        if releases.is_proven() || releases.is_rollback() || settings.job.is_some() {
            self.workloads.continue_rollbacks_after(
                id,
                &mut self.round,
                &mut self.cluster.peerings,
            );
            self.fail(failed, &reason, None, |app| app == id);
            return;
        }

        let has_used_data = releases.release_on_data().is_some() && !findings.is_unchanged(id);
        if has_used_data {
            reason += &format!(
                "; the new release has used the app's data{}, so only `mezzo app rollback {id}` starts the old release on that data",
                findings.suffix(id)
            );
        }
        if has_used_data || pauses {
            self.workloads.change(id, |workload| {
                workload.pause(reason, &mut self.round, &mut self.cluster.peerings)
            });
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
        failed: &RunningDeployment,
        workload: &Workload,
    ) -> Result<Option<Plan>, Error> {
        // Adopted instances may be newer than the stable definition.
        if workload.instances().any(|instance| instance.is_foreign) {
            return Ok(None);
        }
        let Some(stable) = workload.releases().stable() else { return Ok(None) };
        let Some(app) = self.catalog.app(workload.id()) else { return Ok(None) };
        let mut draft = Draft::new(&self.catalog, &self.round.config, self.round.time());
        draft.put_back(stable, app);
        let message = Some("automatic rollback".to_owned());
        let release = ReleasePlan { message, ..ReleasePlan::default() };
        Ok(Some(Plan { reverts: Some(failed.plan().id), ..self.finish(draft, release)? }))
    }
}

/// Returns whether an app's newest release has yet to work, and is no rollback.
fn is_new(workload: &Workload) -> bool {
    !workload.releases().is_proven() && !workload.releases().is_rollback()
}
