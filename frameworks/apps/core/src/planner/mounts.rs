//! Rules for the mounts of one project. They apply only to the apps whose mounts or places change,
//! so that an existing problem never blocks its own repair.
//!
//! These changes are refused, also in a rollback:
//!
//! - Connecting volumes on two agents, or excluding a volume's agent by a constraint.
//! - `UNIQUE` or `MAX_PER` without room for the replicas that share a volume.
//! - Sharing a volume between an ordinary container and a privileged container or a task without an
//!   image.
//! - Another role or another value of `perReplica` for a volume.
//!
//! One request must not give a volume different sizes or files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::{App, PathId, ProjectMount, VolumeKey};
use mezzo_apps_volumes::{PROJECT_VOLUMES_MAX, VolumeTable};
use mezzo_toolkit::{AgentProfile, Operator, Placement};

use super::{Draft, MountError};
use crate::plan::CarryOver;
use crate::sets::VolumeSet;
use crate::{VolumeId, VolumeRecord};

/// Maximum number of mounts in all instances of a project. Each review of the project visits all
/// these mounts, and no quota limits the instances that do not fit. An app counts with 1 to 1,024
/// instances.
pub(super) const PROJECT_MOUNTS_MAX: usize = 8192;

/// A project as a draft would leave it.
pub(crate) struct ProjectMounts<'a> {
    draft: &'a Draft<'a>,
    /// The apps with mounts.
    apps: Vec<Arc<App>>,
    changed: &'a BTreeSet<PathId>,
    /// The volumes that have their names.
    volumes: BTreeMap<&'a VolumeKey, &'a VolumeRecord>,
    /// The keys with several volumes. Their agents are unknown until a user chooses, which needs
    /// the definitions of the held apps.
    contested: BTreeSet<&'a VolumeKey>,
}

impl ProjectMounts<'_> {
    /// Checks all projects of a draft.
    pub fn check(
        draft: &Draft,
        pruned: &BTreeSet<PathId>,
        stored: &VolumeTable,
        carry_over: &CarryOver,
    ) -> Result<(), MountError> {
        let changed = draft.apps.values().flatten().filter(|app| {
            app.has_mounts() && draft.catalog.app(&app.id).is_none_or(|old| needs_check(old, app))
        });
        let changed = &BTreeSet::from_iter(changed.map(|app| app.id.clone()));

        for id in BTreeSet::from_iter(changed.iter().filter_map(PathId::parent)) {
            let apps = draft.apps_within(&id).filter(|app| {
                let is_leaving = pruned.contains(&app.id)
                    || (app.one_off().is_some() && !draft.apps.contains_key(&app.id));
                app.has_mounts() && app.volume_project() == id && !is_leaving
            });

            let mut volumes = BTreeMap::new();
            let mut contested = BTreeSet::new();
            for volume in carry_over.named_volumes(&id, stored) {
                if volumes.insert(volume.key(), volume).is_some() {
                    contested.insert(volume.key());
                }
            }

            let project = ProjectMounts {
                draft,
                changed,
                apps: apps.cloned().map(Arc::new).collect(),
                volumes,
                contested,
            };

            project.check_count(&id, stored)?;
            project.check_mounts()?;
            project.check_sets()?;
        }
        Ok(())
    }

    fn changes(&self, app: &App) -> bool {
        self.changed.contains(&app.id)
    }

    fn check_count(&self, id: &PathId, stored: &VolumeTable) -> Result<(), MountError> {
        let mount_count = |app: &Arc<App>| {
            (app.index_count() as usize).clamp(1, PROJECT_VOLUMES_MAX) * app.mounts().len()
        };
        if self.apps.iter().map(mount_count).sum::<usize>() > PROJECT_MOUNTS_MAX {
            return Err(MountError::TooManyMounts(id.clone()));
        }

        let mut missing = BTreeSet::new();
        for app in &self.apps {
            let keys = distinct_indexes(app).flat_map(|index| app.volume_keys(index));
            missing.extend(keys.filter(|key| !self.volumes.contains_key(key)));
            if !stored.has_room_for(id, missing.len()) {
                return Err(MountError::TooMany(id.clone()));
            }
        }
        Ok(())
    }

    fn check_mounts(&self) -> Result<(), MountError> {
        let mut by_name: BTreeMap<&str, Vec<(&App, &ProjectMount)>> = BTreeMap::new();
        for app in &self.apps {
            for mount in app.mounts() {
                by_name.entry(&mount.name).or_default().push((app, mount));
            }
        }

        for users in by_name.values() {
            for &(app, mount) in users.iter().filter(|(app, _)| self.changes(app)) {
                self.check_volume(app, mount)?;
            }
            // All users agree if each user agrees with the next.
            for (&first, &second) in users.iter().zip(&users[1..]) {
                if self.changes(first.0) {
                    self.check_sharing(first, second)?;
                } else if self.changes(second.0) {
                    self.check_sharing(second, first)?;
                }
            }
        }
        Ok(())
    }

    /// Compares a mount with the volumes that have its name.
    fn check_volume(&self, app: &App, mount: &ProjectMount) -> Result<(), MountError> {
        let name = mount.name.clone();
        if !VolumeId::fits(&app.volume_key(mount, 0)) {
            return Err(MountError::LongName(name));
        }

        for volume in self.volumes.values().filter(|volume| volume.key().name == mount.name) {
            let stored = volume.key().index.is_some();
            if volume.role() != app.role {
                return Err(MountError::Role { app: app.id.clone(), name });
            }
            if stored != mount.per_replica {
                return Err(MountError::PerReplica { app: app.id.clone(), name, stored });
            }
        }

        let mut keys = distinct_indexes(app).map(|index| app.volume_key(mount, index));
        match keys.find(|key| mount.external && !self.volumes.contains_key(key)) {
            Some(key) => Err(MountError::External { key }),
            None => Ok(()),
        }
    }

    fn check_sharing(
        &self,
        (own, mount): (&App, &ProjectMount),
        (sharer, theirs): (&App, &ProjectMount),
    ) -> Result<(), MountError> {
        let [app, other] = [own.id.clone(), sharer.id.clone()];
        let name = mount.name.clone();
        if own.role != sharer.role {
            return Err(MountError::Role { app, name });
        }
        if own.has_user_namespace() != sharer.has_user_namespace() {
            return Err(MountError::Privileged { app, other, name });
        }

        // Sizes and files may differ while the apps are updated or rolled back one by one.
        let is_one_request = [own, sharer]
            .iter()
            .all(|app| app.version_info.is_none() && self.draft.apps.contains_key(&app.id));
        let both_deliver = !mount.files().is_empty() && !theirs.files().is_empty();
        let subject = if mount.per_replica != theirs.per_replica {
            "perReplica"
        } else if is_one_request && mount.size != theirs.size {
            "the size"
        } else if is_one_request && both_deliver && mount.files() != theirs.files() {
            "the files"
        } else {
            return Ok(());
        };
        Err(MountError::Contradiction { app, other, name, subject })
    }

    fn check_sets(&self) -> Result<(), MountError> {
        let members = (self.apps.iter())
            .flat_map(|app| distinct_indexes(app).map(move |index| (app.clone(), index)));
        let mut volume_agents: BTreeMap<PathId, Vec<(u32, &AgentProfile)>> = BTreeMap::new();
        for set in VolumeSet::all(members) {
            if !set.apps().any(|app| self.changes(app)) {
                continue;
            }

            let settled = set.volumes.iter().filter(|key| !self.contested.contains(key));
            let mut existing = settled.filter_map(|key| self.volumes.get(key).copied());
            let Some(first) = existing.next() else { continue };
            if let Some(second) = existing.find(|other| other.agent().id != first.agent().id) {
                let [first, second] = [first, second]
                    .map(|volume| format!("{} (on {})", volume.key(), volume.agent().name()));
                return Err(MountError::Split(first, second));
            }

            for (app, index) in &set.members {
                let had_volumes =
                    app.volume_keys(*index).iter().any(|key| self.volumes.contains_key(key));
                if self.changes(app) || !had_volumes {
                    volume_agents.entry(app.id.clone()).or_default().push((*index, first.agent()));
                }
            }
        }

        for app in &self.apps {
            if self.changes(app) {
                check_crowding(app)?;
            }
            if let Some(volume_agents) = volume_agents.get(&app.id) {
                check_volume_agents(app, volume_agents)?;
            }
        }
        Ok(())
    }
}

