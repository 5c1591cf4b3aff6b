//! An app of a trial, and the fate of its instances.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::{App, PathId};
use mezzo_apps_volumes::PROJECT_VOLUMES_MAX;
use mezzo_toolkit::Placement;

use crate::reservation_id::InstanceEngine;
use crate::workload::{Workload, min_healthy_in_update};
use crate::workloads::Workloads;
use crate::{Catalog, Goal, Instance, Plan, Transition};

/// Maximum number of an app's instances that a trial places. Further instances are accepted.
const INSTANCES_MAX: usize = PROJECT_VOLUMES_MAX;

/// An app as a plan would leave it.
pub(crate) struct PlannedApp<'a> {
    pub(super) app: &'a Arc<App>,
    /// The stored definition.
    pub(super) old: Option<&'a Arc<App>>,
    /// True if the plan brings a new release or further instances. Only then can an obstacle refuse
    /// the plan.
    pub(super) is_changed: bool,
    /// True if the app ends with the start of the plan. `app` is then its stored definition.
    is_removed: bool,
    /// True if the app starts only after a job of the plan has run.
    pub(super) awaits_run: bool,
    /// Number of instances that must start.
    pub(super) missing: usize,
    /// Number of instances that have completed with the release.
    completed: usize,
    /// The live instances that already have the release.
    pub(super) staying: Vec<&'a Instance>,
    /// The live instances that the missing instances replace.
    pub(super) outdated: Vec<&'a Instance>,
    /// The live instances that end without a replacement.
    pub(super) surplus: Vec<&'a Instance>,
}

impl<'a> PlannedApp<'a> {
    /// Returns the apps of the plan and of its file. Omits held apps, whose instances are unknown,
    /// and whose definitions may be needed to end the hold.
    pub fn all(
        plan: &'a Plan,
        catalog: &'a Catalog,
        workloads: &'a Workloads,
        engine: &InstanceEngine,
    ) -> Vec<PlannedApp<'a>> {
        let mut ids = BTreeSet::from_iter(plan.apps.keys().chain(plan.named()));
        for id in plan.pruned() {
            ids.remove(id);
        }

        let mut services = Vec::new();
        for id in ids.into_iter().filter(|id| !engine.holds.contains(id)) {
            let transition = plan.apps.get(id);
            let old = catalog.app(id);
            let new = transition.map_or(old, |transition| transition.new.as_ref());
            let Some(app) = new.or(old) else { continue };
            let mut service = PlannedApp {
                app,
                old,
                is_changed: new.is_some() && transition.is_some_and(adds_tasks),
                is_removed: new.is_none(),
                awaits_run: false,
                missing: 0,
                completed: 0,
                staying: Vec::new(),
                outdated: Vec::new(),
                surplus: Vec::new(),
            };
            service.sort_instances(workloads.get(id));
            services.push(service);
        }

        mark_dependents_of_runs(&mut services);
        services
    }

    fn sort_instances(&mut self, workload: Option<&'a Workload>) {
        for instance in workload.into_iter().flat_map(Workload::instances) {
            let has_release = instance.app.config_version() == self.app.config_version();
            if instance.is_idle() {
                self.completed += usize::from(has_release && instance.has_completed());
            } else if self.is_removed || instance.task.stopping || instance.goal != Goal::Running {
                self.surplus.push(instance);
            } else if has_release {
                self.staying.push(instance);
            } else {
                self.outdated.push(instance);
            }
        }

        let count = self.count();
        let waits = workload.and_then(Workload::need).is_some_and(|need| need.count > 0);
        if self.is_changed || waits {
            self.missing =
                count.saturating_sub(self.staying.len() + self.completed).min(INSTANCES_MAX);
        }

        // Other apps have no fixed number of instances.
        let mezzo = &self.app.mezzo;
        if mezzo.job.is_none() && mezzo.instances.is_none() && self.app.autoscale().is_none() {
            self.surplus.extend(self.staying.split_off(count.min(self.staying.len())));
            let replaced = (count - self.staying.len()).min(self.outdated.len());
            self.surplus.extend(self.outdated.split_off(replaced));
        }
    }

    /// Returns the number of instances that must have a place at the same time. A job and an app
    /// on every agent make progress with one instance.
    fn count(&self) -> usize {
        let App { mezzo, instances, .. } = &**self.app;
        match &mezzo.job {
            _ if self.is_removed => 0,
            Some(_) if self.app.has_mounts() => self.app.index_count() as usize,
            Some(_) => 1,
            None if mezzo.instances.is_some() => usize::from(*instances > 0),
            None => *instances as usize,
        }
    }

    pub fn is_tried(&self) -> bool {
        self.missing > 0
    }

    /// Returns whether the app is a job that does not run with its deployment.
    pub(super) fn runs_later(&self) -> bool {
        self.app.mezzo.job.is_some() && !self.app.mezzo.runs_on_deploy()
    }

    /// Returns whether `instance` keeps its resources until its replacement has started.
    pub(super) fn starts_before_stop_of(&self, instance: &Instance) -> bool {
        let count = self.app.instances;
        self.app.mezzo.job.is_none()
            && instance.is_ready()
            && self.app.stop_first_count().is_none()
            && min_healthy_in_update(self.app, count) >= count
            && !self.app.is_sole_writer()
            && !self.app.can_resize(&instance.app)
    }

    /// Returns the instances for which the app's sets need room. A stopped app has one.
    pub(super) fn members(&self) -> impl Iterator<Item = (Arc<App>, u32)> {
        let has_room = self.app.has_mounts() && !self.is_removed;
        let count = if has_room { self.count().clamp(1, INSTANCES_MAX) } else { 0 };
        (0..count as u32).map(|index| (self.app.clone(), index))
    }

    pub(super) fn empty_placement(&self) -> Placement {
        Placement::new([self.app.plain_constraints(), self.app.pattern_constraints()].concat())
    }
}

/// Sets `awaits_run` for the direct and indirect dependents of the jobs that run with the plan.
fn mark_dependents_of_runs(services: &mut [PlannedApp]) {
    let mut dependents: BTreeMap<PathId, Vec<usize>> = BTreeMap::new();
    let mut pending = Vec::new();
    for (position, service) in services.iter().enumerate() {
        for dependency in &service.app.dependencies {
            dependents.entry(dependency.clone()).or_default().push(position);
        }
        if service.is_tried() && service.app.mezzo.runs_on_deploy() {
            pending.push(position);
        }
    }

    while let Some(position) = pending.pop() {
        for dependent in dependents.remove(&services[position].app.id).unwrap_or_default() {
            services[dependent].awaits_run = true;
            pending.push(dependent);
        }
    }
}

fn adds_tasks(transition: &Transition) -> bool {
    let count = |app: &Option<Arc<App>>| app.as_ref().map(|app| app.instances);
    !transition.keeps_release() || count(&transition.new) > count(&transition.old)
}
