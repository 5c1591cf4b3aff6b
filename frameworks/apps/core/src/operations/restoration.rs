//! The volumes that a snapshot gives to a project or an app.
//!
//! A restore is refused while a task of the set is on a silent agent, because that task may still
//! accept writes. Volumes that the snapshot lacks keep their data, and the new volumes must join
//! them on their agent. Apps whose volumes do not exist yet wait for the restore. A restore reads
//! only the storage of the role that gets the volumes.

use std::collections::BTreeSet;

use mezzo_apps_model::backup::{Backup, DataSet, StartRestore};
use mezzo_apps_model::{App, PathId, Timestamp, VolumeKey, check_volume_name};
use mezzo_apps_volumes::Selector;
use mezzo_backups::{Repository, SavedVolume, Snapshot};
use serde::{Deserialize, Serialize};

use super::View;
use super::data::{Data, check_agent_of};
use super::destination::{Choice, NewVolume, check_count};
use super::selection;
use crate::error::OPERATION_VOLUMES_MAX;
use crate::sets::INITIAL_SIZE_MB;
use crate::{Error, OperationError, VolumeId};

/// The size of a restored volume, in percent of its data. A fuller volume would grow at once.
const SIZE_PERCENT: u64 = 130;
/// Bounds on the numbers in a snapshot, far above those of any definition.
const INDEX_MAX: u32 = 1 << 20;
const FIXED_MB_MAX: u64 = 1 << 40;

/// A request to restore a snapshot. The storage may be hostile, so the snapshot is validated.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Restoration {
    pub repository: Repository,
    pub snapshot: Snapshot,
    to: Option<String>,
}

impl Restoration {
    /// Finds the volumes of the project or app `id` that one of the request's snapshots replaces.
    pub fn plan(
        id: &PathId,
        request: &StartRestore,
        snapshot: &Snapshot,
        view: View,
    ) -> Result<(Restoration, Selector, DataSet), Error> {
        let restoration = Restoration {
            repository: request.repository.clone(),
            snapshot: snapshot.clone(),
            to: request.to.clone(),
        };
        let selector = restoration.select(id, view)?;

        let data = Data::of(&selector, view);
        let mut set = data.describe(&selector);
        set.volumes = restoration.keys(&selector.owner).map(|key| key.to_string()).collect();
        if data.volumes.is_empty() {
            let defined = data.members.first().map(|(app, _)| app.role.clone());
            let role = defined.or_else(|| request.role.clone());
            set.role = role.unwrap_or_else(|| view.round.config.default_role.clone());
        }

        restoration.prepare(&selector, &set.role, view)?;
        Ok((restoration, selector, set))
    }

    /// Describes the snapshot for users.
    pub fn backup(&self) -> Backup {
        let Snapshot { id, origin, added_bytes, .. } = &self.snapshot;
        Backup {
            id: id.clone(),
            time: Timestamp::from_unix_ms(origin.time_ms.try_into().unwrap_or_default()),
            bytes: self.snapshot.bytes(),
            added_bytes: *added_bytes,
            warning: None,
        }
    }

    fn keys<'a>(&'a self, owner: &'a PathId) -> impl Iterator<Item = VolumeKey> + use<'a> {
        self.snapshot.volumes.iter().map(|SavedVolume { volume, .. }| VolumeKey {
            project: owner.clone(),
            name: volume.name.clone(),
            index: volume.index,
        })
    }

    fn select(&self, id: &PathId, view: View) -> Result<Selector, OperationError> {
        let app = view.workloads.get(id).filter(|own| !own.is_removed()).map(|own| own.app());
        let project = app.map_or_else(|| id.clone(), |app| app.volume_project());

        let keys = BTreeSet::from_iter(self.keys(&project));
        let is_in_range = |SavedVolume { volume, .. }: &SavedVolume| {
            volume.index <= Some(INDEX_MAX) && volume.fixed_mb <= Some(FIXED_MB_MAX)
        };
        let is_valid = self.snapshot.is_printable()
            && self.snapshot.volumes.iter().all(is_in_range)
            && (1..=OPERATION_VOLUMES_MAX).contains(&keys.len())
            && keys.len() == self.snapshot.volumes.len()
            && keys.iter().all(|key| check_volume_name(&key.name).is_ok() && VolumeId::fits(key));
        if !is_valid {
            return Err(OperationError::InvalidSnapshot);
        }

        // Only an app with persistent volumes has a repository of its own.
        if self.repository.owner().is_some_and(|owner| self.snapshot.origin.apps == [owner]) {
            return select_instance(app.map(AsRef::as_ref), &keys);
        }
        if app.is_some_and(|app| app.persistent_volumes().next().is_some()) {
            return Err(OperationError::NeedsProject(id.clone()));
        }
        Ok(Selector::of_project(&project, keys))
    }

