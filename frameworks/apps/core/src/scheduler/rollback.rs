//! Rollbacks of single apps, on request or after a failure. They change neither other apps nor the
//! number of instances.

use std::collections::BTreeSet;

use mezzo_apps_model::{Invalid, OnFailure, PathId, Timestamp};

use super::Scheduler;
use crate::plan::Draft;
use crate::workload::Workload;
use crate::{Action, ActionKind, Deployment, DeploymentId, Error, Plan, Transition};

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
        if let Some(app) =
            self.workloads.waiting_for(id).iter().find(|app| app.parent() == id.parent())
        {
            let rule = format!(
                "'{app}' would be deployed without this job's run; roll back or remove that app first"
            );
            return Err(Invalid::at("/id", rule).into());
        }

        let running = self.deployments.of(id).map(Deployment::plan);
        // The configuration that the running rollback leaves still counts as stable.
        if version.is_none() && running.is_some_and(|plan| plan.apps[id].restores.is_some()) {
            return Err(Error::RollingBack(id.clone()));
        }

        let workload = self.workloads.get(id);
        let stable = workload.and_then(Workload::stable).filter(|stable| {
            stable.config_version() != current.config_version()
                || !stable.same_configuration(&current)
        });
        let wanted = version
            .or(stable.map(|stable| stable.version))
            .or(workload.and_then(Workload::previous))
            .ok_or_else(|| Error::NothingToRollBack(id.clone()))?;

        let former = self.catalog.app_version(id, wanted);
        let former = former.ok_or_else(|| Error::UnknownVersion(id.clone(), wanted))?;
        draft.put_back(&former, self.instances_after_rollback(&current, &former));

        let undone = running.filter(|plan| {
            let old = plan.apps[id].old.as_ref();
            let is_release = old.is_some_and(|old| !old.same_configuration(&current));
            version.is_none() && (stable.is_some() || is_release)
        });
        Ok(undone.map(|plan| plan.id))
    }

    /// Pauses, rolls back or ends the deployment of an app that has exceeded `limit`.
    pub(super) fn fail_deployment_of(&mut self, id: &PathId, limit: &str) {
        let Some(deployment) = self.deployments.of(id) else { return };
        let Some(workload) = self.workloads.get(id) else { return };
        if !deployment.pending().contains(id) {
            return;
        }

        let reason = match workload.cause(self.queue.rejections(id), &self.cx) {
            Some(cause) => format!("{id}: {limit}; {cause}"),
            None => format!("{id}: {limit}"),
        };
        let failed = deployment.plan().id;

        // A rollback would let the job's dependents continue.
        if workload.app().mezzo.job.is_some() {
            self.fail(failed, &reason, None, |app| app == id);
            return;
        }
        if workload.app().mezzo.on_failure == Some(OnFailure::Pause) && !workload.is_proven() {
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

    /// Undoes a failed release. Scaling is not undone, and an app that never worked stays, so that
    /// users can inspect it. Fails if the stable definition has become invalid, for example because
    /// its route now belongs to another role.
    fn plan_automatic_rollback(
        &self,
        failed: &Deployment,
        workload: &Workload,
    ) -> Result<Option<Plan>, Error> {
        // Adopted instances may be newer than the stable definition.
        if !workload.is_release() || workload.instances().any(|instance| instance.is_foreign) {
            return Ok(None);
        }
        let Some(stable) = workload.stable() else { return Ok(None) };
        let Some(app) = self.catalog.app(workload.id()) else { return Ok(None) };
        let mut draft = Draft::new(&self.catalog, &self.cx.config, self.cx.time());
        draft.put_back(stable, self.instances_after_rollback(app, stable));
        Ok(Some(Plan { reverts: Some(failed.plan().id), ..self.finish(draft)? }))
    }

    /// Pauses the updates that wait in a failed deployment for the release of an app that leaves
    /// it. Such an update may not work without that release, so a user must decide.
    pub(super) fn pause_dependents(
        &mut self,
        failed: &Deployment,
        leaves: impl Fn(&PathId) -> bool,
    ) {
        let plan = failed.remainder(|_| false);
        let draft = Draft::new(&self.catalog, &self.cx.config, self.cx.time());
        let mut missing = BTreeSet::new();
        let mut dependents = Vec::new();
        for Action { kind, app: id } in plan.steps.iter().flatten() {
            let Transition { old, new: Some(app), restores, .. } = &plan.apps[id] else { continue };
            if *kind != ActionKind::Restart && old.is_some() {
                continue;
            }
            // The dependents of such a job wait for its success anyway.
            if leaves(id) && app.mezzo.runs_on_deploy() {
                continue;
            }

            let is_dependent = *kind == ActionKind::Restart
                && draft.prerequisites(id).iter().any(|id| missing.contains(*id));
            if leaves(id) || is_dependent {
                missing.extend(id.ancestors().chain([id.clone()]));
            }
            if is_dependent && !leaves(id) {
                dependents.push((app, *restores));
            }
        }

        for (app, restores) in dependents {
            let workload = self.workloads.get_or_create(app);
            workload.set_target(app, restores, &mut self.cx);
            let reason =
                format!("{}: the update of one of its dependencies did not finish", app.id);
            workload.pause(reason, &mut self.cx);
        }
    }
}
