//! The records, and the questions that they answer by themselves.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::{App, InstanceId, PathId, ProjectMount, VolumeKey};
use mezzo_types::AgentId;

use crate::id::key_of_record;
use crate::index::VolumeIndex;
use crate::{
    Attachment, Conflict, InstanceVolumes, Selector, VolumeCreation, VolumeId, VolumePhase,
    VolumeRecord, VolumeRefusal,
};

/// Maximum number of a project's volumes. The start or end of a task that mounts a volume visits
/// the volumes of its project. Replaced volumes count too. At the limit, a new volume waits.
pub const PROJECT_VOLUMES_MAX: usize = 1024;

/// A change that the scheduler must store, with the name of its record.
pub enum RecordChange<'a> {
    Put(String, &'a VolumeRecord),
    Delete(String),
    /// A user has given up the volume of this unreadable record.
    Discard(String),
}

/// All records. Only [`Volumes`](crate::Volumes) can change them.
#[derive(Default)]
pub struct VolumeTable {
    records: BTreeMap<VolumeId, VolumeRecord>,
    indexes: Indexes,
    /// The names of the unreadable records of views. That of a resource holds its app instead.
    unreadable: BTreeMap<VolumeKey, Vec<String>>,
    /// The records to store, by name; `None` for a deletion.
    unstored: BTreeMap<String, Option<VolumeId>>,
    discarded: Vec<String>,
    /// The projects whose apps may have a use for a change.
    changed_projects: BTreeSet<PathId>,
}

#[derive(Default, PartialEq)]
struct Indexes {
    by_name: VolumeIndex<(Attachment, VolumeKey)>,
    by_agent: VolumeIndex<AgentId>,
    views: VolumeIndex<PathId>,
    resources: VolumeIndex<PathId>,
    by_instance: VolumeIndex<InstanceId>,
    /// The resources that have lost their instances, by app.
    left: VolumeIndex<PathId>,
    doubtful: VolumeIndex<PathId>,
}

impl Indexes {
    fn set(&mut self, volume: &VolumeRecord, is_listed: bool) {
        let VolumeRecord { id, attachment, key, agent, .. } = volume;
        self.by_name.set(&(*attachment, key.clone()), id, is_listed);
        self.by_agent.set(&agent.id, id, is_listed);
        self.doubtful.set(&key.project, id, is_listed && volume.is_doubtful);

        let Some(instance) = volume.reservation() else {
            return self.views.set(&key.project, id, is_listed);
        };
        self.resources.set(&key.project, id, is_listed);
        self.by_instance.set(&instance, id, is_listed);
        let is_left = !volume.has_instance() && volume.phase != VolumePhase::Incoming;
        self.left.set(&key.project, id, is_listed && is_left);
    }
}

