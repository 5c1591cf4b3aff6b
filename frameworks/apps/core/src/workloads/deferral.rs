//! Apps that wait for a job with `runOnDeploy`, although their step of a deployment has begun.
//!
//! The order of the steps is not enough: a job leaves its deployment when it fails, and is repaired
//! by another deployment.

use mezzo_apps_model::{App, PathId};

use super::Workloads;
use crate::context::Context;
use crate::deployments::Deployments;
use crate::{Catalog, Plan, Transition};

impl Workloads {
    pub(super) fn begin_or_defer(
        &mut self,
        id: &PathId,
        plan: &Plan,
        catalog: &Catalog,
        cx: &mut Context,
    ) {
        match self.unfinished_job(&plan.apps[id], catalog) {
            Some(job) => {
                self.awaited_jobs.insert(id.clone(), job);
            }
            None => self.begin(id, plan, cx),
        }
    }

    /// Returns a dependency that must succeed first. Only a new configuration waits, unless it is a
    /// rollback.
    fn unfinished_job(&self, transition: &Transition, catalog: &Catalog) -> Option<PathId> {
        let app = transition.new.as_ref()?;
        if self.is_in_effect(app) || transition.restores.is_some() {
            return None;
        }
        let groups = app.id.ancestors().filter_map(|id| catalog.group(&id));
        let named = groups.flat_map(|group| &group.settings.dependencies).chain(&app.dependencies);
        let job = named.flat_map(|id| catalog.apps(id)).find(|job| self.is_unfinished(job))?;
        Some(job.id.clone())
    }

    fn is_unfinished(&self, job: &App) -> bool {
        job.mezzo.runs_on_deploy()
            && self.get(&job.id).is_none_or(|workload| !workload.has_proven(job))
    }

    /// Returns whether a deployment has reached the configuration of `app`.
    pub fn is_in_effect(&self, app: &App) -> bool {
        self.get(&app.id).is_some_and(|workload| {
            !workload.is_removed() && workload.app().config_version() == app.config_version()
        })
    }

    /// Returns the job for which an app waits.
    pub fn awaited_job(&self, id: &PathId) -> Option<&PathId> {
        self.awaited_jobs.get(id)
    }

    /// Returns the apps that wait for `job`.
    pub fn waiting_for(&self, job: &PathId) -> Vec<PathId> {
        let entries = self.awaited_jobs.iter().filter(|(_, awaited)| *awaited == job);
        entries.map(|(id, _)| id.clone()).collect()
    }

    pub fn stop_waiting(&mut self, id: &PathId) {
        self.awaited_jobs.remove(id);
    }

    /// Continues with the apps that wait for `changed`, if that is a job that has succeeded or was
    /// removed.
    pub fn release_dependents(
        &mut self,
        changed: &PathId,
        deployments: &Deployments,
        catalog: &Catalog,
        cx: &mut Context,
    ) {
        if catalog
            .app(changed)
            .is_some_and(|app| app.mezzo.job.is_none() || self.is_unfinished(app))
        {
            return;
        }
        for id in self.waiting_for(changed) {
            if let Some(deployment) = deployments.of(&id) {
                self.begin_or_defer(&id, deployment.plan(), catalog, cx);
            }
        }
    }
}
