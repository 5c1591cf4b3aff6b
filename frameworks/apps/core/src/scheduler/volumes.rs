//! The persistent volumes of apps, as users see them.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::api::{Volume, VolumeState};
use mezzo_apps_model::backup::{Operation, RoleStorage, SetBackups};
use mezzo_apps_model::{App, Invalid, PathId, Timestamp};
use mezzo_toolkit::{Operator, OwnedVolume, Placement};
use mezzo_types::{AgentId, Now};

use super::Scheduler;
use crate::contest::Contest;
use crate::kept_volumes::KeptReservation;
use crate::sets::requests::{SetReplacement, check_agent};
use crate::workload::Workload;
use crate::{
    Error, Goal, Instance, InstanceId, Irreplaceable, Listing, ProjectVolume, VolumeError,
    VolumeId, VolumeStanding, successors, volume_deletions,
};

impl Scheduler {
    /// Returns whether a project has a volume, or waits to create a volume.
    pub fn needs_disks(&self) -> bool {
        self.cx.volumes.within(&PathId::root()).next().is_some()
            || self.catalog.apps(&PathId::root()).any(|app| app.has_mounts())
    }

    /// Returns the volumes of the app `id`, or of the apps in the group `id`, ordered by app and
    /// index.
    pub fn volumes(&self, id: &PathId) -> Vec<Volume> {
        let doubtful = self.cx.kept.within(id).filter(|kept| kept.is_doubtful);
        let apps = BTreeSet::from_iter(doubtful.map(|kept| &kept.instance.app));
        let contests = Vec::from_iter(apps.into_iter().flat_map(|app| self.contests(app)));
        let is_contested = |id: &InstanceId| contests.iter().any(|contest| contest.contains(id));

        let mut volumes = Vec::new();
        for instance in self.workloads.within(id).flat_map(Workload::instances) {
            if !instance.is_resident() {
                continue;
            }
            // Among the candidates, only the instance's own volumes have a user.
            let (state, users) = if is_contested(&instance.id) {
                (VolumeState::Contested, vec![instance.id.app.clone()])
            } else if instance.is_idle() {
                (VolumeState::Idle, Vec::new())
            } else {
                (VolumeState::Used, Vec::new())
            };
            volumes.extend(describe(&KeptReservation::of(instance), state, &users));
        }
        for kept in self.cx.kept.within(id) {
            let state = if is_contested(&kept.instance) {
                VolumeState::Contested
            } else {
                VolumeState::Kept
            };
            volumes.extend(describe(kept, state, &[]));
        }

        volumes.extend(self.listed_project_volumes(id));
        volumes.sort_by(|left, right| (&left.app, left.index).cmp(&(&right.app, right.index)));
        volumes
    }

    /// Returns the persistence ids of the volumes that the instances of `app` need on `agent`.
    pub fn needed_volumes(&self, app: &App, agent: &AgentId) -> Vec<String> {
        let mut ids = BTreeSet::new();
        for instance in self.instances(&app.id).filter(|instance| instance.agent.id == *agent) {
            let mounted = self.cx.volumes.mounted(app, instance.index);
            ids.extend(mounted.map(|volume| volume.id.to_string()));
            ids.extend(instance.volumes.iter().cloned());
        }
        ids.into_iter().collect()
    }

    /// Returns the ids of all volumes whose records name `agent`.
    pub(crate) fn volumes_on(&self, agent: &AgentId) -> Vec<VolumeId> {
        let root = PathId::root();
        let instances = self.workloads.iter().flat_map(Workload::instances);
        let resident = instances.filter(|instance| instance.is_resident()).map(KeptReservation::of);

        let mut ids = Vec::from_iter(self.cx.volumes.on_agent(agent).map(|own| own.id.clone()));
        for reservation in resident.chain(self.cx.kept.within(&root).cloned()) {
            if reservation.agent.id == *agent {
                ids.extend(reservation.volume_ids());
            }
        }
        ids
    }

    /// Describes the projects' volumes in the group `id`, or those that the app `id` mounts.
    fn listed_project_volumes(&self, id: &PathId) -> Vec<Volume> {
        let group = self.catalog.app(id).map_or_else(|| id.clone(), |app| app.volume_project());
        let tasks = self.workloads.mounting(&group);
        let in_use = BTreeSet::from_iter(tasks.flat_map(|task| task.app.volume_keys(task.index)));

        let records = self.cx.volumes.within(&group);
        let mut volumes = Vec::from_iter(
            records.filter_map(|record| self.describe_record(record, in_use.contains(&record.key))),
        );
        volumes.retain(|volume| volume.app.is_within(id) || volume.users.contains(id));
        volumes.sort_by_cached_key(|volume| (volume.name.clone(), !volume.state.is_current()));
        volumes
    }

