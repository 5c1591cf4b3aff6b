//! The workloads of all apps.

mod deferral;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::{App, PathId};

use crate::catalog::{VersionCache, within};
use crate::context::Context;
use crate::instance::InstanceRecord;
use crate::store::{Snapshot, Table};
use crate::workload::Workload;
use crate::{Catalog, Deployment, Event, Goal, Instance, InstanceId, Plan};

/// Workloads by app. Mutable access marks a workload as changed, and only changed workloads are
/// examined.
#[derive(Default)]
pub(crate) struct Workloads {
    by_app: BTreeMap<PathId, Box<Workload>>,
    changed: BTreeSet<PathId>,
    /// The job for which each deferred app waits. A new leader derives this from the deployments.
    awaited_jobs: BTreeMap<PathId, PathId>,
}

impl Workloads {
    pub fn restore(
        snapshot: &mut Snapshot,
        versions: &mut VersionCache,
        cx: &mut Context,
    ) -> Workloads {
        let mut workloads = Workloads::default();
        snapshot.load(Table::Workloads, |record| {
            let workload = Workload::restore(record, versions, cx)?;
            workloads.changed.insert(workload.id().clone());
            workloads.by_app.insert(workload.id().clone(), Box::new(workload));
            Ok(())
        });

        snapshot.load(Table::Instances, |record: InstanceRecord| {
            let instance = record.restore(versions)?;
            // A version that could not read this record may have found its volumes.
            cx.kept.remove(&instance.id, &mut cx.store);
            workloads.get_or_create(&instance.app).restore_instance(instance, cx);
            Ok(())
        });
        workloads
    }

    pub fn get(&self, id: &PathId) -> Option<&Workload> {
        self.by_app.get(id).map(Box::as_ref)
    }

    pub fn instance(&self, id: &InstanceId) -> Option<&Instance> {
        self.get(&id.app)?.instance(id)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Workload> {
        self.by_app.values().map(Box::as_ref)
    }

    /// Returns the workload of the app `id`, or those of the apps in the group `id`.
    pub fn within(&self, id: &PathId) -> impl Iterator<Item = &Workload> + use<'_> {
        within(&self.by_app, id).map(Box::as_ref)
    }

    /// Changes an app's workload, if the app has one.
    pub fn change<T>(&mut self, id: &PathId, change: impl FnOnce(&mut Workload) -> T) -> Option<T> {
        self.changed.insert(id.clone());
        self.by_app.get_mut(id).map(|workload| change(workload))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Workload> {
        self.changed.extend(self.by_app.keys().cloned());
        self.by_app.values_mut().map(Box::as_mut)
    }

    pub fn get_or_create(&mut self, app: &Arc<App>) -> &mut Workload {
        self.changed.insert(app.id.clone());
        self.by_app.entry(app.id.clone()).or_insert_with(|| Box::new(Workload::new(app)))
    }

    /// Puts the definitions of the deployment's current step into effect. Repeating this has no
    /// effect on instances.
    pub fn begin_step(&mut self, deployment: &Deployment, catalog: &Catalog, cx: &mut Context) {
        for id in deployment.pending() {
            self.begin_or_defer(id, deployment.plan(), catalog, cx);
        }
    }

    /// Puts the definition of one app of `plan` into effect.
    pub fn begin(&mut self, id: &PathId, plan: &Plan, cx: &mut Context) {
        self.stop_waiting(id);
        let transition = &plan.apps[id];
        if let Some(app) = &transition.new {
            let workload = self.get_or_create(app);
            workload.set_target(app, transition.restores, cx);
            workload.watch(true, cx);
        } else {
            let goal = if plan.destroys_volumes { Goal::Decommissioned } else { Goal::Kept };
            self.change(id, |workload| workload.remove(goal, cx));
        }
    }

    /// Returns the next changed app. Drops its workload if that has ended.
    pub fn pop_changed(&mut self, cx: &mut Context) -> Option<PathId> {
        let id = self.changed.pop_first().or_else(|| cx.writers.pop_woken())?;
        if self.get(&id).is_some_and(Workload::has_ended) {
            self.by_app.remove(&id);
            cx.store.delete(Table::Workloads, &id);
            cx.emit(Event::AppTerminated(id.clone()));
        }
        Some(id)
    }

    /// Returns the workload of an app that is being examined, without marking it as changed.
    pub fn get_mut(&mut self, id: &PathId) -> Option<&mut Workload> {
        self.by_app.get_mut(id).map(Box::as_mut)
    }
}
