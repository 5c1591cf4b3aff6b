//! The workloads of all apps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::{App, PathId, Timestamp};
use mezzo_apps_volumes::Volumes;

use crate::agents::Agents;
use crate::catalog::VersionCache;
use crate::cluster::Cluster;
use crate::index::{holders, within};
use crate::instance::InstanceRecord;
use crate::peerings::Peerings;
use crate::round::Round;
use crate::store::{Snapshot, Table};
use crate::workload::Workload;
use crate::{Error, Event, Goal, Instance, InstanceId, Transition, VolumeRecord};

/// Workloads by app. Mutable access marks a workload as changed, and only changed workloads are
/// examined.
#[derive(Default)]
pub(crate) struct Workloads {
    by_app: BTreeMap<PathId, Box<Workload>>,
    changed: BTreeSet<PathId>,
    /// Each awaited app, with an app whose newest release waits for it.
    dependents: BTreeSet<(PathId, PathId)>,
}

impl Workloads {
    pub fn restore(
        snapshot: &mut Snapshot,
        versions: &mut VersionCache,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) -> Workloads {
        let mut workloads = Workloads::default();
        snapshot.load(Table::Workloads, |record| {
            let workload = Workload::restore(record, versions)?;
            workloads.dependents.extend(waits_of(&workload));
            workloads.changed.insert(workload.id().clone());
            workloads.by_app.insert(workload.id().clone(), Box::new(workload));
            Ok(())
        });

        snapshot.load(Table::Instances, |record: InstanceRecord| {
            let instance = record.restore(|id, version| versions.get(id, version))?;
            workloads.get_or_create(&instance.app).restore_instance(instance, cluster, volumes);
            Ok(())
        });

        volumes.detach_unknown(|id| workloads.instance(id).is_some());
        for workload in workloads.by_app.values_mut() {
            workload.update_target(round, &mut cluster.peerings);
        }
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

    /// Returns the instances in a group whose tasks mount volumes that are not replaced.
    pub fn mounting(&self, group: &PathId) -> impl Iterator<Item = &Instance> + use<'_> {
        let users = self.within(group).filter(|workload| workload.has_tasks_in_rooms());
        users
            .flat_map(Workload::instances)
            .filter(|instance| instance.has_task_in_room() && instance.goal != Goal::Replaced)
    }

    /// Returns the project's foreign tasks on the agent of a view. They may mount it: they are
    /// newer than the masters' backup, so their mounts are unknown.
    pub fn foreign_beside(&self, view: &VolumeRecord, agents: &Agents) -> Vec<&Instance> {
        let neighbours = agents.instances(&view.agent().id);
        let mut tasks = Vec::from_iter(neighbours.iter().filter_map(|id| self.instance(id)));
        tasks.retain(|task| {
            let may_mount = view.is_view() && task.is_foreign && !task.is_resident();
            may_mount && !task.is_idle() && task.app.volume_project() == view.key().project
        });
        tasks
    }