    /// Returns `None` for a volume that is being deleted.
    fn describe_record(&self, record: &ProjectVolume, is_in_use: bool) -> Option<Volume> {
        let ProjectVolume { id, key, role, agent, size_mb, fixed_mb, standing, .. } = record;
        let users = self.sets.users(record);
        let state = match standing {
            VolumeStanding::Current if users.is_empty() => VolumeState::Kept,
            VolumeStanding::Current if is_in_use => VolumeState::Used,
            VolumeStanding::Current => VolumeState::Idle,
            VolumeStanding::Prepared => VolumeState::Incoming,
            VolumeStanding::Replaced => VolumeState::Replaced,
            VolumeStanding::Rival => VolumeState::Contested,
            VolumeStanding::Deleted => return None,
        };

        let usage = self.cx.growth.use_of(id);
        Some(Volume {
            app: key.project.clone(),
            of_project: true,
            index: key.index.unwrap_or(0),
            per_replica: key.index.is_some(),
            name: key.name.clone(),
            id: id.to_string(),
            short_id: id.short(),
            size_mb: *size_mb as f64,
            grows: fixed_mb.is_none(),
            max_size_mb: usage.map(|usage| usage.max_size_mb as f64),
            used_mb: usage.map(|usage| usage.used_bytes as f64 / f64::from(1 << 20)),
            growth_refusal: usage.and_then(|usage| usage.refusal.as_ref()).map(ToString::to_string),
            receives_files: record.receives_files,
            delivered_files_changed: usage.is_some_and(|usage| usage.has_changed_files),
            role: role.clone(),
            host: agent.hostname.clone(),
            users,
            state,
        })
    }