impl VolumeTable {
    pub(crate) fn restore<'a>(
        records: Vec<VolumeRecord>,
        unreadable: impl Iterator<Item = &'a str>,
    ) -> VolumeTable {
        let mut table = VolumeTable::default();
        for volume in records {
            table.insert(volume);
        }
        table.unstored.clear();

        for name in unreadable {
            if let Some(key) = key_of_record(name) {
                table.unreadable.entry(key).or_default().push(name.to_owned());
            }
        }
        table
    }

    // Volumes of both kinds

    pub fn get(&self, id: &VolumeId) -> Option<&VolumeRecord> {
        self.records.get(id)
    }

    /// Returns the volumes of the app or group `id`, and of the apps and groups in it.
    pub fn within(&self, id: &PathId) -> impl Iterator<Item = &VolumeRecord> + use<'_> {
        self.find(self.indexes.views.within(id).chain(self.indexes.resources.within(id)))
    }

    pub fn on_agent(&self, agent: &AgentId) -> impl Iterator<Item = &VolumeRecord> + use<'_> {
        self.find(self.indexes.by_agent.get(agent))
    }

    /// Returns the volumes that have a name or have had it.
    pub(crate) fn with_name(
        &self,
        attachment: Attachment,
        key: &VolumeKey,
    ) -> impl Iterator<Item = &VolumeRecord> + use<'_> {
        self.find(self.indexes.by_name.get(&(attachment, key.clone())))
    }

    /// Returns the current volumes of those selected names that have one.
    pub fn selected<'a, 's>(
        &'a self,
        selector: &'s Selector,
    ) -> impl Iterator<Item = &'a VolumeRecord> + use<'a, 's> {
        selector.keys.iter().filter_map(|key| {
            self.with_name(selector.attachment, key).find(|volume| volume.is_current())
        })
    }

    /// Returns the volumes that are chosen and deleted together with `volume`, including itself.
    pub fn companions<'a>(&'a self, volume: &'a VolumeRecord) -> Vec<&'a VolumeRecord> {
        match volume.reservation() {
            Some(instance) => self.find(self.indexes.by_instance.get(&instance)).collect(),
            None => vec![volume],
        }
    }

    /// Returns the volumes that could take each other's place, including `volume`. An app cannot
    /// use the resources of another role, or a reservation with other names.
    pub(crate) fn alternatives<'a>(
        &'a self,
        volume: &'a VolumeRecord,
    ) -> impl Iterator<Item = &'a VolumeRecord> {
        let names = |own| self.companions(own).into_iter().map(|each| &each.key.name);
        self.with_name(volume.attachment, &volume.key).filter(move |other| {
            volume.is_view()
                || other.id == volume.id
                || (other.role == volume.role && names(other).eq(names(volume)))
        })
    }

    /// Returns the volumes that claim the name of `volume`, and could take its place.
    pub fn claimants<'a>(
        &'a self,
        volume: &'a VolumeRecord,
    ) -> impl Iterator<Item = &'a VolumeRecord> {
        self.alternatives(volume).filter(|other| other.claims_name())
    }

    /// Returns the conflict in which `volume` is a candidate.
    pub fn conflict<'a>(&'a self, volume: &'a VolumeRecord) -> Option<Conflict<'a>> {
        if !volume.claims_name() || self.indexes.doubtful.count(&volume.key.project) == 0 {
            return None;
        }
        Conflict::among(self.claimants(volume).collect())
    }

    /// Returns the conflicts between the resources that `app` could use, by index.
    pub fn conflicts_of(&self, app: &App) -> Vec<Conflict<'_>> {
        let doubtful = self.reservations(self.indexes.doubtful.get(&app.id));
        let usable = doubtful.filter(|volumes| volumes.fits(app));
        let by_index =
            BTreeMap::from_iter(usable.map(|volumes| (volumes.index(), volumes.first())));
        by_index.into_values().filter_map(|volume| self.conflict(volume)).collect()
    }

    /// Fails if the records cannot tell which volumes have the selected names.
    pub fn check_certainty(&self, selector: &Selector) -> Result<(), VolumeRefusal> {
        if selector.has_views() {
            return selector
                .keys
                .iter()
                .find_map(|key| self.check_view(key).err())
                .map_or(Ok(()), Err);
        }

        let named = selector.keys.iter().flat_map(|key| self.with_name(Attachment::Resource, key));
        let mut usable = named
            .filter(|volume| self.companions(volume).iter().map(|own| &own.key).eq(&selector.keys));
        usable.find_map(|volume| self.conflict(volume)).map_or(Ok(()), |open| Err(open.refusal()))
    }

    // Views

    pub fn of_project(&self, project: &PathId) -> impl Iterator<Item = &VolumeRecord> + use<'_> {
        self.find(self.indexes.views.get(project))
    }

    /// Returns the views of a group and of the groups in it.
    pub fn views_within(&self, group: &PathId) -> impl Iterator<Item = &VolumeRecord> + use<'_> {
        self.find(self.indexes.views.within(group))
    }

    pub fn views_on(&self, agent: &AgentId) -> impl Iterator<Item = &VolumeRecord> + use<'_> {
        self.on_agent(agent).filter(|volume| volume.is_view())
    }

    /// Returns the views of one key, in any phase.
    pub fn named(&self, key: &VolumeKey) -> impl Iterator<Item = &VolumeRecord> + use<'_> {
        self.with_name(Attachment::View, key)
    }

    pub fn current(&self, key: &VolumeKey) -> Option<&VolumeRecord> {
        self.named(key).find(|volume| volume.is_current())
    }

    /// Returns the view that an operation is filling for a key.
    pub fn incoming(&self, key: &VolumeKey) -> Option<&VolumeRecord> {
        self.named(key).find(|volume| volume.phase == VolumePhase::Incoming)
    }

    /// Returns whether a project may have `count` more volumes.
    pub fn has_room_for(&self, project: &PathId, count: usize) -> bool {
        self.indexes.views.count(project) + count <= PROJECT_VOLUMES_MAX
    }

    /// Returns whether tasks can mount a volume of `project` on `agent`.
    pub fn has_project_on(&self, project: &PathId, agent: &AgentId) -> bool {
        self.views_on(agent).any(|volume| volume.key.project == *project && volume.is_current())
    }

    /// Fails if the records cannot tell which view has a key.
    pub fn check_view(&self, key: &VolumeKey) -> Result<(), VolumeRefusal> {
        if let Some(conflict) = self.named(key).find_map(|volume| self.conflict(volume)) {
            return Err(conflict.refusal());
        }
        if self.unreadable.contains_key(key) {
            return Err(VolumeRefusal::Unreadable(key.clone()));
        }
        Ok(())
    }

    /// Returns the view that the instance of `app` with this index gets for `mount`.
    pub fn resolve(
        &self,
        app: &App,
        mount: &ProjectMount,
        index: u32,
    ) -> Result<&VolumeRecord, VolumeRefusal> {
        let key = app.volume_key(mount, index);
        self.check_view(&key)?;

        match self.current(&key) {
            Some(volume) if volume.role != app.role => Err(VolumeRefusal::Role(key)),
            Some(volume) => Ok(volume),
            None if mount.external => Err(VolumeRefusal::External { key }),
            None => Err(VolumeRefusal::Missing(key)),
        }
    }

    /// Returns the existing views of the instance of `app` with this index.
    pub fn mounted<'a, 'b>(
        &'a self,
        app: &'b App,
        index: u32,
    ) -> impl Iterator<Item = &'a VolumeRecord> + use<'a, 'b> {
        app.mounts().iter().filter_map(move |mount| self.resolve(app, mount, index).ok())
    }

    // Resources

    pub fn of_instance(&self, id: &InstanceId) -> Option<InstanceVolumes<'_>> {
        InstanceVolumes::new(self.find(self.indexes.by_instance.get(id)).collect())
    }

    /// Returns the knowledge about an instance's volumes. Without records, they may have data.
    pub fn creation_of(&self, id: &InstanceId) -> VolumeCreation {
        let mut own = self.find(self.indexes.by_instance.get(id));
        own.next().map_or(VolumeCreation::Used, |volume| volume.creation)
    }

    /// Returns the volumes of an instance that no longer exists.
    pub fn left_by(&self, id: &InstanceId) -> Option<InstanceVolumes<'_>> {
        let volumes = self.of_instance(id)?;
        let first = volumes.first();
        (!first.has_instance() && first.phase != VolumePhase::Incoming).then_some(volumes)
    }

    /// Returns the volumes of an app's former instances.
    pub fn left_of(&self, app: &PathId) -> impl Iterator<Item = InstanceVolumes<'_>> + use<'_> {
        self.reservations(self.indexes.left.get(app))
    }

    /// Does the same for the app `id`, or for the apps in the group `id`.
    pub fn left_within(&self, id: &PathId) -> impl Iterator<Item = InstanceVolumes<'_>> + use<'_> {
        self.reservations(self.indexes.left.within(id))
    }

    /// Returns the volumes of the present and former instances of an app.
    pub fn of_app(&self, app: &PathId) -> impl Iterator<Item = InstanceVolumes<'_>> + use<'_> {
        self.reservations(self.indexes.resources.get(app))
    }

    fn find<'a>(
        &'a self,
        ids: impl Iterator<Item = &'a VolumeId>,
    ) -> impl Iterator<Item = &'a VolumeRecord> {
        ids.filter_map(|id| self.records.get(id))
    }

    /// Returns the reservations that begin with one of `ids`.
    fn reservations<'a>(
        &'a self,
        ids: impl Iterator<Item = &'a VolumeId>,
    ) -> impl Iterator<Item = InstanceVolumes<'a>> {
        self.find(ids).filter_map(|volume| {
            InstanceVolumes::new(self.companions(volume)).filter(|all| all.first().id == volume.id)
        })
    }

    // Changes

    /// Adds a record, or replaces the record with the same id.
    pub(crate) fn insert(&mut self, volume: VolumeRecord) {
        self.remove(&volume.id);
        self.indexes.set(&volume, true);
        self.unstored.insert(volume.record_name(), Some(volume.id.clone()));
        if volume.is_view() {
            self.wake(&volume.key.project);
        }
        self.records.insert(volume.id.clone(), volume);
    }

    /// Forgets a volume, and leaves its data alone.
    pub(crate) fn remove(&mut self, id: &VolumeId) -> Option<VolumeRecord> {
        let volume = self.records.remove(id)?;
        self.indexes.set(&volume, false);
        self.unstored.insert(volume.record_name(), None);
        if volume.is_view() {
            self.wake(&volume.key.project);
        }
        Some(volume)
    }

    /// Stores a record only if `change` has changed it.
    pub(crate) fn edit(&mut self, id: &VolumeId, change: impl FnOnce(&mut VolumeRecord)) {
        let Some(old) = self.records.get(id) else { return };
        let mut new = old.clone();
        change(&mut new);
        if new != *old {
            self.insert(new);
        }
    }

    /// Returns a record for a change that concerns no index and no app.
    pub(crate) fn detail(&mut self, id: &VolumeId, is_stored: bool) -> Option<&mut VolumeRecord> {
        let volume = self.records.get_mut(id)?;
        if is_stored {
            self.unstored.insert(volume.record_name(), Some(id.clone()));
        }
        Some(volume)
    }

    pub(crate) fn discard_unreadable(&mut self, key: &VolumeKey) {
        self.discarded.extend(self.unreadable.remove(key).unwrap_or_default());
        self.wake(&key.project);
    }

    pub(crate) fn wake(&mut self, project: &PathId) {
        self.changed_projects.insert(project.clone());
    }

    pub(crate) fn take_changed_projects(&mut self) -> BTreeSet<PathId> {
        std::mem::take(&mut self.changed_projects)
    }

    pub(crate) fn take_changes(&mut self) -> impl Iterator<Item = RecordChange<'_>> {
        let discarded = std::mem::take(&mut self.discarded).into_iter().map(RecordChange::Discard);
        let changed = std::mem::take(&mut self.unstored).into_iter().map(|(name, id)| {
            match id.and_then(|id| self.records.get(&id)) {
                Some(volume) => RecordChange::Put(name, volume),
                None => RecordChange::Delete(name),
            }
        });
        discarded.chain(changed)
    }

    /// Returns whether each index lists exactly the recorded volumes.
    pub(crate) fn is_indexed(&self) -> bool {
        let mut expected = Indexes::default();
        for volume in self.records.values() {
            expected.set(volume, true);
        }
        expected == self.indexes
    }
}