    /// Checks that the restore can begin now. Returns the volumes to create, and their agents.
    pub fn prepare(
        &self,
        selector: &Selector,
        role: &str,
        view: View,
    ) -> Result<(Vec<NewVolume>, Choice), Error> {
        let data = Data::of(selector, view);
        data.check_access(selector, view)?;

        let tasks = selection::tasks(selector, view);
        if let Some(writer) = tasks.iter().find(|user| user.is_suspect() || user.is_out_of_touch())
        {
            let host = writer.agent.name().to_owned();
            return Err(OperationError::MayStillWrite { app: writer.id.app.clone(), host }.into());
        }

        let mut volumes = Vec::new();
        for (key, saved) in self.keys(&selector.owner).zip(&self.snapshot.volumes) {
            let fixed_mb = if selector.has_views() {
                fixed_size_in_project(&key, role, saved, view)?
            } else {
                persistent_size(&key, &data)
            };
            volumes.push(new_volume(key, saved, fixed_mb)?);
        }
        check_count(selector, view.volumes)?;

        let choice = self.choose(&data, !tasks.is_empty())?;
        Ok((volumes, choice))
    }

    /// A set that runs, or that keeps further volumes, stays on its agent.
    fn choose(&self, data: &Data, is_running: bool) -> Result<Choice, OperationError> {
        let named = self.to.clone().map(Choice::Named);
        let Some(first) = data.neighbours.first() else {
            return Ok(match (named, data.volume_agent()) {
                (Some(named), _) => named,
                (None, Some(volume_agent)) if is_running => Choice::Only(volume_agent.clone()),
                (None, _) => Choice::Any,
            });
        };

        check_agent_of(&data.neighbours, first.agent())?;
        if named.is_some_and(|choice| !choice.allows(first.agent())) {
            let host = first.agent().name().to_owned();
            return Err(OperationError::Split { key: first.key().clone(), host });
        }
        Ok(Choice::Only(first.agent().clone()))
    }
}

fn select_instance(
    app: Option<&App>,
    keys: &BTreeSet<VolumeKey>,
) -> Result<Selector, OperationError> {
    let names = BTreeSet::from_iter(keys.iter().map(|key| key.name.as_str()));
    let indexes = BTreeSet::from_iter(keys.iter().map(|key| key.index));
    let [Some(index)] = Vec::from_iter(indexes)[..] else {
        return Err(OperationError::InvalidSnapshot);
    };

    match app {
        Some(app) if names == app.persistent_volumes().map(|(name, _)| &**name).collect() => {
            Ok(Selector::of_instance(app, index))
        }
        _ => Err(OperationError::NeedsPersistentVolumes(Vec::from_iter(names).join(", "))),
    }
}

/// Checks a name against the project's volumes and mounts. Returns the hard limit that applies.
fn fixed_size_in_project(
    key: &VolumeKey,
    role: &str,
    saved: &SavedVolume,
    view: View,
) -> Result<Option<u64>, OperationError> {
    let VolumeKey { project, name, index } = key;

    // Each entry has a role, says whether each replica has its own volume, and has a limit.
    let mut uses = Vec::new();
    for app in view.sets.of_project(project).iter().flat_map(|set| set.apps()) {
        let mounts = app.mounts().iter().filter(|mount| mount.name == *name);
        uses.extend(mounts.map(|mount| (app.role.as_str(), mount.per_replica, mount.size)));
    }
    for volume in view.volumes.of_project(project) {
        if volume.key().name == *name && volume.claims_name() {
            uses.push((volume.role(), volume.key().index.is_some(), volume.fixed_mb()));
        }
    }

    if uses.iter().any(|(other, _, _)| *other != role) {
        return Err(OperationError::OtherRole(key.clone()));
    }
    if uses.iter().any(|(_, per_replica, _)| *per_replica != index.is_some()) {
        return Err(OperationError::PerReplica { project: project.clone(), name: name.clone() });
    }
    let limits = uses.iter().map(|(_, _, fixed_mb)| *fixed_mb);
    Ok(limits.max().unwrap_or(saved.volume.fixed_mb))
}

/// A persistent volume is larger than its definition after a rollback.
fn persistent_size(key: &VolumeKey, data: &Data) -> Option<u64> {
    let definitions = data.members.iter().flat_map(|(app, _)| app.persistent_volumes());
    let defined = definitions.filter(|(name, _)| **name == key.name).map(|(_, own)| own.size);
    let existing = data.volumes.iter().filter(|own| own.key() == key).map(|own| own.size_mb());
    defined.chain(existing).max()
}

fn new_volume(
    key: VolumeKey,
    saved: &SavedVolume,
    fixed_mb: Option<u64>,
) -> Result<NewVolume, OperationError> {
    let needed_mb = saved.bytes.div_ceil(1 << 20);
    let size_mb = fixed_mb.unwrap_or(INITIAL_SIZE_MB.max(needed_mb * SIZE_PERCENT / 100));
    if size_mb < needed_mb.max(1) {
        return Err(OperationError::TooSmall { key, size_mb, needed_mb });
    }
    Ok(NewVolume { key, size_mb, fixed_mb })
}
