//! The persistent volumes of apps, as users see them.

use std::collections::BTreeSet;

use mezzo_apps_model::api::Volume;
use mezzo_apps_model::backup::{ChooseBackup, ChosenBackup, Operation, RoleStorage, SetBackups};
use mezzo_apps_model::{App, Invalid, PathId, Timestamp};
use mezzo_toolkit::{Operator, Placement};
use mezzo_types::{AgentId, Now};

use super::Scheduler;
use crate::volume_requests::Replacement;
use crate::{Error, Goal, Instance, Listing, VolumeId, VolumeRecord, volume_list};

impl Scheduler {
    /// Returns whether a project has a volume, or waits to create a volume.
    pub fn needs_disks(&self) -> bool {
        self.volumes.views_within(&PathId::root()).next().is_some()
            || self.catalog.apps(&PathId::root()).any(|app| app.has_mounts())
    }

    /// Returns the volumes of the app `id`, or of the apps in the group `id`, ordered by app and
    /// index.
    pub fn volumes(&self, id: &PathId) -> Vec<Volume> {
        let group = self.catalog.app(id).map_or_else(|| id.clone(), |app| app.volume_project());
        volume_list::within(
            id,
            &group,
            &self.sets,
            &self.workloads,
            &self.cluster.growth,
            &self.volumes,
        )
    }

    /// Returns the persistence ids of the volumes that the instances of `app` need on `agent`.
    pub fn needed_volumes(&self, app: &App, agent: &AgentId) -> Vec<String> {
        let mut ids = BTreeSet::new();
        for instance in self.instances(&app.id).filter(|instance| instance.agent.id == *agent) {
            let mounted = self.volumes.mounted(app, instance.index);
            ids.extend(mounted.map(|volume| volume.id().to_string()));
            ids.extend(instance.volumes.iter().cloned());
        }
        ids.into_iter().collect()
    }

    /// Returns the ids of all volumes whose records name `agent`.
    pub(crate) fn volumes_on(&self, agent: &AgentId) -> Vec<VolumeId> {
        self.volumes.on_agent(agent).map(|volume| volume.id().clone()).collect()
    }

