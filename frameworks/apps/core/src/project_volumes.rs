//! The table of the volumes that belong to projects.
//!
//! A record is stored before its volume is created, and stays whatever happens to the volume's
//! agent. A name therefore gets a second, empty volume only on a user's request.
//!
//! A persistence id contains project, name and index. Any offer or inventory therefore restores a
//! missing record, and moves a record to its agent's new id. If the name already has a volume, both
//! become *rivals*: tasks keep running, but no task that mounts the name starts until a user
//! chooses.
//!
//! A volume that an offer lacks is created again under the same id, unless a task has run on it.
//! The agent fails a task whose volume is missing.
//!
//! After a restore of the masters, no project gets an empty volume until each agent of the backup
//! has returned or is marked as gone. A writer waits for the strays of its whole project, because
//! its service may have been renamed.

mod id;
mod record;
mod wait;

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::backup::OperationKind;
use mezzo_apps_model::{App, PathId, ProjectMount, VolumeKey};
use mezzo_toolkit::AgentProfile;
use mezzo_types::{AgentId, Resource};

pub use id::{InvalidVolumeId, VolumeId};
pub use record::{ProjectVolume, VolumeStanding};
pub(crate) use record::{VolumeStage, disk_demand};
pub(crate) use wait::VolumeWait;

use crate::InstanceId;
use crate::catalog::within;
use crate::context::InstanceEngine;
use crate::store::{Snapshot, Store, Table};

/// Maximum number of a project's volumes. The start or end of a task that mounts a volume visits
/// the volumes of its project. Replaced volumes count too. At the limit, a new volume waits.
pub(crate) const PROJECT_VOLUMES_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct ProjectVolumes {
    by_project: BTreeMap<PathId, BTreeMap<VolumeId, ProjectVolume>>,
    by_key: BTreeMap<VolumeKey, BTreeSet<VolumeId>>,
    by_agent: BTreeMap<AgentId, BTreeSet<VolumeId>>,
    /// The names whose volumes no task may get, because an operation needs them unused.
    standstills: BTreeMap<VolumeKey, OperationKind>,
    /// The store's keys of the unreadable records.
    unreadable: BTreeMap<VolumeKey, Vec<String>>,
    /// The projects whose apps must be examined again, and may have a use for declined offers.
    changed: BTreeSet<PathId>,
}

impl ProjectVolumes {
    pub fn restore(snapshot: &mut Snapshot, store: &mut Store) -> ProjectVolumes {
        let mut volumes = ProjectVolumes::default();
        for volume in snapshot.read(Table::Volumes) {
            volumes.index(volume);
        }

        let prefix = Table::Volumes.key("");
        for record in &snapshot.unreadable {
            if let Some(key) = record.key.strip_prefix(&prefix).and_then(id::key_of_record) {
                store.protect(&record.key);
                volumes.unreadable.entry(key).or_default().push(record.key.clone());
            }
        }
        volumes
    }

    /// Distrusts the records of a backup. Each volume may have got data since, each import,
    /// restore or move may have succeeded, and a user may have returned to each replaced volume.
    pub fn distrust(&mut self, store: &mut Store) {
        for volume in Vec::from_iter(self.within(&PathId::root()).cloned()) {
            // If such a volume exists, its id brings it back.
            if volume.stage == VolumeStage::Requested {
                self.remove(&volume.id, store);
                continue;
            }

            self.edit(&volume.id, store, |volume| volume.stage = VolumeStage::Used);
            if matches!(volume.standing, VolumeStanding::Prepared | VolumeStanding::Replaced) {
                self.demote(&volume.key, &VolumeStanding::Rival, store);
                self.set_standing(&volume.id, VolumeStanding::Rival, store);
            }
        }
    }

    pub fn get(&self, id: &VolumeId) -> Option<&ProjectVolume> {
        self.by_project.get(id.project())?.get(id)
    }

