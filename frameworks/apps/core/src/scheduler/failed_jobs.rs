//! Deployments that wait for a failed job with `runOnDeploy`, and the changes that continue them.

use std::collections::BTreeSet;

use mezzo_apps_model::{App, PathId};

use super::Scheduler;
use crate::{Deployment, Plan};

impl Scheduler {
    /// Returns whether all deployments that lock the apps of `plan` wait for failed jobs that
    /// `plan` changes. The repair of a job often changes its dependents too, and should need no
    /// force.
    pub fn replaces_only_stalled_deployments(&self, plan: &Plan) -> bool {
        let mut locking = Vec::from_iter(plan.apps.keys().filter_map(|id| self.deployments.of(id)));
        locking.dedup_by_key(|deployment| deployment.plan().id);
        let is_changed = |job: &PathId| plan.apps.contains_key(job);
        !locking.is_empty() && locking.iter().all(|running| self.is_stalled_by(running, is_changed))
    }

    fn is_stalled_by(&self, deployment: &Deployment, jobs: impl Fn(&PathId) -> bool) -> bool {
        let mut awaited = deployment.pending().iter().map(|id| self.workloads.awaited_job(id));
        awaited.all(|job| job.is_some_and(|job| jobs(job) && self.has_failed(job)))
    }

    /// Describes the failed job for which an app waits.
    pub(super) fn failed_job_phrase(&self, id: &PathId) -> Option<String> {
        let job = self.workloads.awaited_job(id)?;
        if !self.has_failed(job) {
            return None;
        }
        Some(format!(
            "the job {job} has not succeeded; correct it, or repeat it with `mezzo job run {job}`"
        ))
    }

    /// Returns the unchanged definitions that must still join the deployment of `apps`: the failed
    /// jobs, which get another run, and the apps that these jobs have held up, which thereby keep
    /// their order.
    pub(super) fn repeated_apps(&self, apps: &[App]) -> Vec<PathId> {
        let failed =
            BTreeSet::from_iter(apps.iter().map(|app| &app.id).filter(|id| self.has_failed(id)));

        let mut repeated = Vec::new();
        for app in apps {
            let Some(old) = self.catalog.app(&app.id) else { continue };
            let running = self.deployments.of(&app.id);
            let is_held_up = !self.workloads.is_in_effect(old)
                && running
                    .is_some_and(|running| self.is_stalled_by(running, |job| failed.contains(job)));
            if (is_held_up || failed.contains(&app.id)) && !app.needs_restart(old) {
                repeated.push(app.id.clone());
            }
        }
        repeated
    }

    /// A job that is part of a deployment is being repaired.
    fn has_failed(&self, job: &PathId) -> bool {
        self.deployments.of(job).is_none()
            && self
                .workloads
                .get(job)
                .is_some_and(|workload| workload.failed_deploy_run().is_some())
    }
}