    /// Returns the records of the volumes of a project, and of the projects in it.
    pub fn project_volumes(&self, group: &PathId) -> impl Iterator<Item = &VolumeRecord> + use<'_> {
        self.volumes.views_within(group)
    }

    /// Returns the state of the backups of the sets that the app `id` uses, or of all sets in the
    /// group `id`. A volume that no app mounts is a set of its own.
    pub fn set_backups(&self, now: Now, id: &PathId) -> Vec<SetBackups> {
        self.operations.set_backups(id, now.into(), self.view())
    }

    /// Returns the backup that a restore should take.
    ///
    /// # Errors
    /// A user must choose, or has named an unknown backup.
    pub fn choose_backup(
        &self,
        request: &ChooseBackup,
        agents: &Listing,
    ) -> Result<ChosenBackup, Error> {
        self.operations.choose_backup(request, agents, self.view())
    }

    /// Returns an operation that waits, runs, or has ended within the last hour.
    pub fn operation(&self, id: &str) -> Option<Operation> {
        self.operations.describe(id)
    }

    /// Returns such operations for the sets of the app `id`, or for all sets in the group `id`.
    pub fn operations(&self, id: &PathId) -> Vec<Operation> {
        self.operations.describe_within(id)
    }

    pub fn backup_storage(&self, role: &str) -> Option<&RoleStorage> {
        self.operations.storage(role)
    }

    /// Returns the storages of all roles.
    pub fn backup_storages(&self) -> impl Iterator<Item = &RoleStorage> {
        self.operations.storages()
    }

    /// Returns one sentence for each effect of [`Command::Replace`](crate::Command::Replace).
    ///
    /// # Errors
    /// Fails if the command would be refused.
    pub fn effects_of_replacing(&self, app: &PathId, index: u32) -> Result<Vec<String>, Error> {
        Ok(self.plan_replacement(app, index)?.effects)
    }

    pub(super) fn plan_replacement(&self, app: &PathId, index: u32) -> Result<Replacement, Error> {
        Replacement::plan(
            app,
            index,
            &self.catalog,
            &self.sets,
            &self.workloads,
            &self.cluster,
            &self.volumes,
        )
    }

    /// Refuses a request to shrink a volume. An earlier version may return, because it does not ask
    /// for that.
    pub(super) fn check_volume_sizes(&self, app: &App) -> Result<(), Invalid> {
        let is_earlier_version = app.version != Timestamp::default();
        if is_earlier_version {
            return Ok(());
        }
        let Some(current) = self.catalog.app(&app.id) else { return Ok(()) };

        for (name, size_mb) in self.larger_volumes(app) {
            let size_in = |app: &App| {
                app.persistent_volumes()
                    .find(|(other, _)| *other == name)
                    .map(|(_, volume)| volume.size)
            };
            if size_in(app) != size_in(current) {
                let rule = format!("the volume '{name}' has {size_mb} MiB, and cannot shrink");
                return Err(Invalid::at(app.volumes_path(), rule));
            }
        }
        Ok(())
    }

    /// Refuses a new constraint that excludes the agent of a volume, because no instance can move.
    pub(super) fn check_volume_agents(&self, app: &App) -> Result<(), Invalid> {
        let Some(workload) = self.workloads.get(&app.id) else { return Ok(()) };
        if !app.is_resident() || app.constraints == workload.app().constraints {
            return Ok(());
        }

        let mut added = app.clone();
        added.constraints.retain(|words| !workload.app().constraints.contains(words));
        let mut constraints = [added.plain_constraints(), added.pattern_constraints()].concat();
        // This operator only spreads the new instances.
        constraints.retain(|constraint| !matches!(constraint.operator(), Operator::GroupBy(_)));

        let mut placement = Placement::new(constraints);
        for Instance { index, agent, .. } in
            workload.instances().filter(|old| old.goal <= Goal::Stopped)
        {
            if let Some(mismatch) = placement.check(agent, app.instances).first() {
                let rule = format!(
                    "the volumes of instance {index} are on {}, where the {}; allow that agent, or first move the volumes with `mezzo app move`",
                    agent.name(),
                    mismatch.cause()
                );
                return Err(Invalid::at("/constraints", rule));
            }
            placement.add(agent);
        }
        Ok(())
    }

    /// Refuses to scale down to replicas that are all down. An app with a volume per replica cannot
    /// choose the instances that stay.
    pub(super) fn check_remaining_replicas(&self, app: &App) -> Result<(), Invalid> {
        let Some(workload) = self.workloads.get(&app.id) else { return Ok(()) };
        let old = workload.app();
        if !old.has_volume_per_replica() || !(1..old.instances).contains(&app.instances) {
            return Ok(());
        }

        let ready = workload.instances().filter(|instance| instance.is_ready());
        if ready.map(|instance| instance.index).min().is_none_or(|index| index < app.instances) {
            return Ok(());
        }

        let id = &app.id;
        let rule = format!(
            "{id} would lose all its ready instances, because the lowest indexes stay with their \
             volumes; first repair instance 0, as `mezzo app explain {id}` describes"
        );
        Err(Invalid::at("/instances", rule))
    }

    /// Returns the names and sizes of the existing volumes that are larger than `app` defines.
    pub(super) fn larger_volumes<'a>(&self, app: &'a App) -> Vec<(&'a String, f64)> {
        let larger = app.persistent_volumes().filter_map(|(name, volume)| {
            let disks =
                self.workloads.get(&app.id)?.instances().flat_map(|instance| &instance.disks);
            let sizes = disks.filter(|disk| disk.name == *name).map(|disk| disk.size_mb);
            let size_mb = sizes.reduce(f64::max)?;
            (size_mb > volume.size as f64).then_some((name, size_mb))
        });
        larger.collect()
    }
}