    pub fn of_project(&self, project: &PathId) -> impl Iterator<Item = &ProjectVolume> + use<'_> {
        self.by_project.get(project).into_iter().flat_map(BTreeMap::values)
    }

    /// Returns the volumes of a group and of the groups in it.
    pub fn within(&self, group: &PathId) -> impl Iterator<Item = &ProjectVolume> + use<'_> {
        within(&self.by_project, group).flat_map(BTreeMap::values)
    }

    pub fn on_agent(&self, agent: &AgentId) -> impl Iterator<Item = &ProjectVolume> + use<'_> {
        self.by_agent.get(agent).into_iter().flatten().filter_map(|id| self.get(id))
    }

    /// Returns the volumes of one key, in any standing.
    pub fn named(&self, key: &VolumeKey) -> impl Iterator<Item = &ProjectVolume> + use<'_> {
        self.by_key.get(key).into_iter().flatten().filter_map(|id| self.get(id))
    }

    pub fn current(&self, key: &VolumeKey) -> Option<&ProjectVolume> {
        self.named(key).find(|volume| volume.standing == VolumeStanding::Current)
    }

    /// Returns the volume that an operation is filling for a key.
    pub fn prepared(&self, key: &VolumeKey) -> Option<&ProjectVolume> {
        self.named(key).find(|volume| volume.standing == VolumeStanding::Prepared)
    }

    /// Returns whether a project may have `count` more volumes.
    pub fn has_room_for(&self, project: &PathId, count: usize) -> bool {
        self.by_project.get(project).map_or(0, BTreeMap::len) + count <= PROJECT_VOLUMES_MAX
    }

    /// Returns whether tasks can mount a volume of `project` on `agent`.
    pub fn has_project_on(&self, project: &PathId, agent: &AgentId) -> bool {
        self.on_agent(agent).any(|volume| volume.key.project == *project && volume.is_mountable())
    }

    /// Returns the reason why the records cannot tell which volume has a key.
    pub fn doubt(&self, key: &VolumeKey) -> Option<VolumeWait> {
        let rivals = self.named(key).filter(|volume| volume.standing == VolumeStanding::Rival);
        let rivals = rivals.map(|rival| format!("{} on {}", rival.id.short(), rival.agent.name()));
        let candidates = Vec::from_iter(rivals).join(", ");
        if !candidates.is_empty() {
            return Some(VolumeWait::Rivals { key: key.clone(), candidates });
        }

        self.unreadable.contains_key(key).then(|| VolumeWait::Unreadable(key.clone()))
    }

    /// Returns the volume that the instance of `app` with this index gets for `mount`.
    pub fn resolve(
        &self,
        app: &App,
        mount: &ProjectMount,
        index: u32,
    ) -> Result<&ProjectVolume, VolumeWait> {
        let key = app.volume_key(mount, index);
        if let Some(doubt) = self.doubt(&key) {
            return Err(doubt);
        }
        if self.named(&key).any(|volume| volume.is_mountable() && volume.role != app.role) {
            return Err(VolumeWait::Role(key));
        }

        match self.current(&key) {
            Some(volume) => Ok(volume),
            None if mount.external => Err(VolumeWait::External { key }),
            None => Err(VolumeWait::Missing(key)),
        }
    }

    /// Returns the only agent on which the instance of `app` with this index can start; `None` if
    /// the app mounts no volume.
    pub fn home(&self, app: &App, index: u32) -> Result<Option<&AgentProfile>, VolumeWait> {
        let mut first: Option<&ProjectVolume> = None;
        for mount in app.mounts() {
            if let Some(wait) = self.standstill(&app.volume_key(mount, index), !mount.read_only) {
                return Err(wait);
            }

            let volume = self.resolve(app, mount, index)?;
            if volume.is_unconfirmed() {
                let host = volume.agent.name().to_owned();
                return Err(VolumeWait::Unconfirmed { key: volume.key.clone(), host });
            }

            let first = first.get_or_insert(volume);
            if first.agent.id != volume.agent.id {
                return Err(VolumeWait::Split(first.key.clone(), volume.key.clone()));
            }
        }
        Ok(first.map(|volume| &volume.agent))
    }

    /// Returns whether `agent` is the [`home`](Self::home) of an instance.
    pub fn is_home(&self, app: &App, index: u32, agent: &AgentId) -> bool {
        matches!(self.home(app, index), Ok(Some(home)) if home.id == *agent)
    }

    /// Returns the existing volumes of the instance of `app` with this index.
    pub fn mounted(&self, app: &App, index: u32) -> impl Iterator<Item = &ProjectVolume> {
        app.mounts().iter().filter_map(move |mount| self.resolve(app, mount, index).ok())
    }

    /// Returns whether an operation keeps an instance of `app` from starting.
    pub fn locks_out(&self, app: &App) -> bool {
        self.standstills.keys().any(|key| {
            app.mounts().iter().any(|mount| {
                app.volume_key(mount, key.index.unwrap_or(0)) == *key
                    && self.standstill(key, !mount.read_only).is_some()
            })
        })
    }

    /// Returns the wait for the operation that has locked a key. An export admits readers.
    pub fn standstill(&self, key: &VolumeKey, writes: bool) -> Option<VolumeWait> {
        let kind = *self.standstills.get(key)?;
        (writes || kind != OperationKind::Export)
            .then(|| VolumeWait::Standstill { kind, key: key.clone() })
    }

    /// Keeps new tasks away from a name during an operation. `None` ends that.
    pub fn set_standstill(&mut self, key: &VolumeKey, operation: Option<OperationKind>) {
        match operation {
            Some(kind) => self.standstills.insert(key.clone(), kind),
            None => self.standstills.remove(key),
        };
        self.changed.insert(key.project.clone());
    }

    /// Adds a record, or replaces the record with the same id.
    pub fn insert(&mut self, volume: ProjectVolume, store: &mut Store) {
        self.unindex(&volume.id);
        save(&volume, store);
        self.index(volume);
    }

    /// Forgets a volume, and leaves its data alone.
    pub fn remove(&mut self, id: &VolumeId, store: &mut Store) -> Option<ProjectVolume> {
        let volume = self.unindex(id)?;
        store.delete(Table::Volumes, id.record_name(&volume.key));
        Some(volume)
    }

    /// Compares the records with resources of an agent, and adopts the volumes that they lack.
    /// Returns the ids of the volumes among the resources.
    pub fn observe<'a>(
        &mut self,
        agent: &AgentProfile,
        resources: impl Iterator<Item = &'a Resource>,
        engine: &InstanceEngine,
        store: &mut Store,
    ) -> BTreeSet<VolumeId> {
        let mut seen = BTreeSet::new();
        for resource in resources {
            let Some(disk) = engine.own_volume(resource) else { continue };
            let Some(Ok(id)) = resource.persistence_id().map(str::parse::<VolumeId>) else {
                continue;
            };
            let role = resource.reservation_role().unwrap_or_default();
            let size_mb = disk.size_mb as u64;

            if self.get(&id).is_some() {
                self.confirm(&id, agent, size_mb, store);
            } else if let Some(key) = id.key()
                && engine.deletion(&(&id).into()).is_none()
                && self.has_room_for(&key.project, 1)
            {
                self.adopt(ProjectVolume::new(id.clone(), key, role, agent, size_mb), store);
            }
            seen.insert(id);
        }
        seen
    }

    /// Notes that a volume exists. An agent that joins again keeps its volumes, but gets a new id.
    fn confirm(&mut self, id: &VolumeId, agent: &AgentProfile, size_mb: u64, store: &mut Store) {
        let Some(volume) = self.get_mut(id) else { return };
        if volume.size_mb != size_mb {
            volume.size_mb = size_mb;
            save(volume, store);
        }

        // Only offers have an agent's address, so the address alone is no change.
        let has_moved = volume.agent != AgentProfile { ip: volume.agent.ip, ..agent.clone() };
        if volume.is_unconfirmed() || has_moved {
            self.edit(id, store, |volume| {
                volume.agent = agent.clone();
                volume.missing_since_ns = None;
                if volume.stage == VolumeStage::Requested {
                    volume.stage = VolumeStage::Created;
                }
            });
        }
    }

    /// Records an existing volume. If its name has a volume already, both become rivals.
    pub fn adopt(&mut self, mut volume: ProjectVolume, store: &mut Store) {
        let is_taken = self.current(&volume.key).is_some() || self.doubt(&volume.key).is_some();
        // Only the lost record could tell whether an import was complete.
        if is_taken || volume.id.is_of_import() {
            self.demote(&volume.key, &VolumeStanding::Rival, store);
            volume.standing = VolumeStanding::Rival;
        }
        self.insert(volume, store);
    }

    /// Notes that a task of `app` with this index has run.
    pub fn note_use(&mut self, app: &App, index: u32, store: &mut Store) {
        let unused = self.mounted(app, index).filter(|volume| volume.stage == VolumeStage::Created);
        for id in Vec::from_iter(unused.map(|volume| volume.id.clone())) {
            self.edit(&id, store, |volume| {
                volume.stage = VolumeStage::Used;
                volume.missing_since_ns = None;
            });
        }
    }

    /// Returns whether a volume [awaits an inventory](ProjectVolume::awaits_inventory).
    pub fn needs_inventory(&self) -> bool {
        self.within(&PathId::root()).any(ProjectVolume::awaits_inventory)
    }

    /// Lets tasks start on an agent's reinstated volumes, except in the projects of `given_up`:
    /// the replaced and unknown instances that still run there.
    pub fn note_inventory(&mut self, agent: &AgentId, given_up: &[InstanceId], store: &mut Store) {
        let free = self.on_agent(agent).filter(|volume| {
            let is_of_project =
                |id: &InstanceId| id.app.parent().as_ref() == Some(volume.id.project());
            volume.awaits_inventory() && !given_up.iter().any(is_of_project)
        });
        for id in Vec::from_iter(free.map(|volume| volume.id.clone())) {
            self.edit(&id, store, |volume| volume.stage = VolumeStage::Used);
        }
    }

    /// Notes that an unused volume was missing in an offer of its agent.
    pub fn note_absence(&mut self, id: &VolumeId, now_ns: u64) {
        if let Some(volume) = self.get_mut(id) {
            volume.missing_since_ns = Some(now_ns);
        }
    }

    /// Lets a volume grow towards a size. A volume never shrinks.
    pub fn want_size(&mut self, id: &VolumeId, size_mb: u64) {
        let Some(volume) = self.get_mut(id) else { return };
        if volume.wanted_mb.max(volume.size_mb) != size_mb.max(volume.size_mb) {
            volume.wanted_mb = size_mb;
            self.changed.insert(id.project().clone());
        }
    }

    /// Stores the hard limit of a key's current volume.
    pub fn set_fixed_size(&mut self, key: &VolumeKey, fixed_mb: Option<u64>, store: &mut Store) {
        if let Some(volume) = self.current(key).filter(|volume| volume.fixed_mb != fixed_mb) {
            self.edit(&volume.id.clone(), store, |volume| volume.fixed_mb = fixed_mb);
        }
    }

    /// Stores whether releases deliver files to a key's current volume.
    pub fn set_receives_files(&mut self, key: &VolumeKey, receives: bool, store: &mut Store) {
        if let Some(volume) = self.current(key).filter(|volume| volume.receives_files != receives) {
            self.edit(&volume.id.clone(), store, |volume| volume.receives_files = receives);
        }
    }

    /// Gives a volume its name. The volumes that had the name are kept.
    pub fn make_current(&mut self, id: &VolumeId, stage: VolumeStage, store: &mut Store) {
        let Some(key) = self.get(id).map(|volume| volume.key.clone()) else { return };
        self.set_aside(&key, store);
        self.edit(id, store, |volume| {
            volume.standing = VolumeStanding::Current;
            volume.stage = stage;
            volume.missing_since_ns = None;
        });
    }

    /// Leaves a key without a volume, and keeps its data. Only a user may decide that.
    pub fn set_aside(&mut self, key: &VolumeKey, store: &mut Store) {
        for record in self.unreadable.remove(key).unwrap_or_default() {
            store.discard(&record);
        }
        self.demote(key, &VolumeStanding::Replaced, store);
        self.changed.insert(key.project.clone());
    }

    pub fn set_standing(&mut self, id: &VolumeId, standing: VolumeStanding, store: &mut Store) {
        self.edit(id, store, |volume| volume.standing = standing);
    }

    pub fn pop_changed(&mut self) -> Option<PathId> {
        self.changed.pop_first()
    }

    /// Returns whether each index lists exactly the recorded volumes.
    pub fn is_indexed(&self) -> bool {
        let mut expected = ProjectVolumes::default();
        for volume in self.within(&PathId::root()) {
            expected.index(volume.clone());
        }
        expected.by_key == self.by_key && expected.by_agent == self.by_agent
    }

    /// Gives the volumes that claim a key another standing.
    fn demote(&mut self, key: &VolumeKey, standing: &VolumeStanding, store: &mut Store) {
        let claiming = self.named(key).filter(|volume| volume.claims_name());
        for id in Vec::from_iter(claiming.map(|volume| volume.id.clone())) {
            self.set_standing(&id, standing.clone(), store);
        }
    }

    fn edit(&mut self, id: &VolumeId, store: &mut Store, change: impl FnOnce(&mut ProjectVolume)) {
        if let Some(mut volume) = self.unindex(id) {
            change(&mut volume);
            self.insert(volume, store);
        }
    }

    fn get_mut(&mut self, id: &VolumeId) -> Option<&mut ProjectVolume> {
        self.by_project.get_mut(id.project())?.get_mut(id)
    }

    fn index(&mut self, volume: ProjectVolume) {
        let id = volume.id.clone();
        self.changed.insert(id.project().clone());
        self.by_key.entry(volume.key.clone()).or_default().insert(id.clone());
        self.by_agent.entry(volume.agent.id.clone()).or_default().insert(id.clone());
        self.by_project.entry(id.project().clone()).or_default().insert(id, volume);
    }

    fn unindex(&mut self, id: &VolumeId) -> Option<ProjectVolume> {
        let of_project = self.by_project.get_mut(id.project())?;
        let volume = of_project.remove(id)?;
        if of_project.is_empty() {
            self.by_project.remove(id.project());
        }

        remove_from(&mut self.by_key, &volume.key, id);
        remove_from(&mut self.by_agent, &volume.agent.id, id);
        self.changed.insert(id.project().clone());
        Some(volume)
    }
}

fn save(volume: &ProjectVolume, store: &mut Store) {
    store.put(Table::Volumes, volume.id.record_name(&volume.key), volume);
}

fn remove_from<K: Ord>(index: &mut BTreeMap<K, BTreeSet<VolumeId>>, key: &K, id: &VolumeId) {
    if let Some(ids) = index.get_mut(key)
        && ids.remove(id)
        && ids.is_empty()
    {
        index.remove(key);
    }
}
