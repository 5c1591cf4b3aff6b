//! All persistent and named volumes of the agent.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mezzo_agent_disk::FileSystem;
use mezzo_telemetry::chain;
use mezzo_types::{ContainerId, Resource, Resources};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::breach::BreachSignal;
use super::overdraft::Overdrafts;
use super::tree::FileSystems;
use super::volume::{Volume, VolumeUsage};
use crate::volumes::{VolumeError, delete_named, list_named, locate, named_path};

/// Failure to use or remove a named volume.
#[derive(Debug, thiserror::Error)]
pub enum NamedVolumeError {
    #[error("role '{role}' has no named volume '{name}'")]
    NotFound { role: String, name: String },
    #[error("the volume '{0}' is in use; end its tasks first")]
    InUse(String),
    #[error("the volume '{0}' is being removed; try again")]
    Removing(String),
    #[error(transparent)]
    Remove(#[from] VolumeError),
}

#[derive(Debug)]
pub(super) struct VolumeTable {
    work_dir: PathBuf,
    file_systems: Arc<FileSystems>,
    is_enforced: bool,
    entries: Mutex<Entries>,
    pub(super) overdrafts: Arc<Overdrafts>,
    /// Notified when a volume needs a measurement, or an overdraft has changed.
    pub(super) changed: Arc<Notify>,
}

/// The volumes by path. The number of volumes on the disks bounds their number.
#[derive(Debug, Default)]
struct Entries {
    volumes: BTreeMap<PathBuf, Arc<Volume>>,
    removing: BTreeSet<PathBuf>,
}

impl VolumeTable {
    /// Finds the named volumes. Blocks.
    pub(super) fn open(work_dir: &Path, file_systems: Arc<FileSystems>, is_enforced: bool) -> Self {
        let table = VolumeTable {
            work_dir: work_dir.to_owned(),
            file_systems,
            is_enforced,
            entries: Mutex::default(),
            overdrafts: Arc::default(),
            changed: Arc::default(),
        };

        for path in list_named(work_dir) {
            table.entry(&mut table.entries.lock(), path);
        }
        table
    }

    pub(super) fn all(&self) -> Vec<Arc<Volume>> {
        self.entries.lock().volumes.values().cloned().collect()
    }

    /// Returns the volume of a container's `resource`, or `None` if that is not a persistent
    /// volume.
    pub(super) fn persistent(&self, resource: &Resource) -> Option<Arc<Volume>> {
        resource.persistence_id()?;
        let path = locate(&self.work_dir, resource).ok()?.path;
        let volume = self.entry(&mut self.entries.lock(), path);
        // Containers are recovered before the agent's resources.
        if !volume.is_persistent() {
            volume.set_resource(resource);
        }
        Some(volume)
    }

    /// Gives a container a view of the persistent volume `resource`.
    pub(super) fn use_view(
        &self,
        resource: &Resource,
        user: &ContainerId,
        breach: Option<BreachSignal>,
        may_overdraw: bool,
    ) -> Option<Arc<Volume>> {
        // The user precedes the size. Otherwise a restarted agent could set a quota without the
        // overdraft for a moment, and fail a write.
        let path = locate(&self.work_dir, resource).ok()?.path;
        self.entry(&mut self.entries.lock(), path).add_viewer(user, breach, may_overdraw);
        self.persistent(resource)
    }

    /// Returns the file system of the persistent volume `resource`.
    pub(super) fn file_system_of(&self, resource: &Resource) -> Option<&FileSystem> {
        Some(self.file_systems.of(&locate(&self.work_dir, resource).ok()?.path))
    }

    /// Replaces the persistent volumes with those in `total`, and returns the destroyed volumes.
    pub(super) fn set_persistent(&self, total: &Resources) -> Vec<Arc<Volume>> {
        let mut kept = BTreeSet::new();
        for resource in total.iter() {
            if let Some(volume) = self.persistent(resource) {
                volume.set_resource(resource);
                kept.insert(volume.path.clone());
            }
        }

        let mut entries = self.entries.lock();
        let destroyed = entries
            .volumes
            .extract_if(.., |path, volume| volume.is_persistent() && !kept.contains(path));
        destroyed.map(|(_, volume)| volume).collect()
    }

