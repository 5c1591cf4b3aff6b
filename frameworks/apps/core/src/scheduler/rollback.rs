//! Rollbacks of single apps, on request or after a failure. They change neither other apps nor
//! settings.

use mezzo_apps_model::{OnFailure, PathId, Timestamp};

use super::Scheduler;
use crate::plan::Draft;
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

    /// Pauses, rolls back or ends the deployment of an app that has exceeded `limit`.
    pub(super) fn fail_deployment_of(&mut self, id: &PathId, limit: &str) {
        let Some(deployment) = self.deployments.of(id) else { return };
        let Some(workload) = self.workloads.get(id) else { return };
        if !deployment.pending().contains(id) {
            return;
        }

        let mut reason = match workload.cause(self.queue.rejections(id)) {
            Some(cause) => format!("{id}: {limit}; {cause}"),
            None => format!("{id}: {limit}"),
        };
        let failed = deployment.plan().id;

        // Scaling and rollbacks are not undone, and a job may have done a part of its work.
        let releases = workload.releases();
        let settings = &workload.app().mezzo;
        if releases.is_proven() || releases.is_rollback() || settings.job.is_some() {
            self.fail(failed, &reason, None, |app| app == id);
            return;
        }

        let has_used_data = releases.release_on_data().is_some();
        if has_used_data {
            reason += &format!(
                "; the new release has used the app's data, so only `mezzo app rollback {id}` starts the old release on that data"
            );
        }
        if has_used_data || settings.on_failure == Some(OnFailure::Pause) {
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
        Ok(Some(Plan { reverts: Some(failed.plan().id), ..self.finish(draft)? }))
    }
}