    /// Returns the records of the volumes of a project, and of the projects in it.
    pub fn project_volumes(
        &self,
        group: &PathId,
    ) -> impl Iterator<Item = &ProjectVolume> + use<'_> {
        self.cx.volumes.within(group)
    }

    /// Returns the state of the backups of the sets that the app `id` uses, or of all sets in the
    /// group `id`. A volume that no app mounts is a set of its own.
    pub fn set_backups(&self, now: Now, id: &PathId) -> Vec<SetBackups> {
        self.operations.set_backups(id, now.into(), self.view())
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

    /// Returns the kept volumes of an app that a user may delete.
    pub(super) fn deletable_kept(&self, app: &PathId) -> Result<Vec<&KeptReservation>, Error> {
        // The tasks of a held app may still use these volumes.
        if self.is_held(app) {
            return Err(Error::Held(app.clone()));
        }

        let contests = self.contests(app);
        let mut kept = Vec::from_iter(self.cx.kept.of_app(app));
        kept.retain(|kept| !contests.iter().any(|contest| contest.contains(&kept.instance)));
        if kept.is_empty() {
            return Err(Error::NoKeptVolumes(app.clone()));
        }
        Ok(kept)
    }

    pub(super) fn delete_kept_volumes(&mut self, app: &PathId) -> Result<(), Error> {
        let kept = self.deletable_kept(app)?;
        let ids = Vec::from_iter(kept.iter().map(|kept| kept.instance.clone()));

        let cx = &mut self.cx;
        for id in ids {
            if let Some(kept) = cx.kept.remove(&id, &mut cx.store) {
                // A later task would show that the volumes got a new use after the backup.
                cx.last_restore.abandon(&id, kept.incarnation, &mut cx.store);
                volume_deletions::request(kept, cx);
            }
        }
        Ok(())
    }

    fn contests(&self, app: &PathId) -> Vec<Contest> {
        Contest::all(app, self.workloads.get(app), &self.cx.kept)
    }

    pub(super) fn keep_persistent_volumes(
        &mut self,
        ids: &BTreeSet<InstanceId>,
        listing: &Listing,
    ) -> Result<(), Error> {
        let mut choices = BTreeMap::new();
        for id in ids {
            let chosen = self.candidate(id, listing)?;
            if let Some(other) = choices.insert((&id.app, chosen.index), chosen) {
                return Err(VolumeError::ChosenTwice(other.key()).into());
            }
        }

        let cx = &mut self.cx;
        for chosen in choices.into_values() {
            cx.kept.set_aside_others(&chosen, &mut cx.store);
            if cx.kept.get(&chosen.instance).is_some() {
                let current =
                    KeptReservation { is_replaced: false, is_doubtful: false, ..chosen.clone() };
                cx.kept.keep(current, &mut cx.store);
            }
            for id in chosen.volume_ids() {
                cx.histories.edit(&id, &mut cx.store, |history| history.is_chosen = true);
                successors::rule_out(&id, &chosen.role, cx);
            }
            self.workloads.change(&chosen.instance.app, |own| own.take_volumes(&chosen, cx));
        }
        Ok(())
    }

    /// Returns persistent volumes that can become the current volumes of their index.
    fn candidate(&self, id: &InstanceId, listing: &Listing) -> Result<KeptReservation, Error> {
        // The tasks of a held app may show which volumes are current.
        if self.is_held(&id.app) {
            return Err(Error::Held(id.app.clone()));
        }

        let kept = self.cx.kept.get(id);
        let volumes =
            kept.cloned().or_else(|| self.workloads.instance(id).map(KeptReservation::of));
        let mut volumes = volumes.ok_or_else(|| Error::UnknownInstance(id.clone()))?;
        let key = volumes.key();

        // An agent that joins again keeps its volumes, but gets a new id.
        let holder = volumes.volume_ids().find_map(|volume| listing.holder(&volume));
        if let Some(agent) = holder {
            volumes.agent.id = agent.clone();
        }

        if let Some(contest) = self.contests(&id.app).iter().find(|contest| contest.contains(id)) {
            check_agent(&key, &volumes.agent, contest.agents(), listing, &self.cx)?;
            return Ok(volumes);
        }
        if kept.is_none() && !volumes.volume_ids().any(|id| successors::may_exist(&id, &self.cx)) {
            return Err(VolumeError::NoCandidate(key).into());
        }

        let workload = self.workloads.get(&id.app);
        let workload = workload.filter(|own| !own.is_removed() && volumes.fits(own.app()));
        let workload = workload.ok_or_else(|| VolumeError::Unusable(key.clone()))?;
        let current =
            workload.instances().filter(|own| own.index == volumes.index && own.claims_volumes());
        check_agent(&key, &volumes.agent, current.map(|own| &*own.agent), listing, &self.cx)?;
        Ok(volumes)
    }

    /// Returns one sentence for each effect of [`Command::Replace`](crate::Command::Replace).
    ///
    /// # Errors
    /// Fails if the command would be refused.
    pub fn effects_of_replacing(&self, app: &PathId, index: u32) -> Result<Vec<String>, Error> {
        if let Some(mut replacement) = SetReplacement::of(app, index, &self.sets, &self.cx)? {
            let neighbours = self.catalog.apps(&app.parent().unwrap_or_default());
            for neighbour in neighbours.filter(|other| other.id.parent() == app.parent()) {
                replacement.note_migration(neighbour);
            }
            return Ok(replacement.effects);
        }

        let instance = self.replaceable(app, index)?;
        let host = instance.agent.name();

        let mut effects = vec![format!("{app} starts instance {index} with empty volumes")];
        effects.push(format!(
            "the old files and their reserved resources are kept until `mezzo app volumes rm {app} --force`"
        ));
        if instance.is_suspect() && !instance.is_idle() {
            effects.push(format!(
                "warning: if {host} is only cut off, the old instance runs until that machine returns"
            ));
        }
        Ok(effects)
    }

    /// Returns one sentence for each volume that [`Command::Replace`](crate::Command::Replace)
    /// gives up.
    pub(super) fn losses_of_replacing(
        &self,
        app: &PathId,
        index: u32,
    ) -> Result<Vec<String>, Error> {
        if let Some(replacement) = SetReplacement::of(app, index, &self.sets, &self.cx)? {
            return Ok(replacement.losses);
        }

        let instance = self.replaceable(app, index)?;
        let host = instance.agent.name();
        let losses = instance.disks.iter().map(|OwnedVolume { name, size_mb, .. }| {
            format!("{app} loses the data in its volume '{name}' on {host} ({size_mb} MiB)")
        });
        Ok(losses.collect())
    }

    pub(super) fn replace(&mut self, app: &PathId, index: u32) -> Result<(), Error> {
        if let Some(replacement) = SetReplacement::of(app, index, &self.sets, &self.cx)? {
            replacement.carry_out(&self.sets, &mut self.workloads, &mut self.cx);
            return Ok(());
        }

        let instance = self.replaceable(app, index)?.clone();
        self.workloads.change(app, |workload| workload.replace(&instance, &mut self.cx));
        Ok(())
    }

    fn replaceable(&self, app: &PathId, index: u32) -> Result<&Instance, Error> {
        self.catalog.app(app).ok_or_else(|| Error::UnknownApp(app.clone()))?;
        // The records of a held app may name the wrong volumes.
        if self.is_held(app) {
            return Err(Error::Held(app.clone()));
        }

        let refusal = |reason| Error::NotReplaceable { app: app.clone(), index, reason };
        let workload = self.workloads.get(app).ok_or_else(|| refusal(Irreplaceable::Missing))?;
        workload.replaceable(index).map_err(refusal)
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

fn describe(reservation: &KeptReservation, state: VolumeState, users: &[PathId]) -> Vec<Volume> {
    let volumes = reservation.disks.iter().map(|disk| Volume {
        app: reservation.instance.app.clone(),
        index: reservation.index,
        name: disk.name.clone(),
        size_mb: disk.size_mb,
        role: reservation.role.clone(),
        host: reservation.agent.hostname.clone(),
        state,
        per_replica: true,
        id: reservation.volume_id(&disk.name).to_string(),
        short_id: reservation.volume_id(&disk.name).short(),
        users: users.to_vec(),
        ..Volume::default()
    });
    volumes.collect()
}