    /// Protects a named volume, which need not exist yet, from removal.
    pub(super) fn use_named(
        &self,
        role: &str,
        name: &str,
        user: &ContainerId,
        breach: Option<BreachSignal>,
    ) -> Result<Arc<Volume>, NamedVolumeError> {
        let path = named_path(&self.work_dir, role, name);
        let mut entries = self.entries.lock();
        if entries.removing.contains(&path) {
            return Err(NamedVolumeError::Removing(name.to_owned()));
        }
        let volume = self.entry(&mut entries, path);
        volume.add_user(user, breach);
        Ok(volume)
    }

    /// Ends a container's use of a volume. Forgets a named volume that a failed launch has not
    /// created. Blocks.
    pub(super) fn release(&self, volume: &Volume, user: &ContainerId) {
        let is_missing = !volume.is_persistent() && !volume.path.exists();
        let mut entries = self.entries.lock();
        volume.remove_user(user);
        if is_missing && !volume.usage().in_use {
            entries.volumes.remove(&volume.path);
        }
    }

    /// Returns whether a build uses a cache on `device`.
    pub(super) fn is_building(&self, device: u64) -> bool {
        self.all().iter().any(|volume| volume.is_build_cache_on(device) && volume.usage().in_use)
    }

    /// Returns whether a named volume is being removed.
    pub(super) fn is_removing(&self) -> bool {
        !self.entries.lock().removing.is_empty()
    }

    /// Deletes the oldest build cache on `device` that no build has used for `idle_time`. Returns
    /// false if there is no such cache. Blocks.
    pub(super) fn delete_build_cache(&self, device: u64, idle_time: Duration) -> bool {
        let mut caches = self.all();
        caches.retain(|volume| volume.is_build_cache_on(device) && volume.is_idle_for(idle_time));
        let Some(oldest) = caches.iter().min_by_key(|volume| volume.left_at()) else {
            return false;
        };
        let VolumeUsage { role, name, .. } = oldest.usage();

        tracing::info!(role, "deleting a build cache, because the disk is short of space");
        let deleted = self.remove_named(&role, &name, |path| delete_named(&self.work_dir, path));
        if let Err(error) = &deleted {
            tracing::warn!(role, error = %chain(error), "could not delete a build cache");
        }
        deleted.is_ok()
    }

    /// Calls `remove` with the path of a named volume, while no container can use that volume.
    pub(super) fn remove_named(
        &self,
        role: &str,
        name: &str,
        remove: impl FnOnce(&Path) -> Result<(), VolumeError>,
    ) -> Result<(), NamedVolumeError> {
        let mut entries = self.entries.lock();
        // The names are untrusted, so only the path of a known volume reaches the file system.
        let volume = entries.volumes.get(&named_path(&self.work_dir, role, name));
        let Some(volume) = volume.filter(|volume| !volume.is_persistent()).cloned() else {
            return Err(NamedVolumeError::NotFound {
                role: role.to_owned(),
                name: name.to_owned(),
            });
        };

        if volume.usage().in_use {
            return Err(NamedVolumeError::InUse(name.to_owned()));
        }
        if !entries.removing.insert(volume.path.clone()) {
            return Err(NamedVolumeError::Removing(name.to_owned()));
        }
        drop(entries);

        let removed = remove(&volume.path);
        let mut entries = self.entries.lock();
        entries.removing.remove(&volume.path);
        removed?;
        entries.volumes.remove(&volume.path);
        Ok(())
    }

    fn entry(&self, entries: &mut Entries, path: PathBuf) -> Arc<Volume> {
        Arc::clone(entries.volumes.entry(path).or_insert_with_key(|path| {
            let file_system = Arc::clone(self.file_systems.of(path));
            let overdrafts = Arc::clone(&self.overdrafts);
            let changed = Arc::clone(&self.changed);
            Volume::new(path.clone(), file_system, self.is_enforced, overdrafts, changed)
        }))
    }
}