    /// Fails if `mezzo.restart` would keep one of `instances` from starting again after a stop.
    pub fn check_restartable<'a>(
        &self,
        instances: impl Iterator<Item = &'a Instance>,
    ) -> Result<(), Error> {
        for Instance { id, app, .. } in instances {
            if self.get(&id.app).is_some_and(|workload| workload.has_given_up(app)) {
                return Err(Error::GaveUp(id.app.clone()));
            }
        }
        Ok(())
    }

    /// Changes an app's workload, if the app has one.
    pub fn change<T>(&mut self, id: &PathId, change: impl FnOnce(&mut Workload) -> T) -> Option<T> {
        self.changed.insert(id.clone());
        self.by_app.get_mut(id).map(|workload| change(workload))
    }

    pub fn mark_changed(&mut self, apps: BTreeSet<PathId>) {
        self.changed.extend(apps);
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Workload> {
        self.changed.extend(self.by_app.keys().cloned());
        self.by_app.values_mut().map(Box::as_mut)
    }

    fn get_or_create(&mut self, app: &Arc<App>) -> &mut Workload {
        self.changed.insert(app.id.clone());
        self.by_app.entry(app.id.clone()).or_insert_with(|| Box::new(Workload::new(app)))
    }

    /// Puts a stored definition into effect. Repeating this changes nothing.
    pub fn define(
        &mut self,
        app: &Arc<App>,
        transition: &Transition,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        self.get_or_create(app);
        self.change_conditions(&app.id, |workload| {
            workload.define(app, transition, round, cluster, volumes)
        });
    }

    /// Stops all instances of an app for good. `goal` decides the fate of their volumes.
    pub fn remove(
        &mut self,
        id: &PathId,
        goal: Goal,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        self.change_conditions(id, |workload| workload.remove(goal, round, cluster, volumes));
    }

    pub fn promote(&mut self, id: &PathId, round: &mut Round, peerings: &mut Peerings) {
        self.change_conditions(id, |workload| workload.promote(round, peerings));
    }

    fn change_conditions(&mut self, id: &PathId, change: impl FnOnce(&mut Workload)) {
        self.changed.insert(id.clone());
        let Some(workload) = self.by_app.get_mut(id) else { return };
        for wait in waits_of(workload) {
            self.dependents.remove(&wait);
        }

        change(workload);
        self.dependents.extend(waits_of(workload));
        self.changed.extend(workload.releases().conditions.after.keys().cloned());
    }

    /// Returns whether an app that is complete fulfils an entry of
    /// [`Awaited`](crate::plan::Awaited).
    pub fn fulfils(&self, id: &PathId, release: Option<Timestamp>) -> bool {
        let Some(release) = release else { return true };
        let releases = self.get(id).map(Workload::releases);
        releases.is_some_and(|releases| releases.is_proven() && releases.continues(release))
    }

    /// Continues with the apps that wait for an app that is now complete.
    pub fn notify_dependents(&mut self, id: &PathId, round: &mut Round, peerings: &mut Peerings) {
        for dependent in Vec::from_iter(holders(&self.dependents, id.clone()).cloned()) {
            let awaited =
                self.get(&dependent).and_then(|app| app.releases().conditions.after.get(id));
            if awaited.is_some_and(|release| self.fulfils(id, *release)) {
                self.change(&dependent, |workload| {
                    workload.dependency_deployed(id, round, peerings)
                });
                self.dependents.remove(&(id.clone(), dependent));
            }
        }
    }

    /// Continues with the apps that wait only for the start of an app, if that app has started.
    pub fn notify_of_start(&mut self, id: &PathId, round: &mut Round, peerings: &mut Peerings) {
        for dependent in Vec::from_iter(holders(&self.dependents, id.clone()).cloned()) {
            let (Some(waiting), Some(awaited)) = (self.get(&dependent), self.get(id)) else {
                continue;
            };
            let release = waiting.releases().conditions.after.get(id).copied().flatten();
            if waiting.app().mezzo.await_only_start.contains(id)
                && release.is_some_and(|release| awaited.releases().continues(release))
                && awaited.has_started()
            {
                self.change(&dependent, |workload| {
                    workload.dependency_deployed(id, round, peerings)
                });
                self.dependents.remove(&(id.clone(), dependent));
            }
        }
    }

    /// Continues with the rollbacks that wait for a failed app, which may need their old releases.
    pub fn continue_rollbacks_after(
        &mut self,
        id: &PathId,
        round: &mut Round,
        peerings: &mut Peerings,
    ) {
        for waiting in Vec::from_iter(holders(&self.dependents, id.clone()).cloned()) {
            if self.get(&waiting).is_some_and(|app| app.releases().is_rollback()) {
                self.change_conditions(&waiting, |workload| {
                    workload.dependency_deployed(id, round, peerings)
                });
            }
        }
    }

    /// Returns the next changed app. Drops its workload if that has ended.
    pub fn pop_changed(&mut self, round: &mut Round) -> Option<PathId> {
        let id = self.changed.pop_first()?;
        if self.get(&id).is_some_and(Workload::has_ended) {
            self.by_app.remove(&id);
            round.store.delete(Table::Workloads, &id);
            round.emit(Event::AppTerminated(id.clone()));
        }
        Some(id)
    }

    /// Returns the workload of an app that is being examined, without marking it as changed.
    pub fn get_mut(&mut self, id: &PathId) -> Option<&mut Workload> {
        self.by_app.get_mut(id).map(Box::as_mut)
    }
}

fn waits_of(workload: &Workload) -> impl Iterator<Item = (PathId, PathId)> {
    let awaited = workload.releases().conditions.after.keys();
    awaited.map(|id| (id.clone(), workload.id().clone()))
}
