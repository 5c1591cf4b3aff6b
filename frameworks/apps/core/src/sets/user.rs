//! The facts about an app on which the sets and rooms of its project depend.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::{App, VolumeKey};
use mezzo_types::AgentId;

use crate::rooms::{Site, Size};
use crate::workload::Workload;

/// An app or job that mounts volumes of its project, or whose last tasks still do.
#[derive(Default)]
pub(super) struct User {
    /// The releases with mounts that can start without a request, newest first.
    pub releases: Vec<Arc<App>>,
    /// The indexes that need volumes and room. A stopped app keeps room for one instance.
    pub indexes: Vec<u32>,
    pub activity: Activity,
}

/// The part of a [`User`] that leaves the sets as they are.
#[derive(Default, PartialEq)]
pub(super) struct Activity {
    /// True if tasks should run, so that missing volumes must be created.
    pub should_run: bool,
    pub is_held: bool,
    /// The size of the tasks in each room.
    pub used: BTreeMap<Site, Size>,
    /// The volumes of the tasks that are not stopping.
    pub running: BTreeSet<VolumeKey>,
    /// The volumes of the other tasks, with their agents.
    pub stopping: BTreeSet<(VolumeKey, AgentId)>,
}

impl User {
    /// Returns `None` if no release and no task of the workload mounts a volume.
    pub fn of(workload: &Workload, is_held: bool) -> Option<User> {
        let mut user = User::default();
        for release in workload.releases().launchable() {
            let is_listed = |known: &Arc<App>| known.config_version() == release.config_version();
            if release.has_mounts()
                && !workload.is_removed()
                && !user.releases.iter().any(is_listed)
            {
                user.releases.push(release.clone());
            }
        }
        if user.releases.is_empty() && !workload.has_tasks_in_rooms() {
            return None;
        }
        user.indexes = workload.wanted_indexes();

        let activity = &mut user.activity;
        activity.is_held = is_held;
        activity.should_run = workload.desired() > 0;
        for instance in workload.instances().filter(|instance| instance.has_task_in_room()) {
            let agent = &instance.agent.id;
            let site = (instance.app.role.clone(), agent.clone());
            *activity.used.entry(site).or_default() += Size::of(&instance.demand());

            let keys = instance.app.volume_keys(instance.index).into_iter();
            if instance.task.stopping {
                activity.stopping.extend(keys.map(|key| (key, agent.clone())));
            } else {
                activity.running.extend(keys);
            }
        }
        Some(user)
    }

    /// Returns whether the app is scaled to 0. A job may start a run at any time.
    pub fn is_stopped(&self) -> bool {
        !self.activity.should_run && self.releases.iter().all(|app| app.mezzo.job.is_none())
    }

    /// Returns each release with each index.
    pub fn members(&self) -> impl Iterator<Item = (Arc<App>, u32)> {
        self.releases.iter().flat_map(|app| self.indexes.iter().map(|index| (app.clone(), *index)))
    }

    pub fn has_same_members(&self, other: &User) -> bool {
        let version = |app: &Arc<App>| app.version;
        self.indexes == other.indexes
            && self.releases.iter().map(version).eq(other.releases.iter().map(version))
    }

    /// Returns whether a task has the volume with this key, or could start with it.
    pub fn mounts(&self, key: &VolumeKey) -> bool {
        let index = key.index.filter(|index| self.indexes.contains(index));
        let is_defined = index.or(self.indexes.first().copied()).is_some_and(|index| {
            self.releases.iter().any(|app| app.volume_keys(index).contains(key))
        });
        is_defined || self.activity.running.contains(key)
    }
}