fn needs_check(old: &App, new: &App) -> bool {
    (old.mounts(), &old.role, &old.constraints) != (new.mounts(), &new.role, &new.constraints)
        || old.has_user_namespace() != new.has_user_namespace()
        || old.index_count() < new.index_count()
}

/// Returns the indexes of `app` that differ in their volumes, and at most one index too many.
pub(super) fn distinct_indexes(app: &App) -> std::ops::Range<u32> {
    let max = if app.has_volume_per_replica() { PROJECT_VOLUMES_MAX as u32 + 1 } else { 1 };
    0..app.index_count().clamp(1, max)
}

/// Checks that the constraints allow all replicas on the agent of a volume that they share.
fn check_crowding(app: &App) -> Result<(), MountError> {
    let count = app.index_count();
    for constraint in app.plain_constraints() {
        let max = match constraint.operator() {
            Operator::Unique => 1,
            Operator::MaxPer(max) => *max,
            _ => continue,
        };
        if app.replicas_share_volume() && count > max {
            let field = constraint.field().to_string();
            return Err(MountError::Crowded { app: app.id.clone(), count, max, field });
        }
    }
    Ok(())
}

fn check_volume_agents(
    app: &App,
    volume_agents: &[(u32, &AgentProfile)],
) -> Result<(), MountError> {
    let mut constraints = [app.plain_constraints(), app.pattern_constraints()].concat();
    // This operator only spreads new volumes.
    constraints.retain(|constraint| !matches!(constraint.operator(), Operator::GroupBy(_)));

    let mut placement = Placement::new(constraints);
    for &(index, agent) in volume_agents {
        let mut mismatches = placement.check(agent, app.index_count()).into_iter();
        if let Some(mismatch) = mismatches.find(|mismatch| !agent.may_lack_facts_for(mismatch)) {
            let [host, cause] = [agent.name().to_owned(), mismatch.cause().to_string()];
            return Err(MountError::Excluded { app: app.id.clone(), index, host, cause });
        }
        placement.add(agent);
    }
    Ok(())
}
