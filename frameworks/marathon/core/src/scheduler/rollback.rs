//! Rollbacks of single apps, on request or after a failure. They change neither other apps nor the number of instances.

use std::collections::BTreeSet;

use mezzo_marathon_model::{OnFailure, PathId, Timestamp};

use super::Scheduler;
use crate::plan::Draft;
use crate::workload::Workload;
use crate::{Deployment, DeploymentId, Error, Plan};

impl Scheduler {
    /// Plans a rollback on request. Returns the running deployment that it undoes, which therefore needs no force.
    pub(super) fn roll_back_app(
        &self,
        draft: &mut Draft,
        id: &PathId,
        version: Option<Timestamp>,
    ) -> Result<Option<DeploymentId>, Error> {
        let current = draft.existing_app(id)?;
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
        draft.put_back(&former, current.instances);

        let undone = self.deployments.of(id).map(Deployment::plan).filter(|plan| {
            let transition = &plan.apps[id];
            let is_release = transition.restores.is_none()
                && transition.old.as_ref().is_some_and(|old| !old.same_configuration(&current));
            version.is_none() && (stable.is_some() || is_release)
        });
        Ok(undone.map(|plan| plan.id))
    }

    /// Pauses, rolls back or ends the deployment of an app that has exceeded `limit`.
    pub(super) fn fail_deployment_of(&mut self, id: &PathId, limit: &str) {
        let (Some(deployment), Some(workload)) = (self.deployments.of(id), self.workloads.get(id))
        else {
            return;
        };
        if !deployment.pending().contains(id) {
            return;
        }
        let reason = match workload.cause(self.queue.rejections(id)) {
            Some(cause) => format!("{id}: {limit}; {cause}"),
            None => format!("{id}: {limit}"),
        };
        if workload.app().mezzo.on_failure == Some(OnFailure::Pause) && !workload.is_proven() {
            self.workloads.change(id, |workload| workload.pause(reason, &mut self.cx));
        } else if let Some(rollback) = self.plan_automatic_rollback(deployment, workload) {
            self.start(rollback, &reason);
        } else {
            self.fail(deployment.plan().id, &reason, None, |app| app == id);
        }
    }

    /// Undoes a failed release, and the releases that wait for it because they depend on it. Scaling is not undone, and
    /// an app that never worked stays, so that users can inspect it.
    fn plan_automatic_rollback(&self, failed: &Deployment, workload: &Workload) -> Option<Plan> {
        if !workload.is_release() {
            return None;
        }
        let mut draft = Draft::new(&self.catalog, &self.cx.config, self.cx.time());
        let with_groups = |id: &PathId| Vec::from_iter(id.ancestors().chain([id.clone()]));
        let mut affected = BTreeSet::from_iter(with_groups(workload.id()));
        let mut apps = vec![workload.id()];
        for action in failed.plan().steps.iter().skip(failed.step() + 1).flatten() {
            if draft.prerequisites(&action.app).iter().any(|id| affected.contains(id)) {
                affected.extend(with_groups(&action.app));
                apps.push(&action.app);
            }
        }
        for id in apps {
            if let Some(stable) = self.workloads.get(id).and_then(Workload::stable) {
                draft.put_back(stable, self.catalog.app(id)?.instances);
            }
        }
        Some(Plan { reverts: Some(failed.plan().id), ..self.finish(draft).ok()? })
    }
}
