//! The disk usage and the limit of one persistent or named volume.
//!
//! A container is never ended for data that it found in a volume, only for adding to that data. So
//! the owner of an overfull volume can start a task that cleans up. [`Overfills`] limits such
//! starts.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use mezzo_agent_disk::{FileSystem, Shortage, Usage};
use mezzo_types::{ContainerId, Resource, Value};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::breach::BreachSignal;
use super::monitor::{Measurable, Turn};
use super::overfill::{CLEANUP_ROOM, CommandHash, Overfills, VolumeFull};
use super::pace::Pace;
use super::tree::Tree;
use crate::isolators::memory_bytes;

/// Usage of a volume, in percent of its size, above which the agent warns. `mezzo status` warns at
/// the same level.
const WARNING_PERCENT: u64 = 85;
/// Maximum number of files that a launch visits in a volume. A larger volume is measured after the
/// launch.
const LAUNCH_VISITS_MAX: u32 = 10_000;

/// The state of a volume, for statistics and lists.
#[derive(Clone, Debug)]
pub struct VolumeUsage {
    pub role: String,
    /// The persistence id, or the name of a named volume.
    pub name: String,
    /// The resource of a persistent volume, and its size. Both are `None` for a named volume.
    pub resource: Option<Resource>,
    pub size_bytes: Option<u64>,
    /// `None` before the first measurement.
    pub used_bytes: Option<u64>,
    pub in_use: bool,
}

#[derive(Debug)]
pub(super) struct Volume {
    pub(super) path: PathBuf,
    file_system: Arc<FileSystem>,
    is_enforced: bool,
    /// Set at the first use, because that needs system calls.
    tree: OnceLock<Tree>,
    state: Mutex<State>,
    /// Keeps an older size from overwriting a newer size in the kernel.
    setting_quota: Mutex<()>,
    turn: Turn,
    /// Wakes the monitor.
    changed: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    resource: Option<Resource>,
    users: BTreeMap<ContainerId, User>,
    used: Option<Usage>,
    /// False if the content or the size may have changed since the last measurement began.
    is_current: bool,
    overfills: Overfills,
}

#[derive(Debug, Default)]
struct User {
    /// `None` if the container cannot write to the volume, or is exempt.
    breach: Option<BreachSignal>,
    /// Time from which the container may have written.
    since: Option<Instant>,
    /// Usage that the container found.
    baseline: Option<Usage>,
    /// Usage that ends the grace period, once the container has overfilled the volume.
    ceiling: Option<Usage>,
    /// Deleted files that the container keeps open.
    deleted: Usage,
}

impl State {
    fn size_bytes(&self) -> Option<u64> {
        let Value::Scalar(megabytes) = self.resource.as_ref()?.value else { return None };
        Some(memory_bytes(megabytes))
    }
}

impl Volume {
    pub(super) fn new(
        path: PathBuf,
        file_system: Arc<FileSystem>,
        is_enforced: bool,
        changed: Arc<Notify>,
    ) -> Arc<Self> {
        let (tree, state, setting_quota, turn) = Default::default();
        Arc::new(Volume {
            path,
            file_system,
            is_enforced,
            tree,
            state,
            setting_quota,
            turn,
            changed,
        })
    }

    pub(super) fn usage(&self) -> VolumeUsage {
        let mut names = self.path.iter().rev().map(|name| name.to_string_lossy().into_owned());
        let state = self.state.lock();
        VolumeUsage {
            name: names.next().unwrap_or_default(),
            role: names.next().unwrap_or_default().replace(' ', "/"),
            resource: state.resource.clone(),
            size_bytes: state.size_bytes(),
            used_bytes: state.used.map(|used| used.bytes),
            in_use: !state.users.is_empty(),
        }
    }

    pub(super) fn is_persistent(&self) -> bool {
        self.state.lock().resource.is_some()
    }

    pub(super) fn is_current(&self) -> bool {
        self.state.lock().is_current
    }

    pub(super) fn set_resource(&self, resource: &Resource) {
        if self.state.lock().resource.as_ref() != Some(resource) {
            self.change(|state| state.resource = Some(resource.clone()));
        }
    }

    /// Marks the volume as in use. Call [`begin_use`](Self::begin_use) before the container can
    /// write.
    pub(super) fn add_user(&self, id: &ContainerId, breach: Option<BreachSignal>) {
        let mut state = self.state.lock();
        let user = state.users.entry(id.clone()).or_default();
        user.breach = user.breach.take().or(breach);
    }

    /// Sets the quota, and notes the usage that a new user finds. Blocks. Fails if the user may not
    /// write to the full volume.
    pub(super) fn begin_use(
        &self,
        id: &ContainerId,
        command: Option<CommandHash>,
    ) -> Result<(), VolumeFull> {
        let can_write = match self.state.lock().users.get(id) {
            Some(user) if user.since.is_none() => user.breach.is_some(),
            _ => return Ok(()),
        };

        let tree = self.apply_limit();
        let mut visits = 0..LAUNCH_VISITS_MAX;
        let found = tree.usage(|_| false, |_| visits.next().is_some());
        // A walk that used up its visits may be incomplete.
        let found = if visits.is_empty() { None } else { found.ok() };

        let used = found.or(self.state.lock().used);
        if can_write && let Some((used, limit)) = used.zip(self.limit()) {
            let admitted = self.state.lock().overfills.admit(command, used, tree.tolerated(limit));
            admitted.map_err(|source| VolumeFull {
                path: self.path.clone(),
                used,
                limit,
                source,
            })?;
        }

        self.set_baseline(id, found);
        Ok(())
    }

    /// Like [`begin_use`](Self::begin_use), for a container that has survived a restart of the
    /// agent.
    pub(super) fn resume_use(&self, id: &ContainerId) {
        self.tree.get_or_init(|| Tree::recover(&self.file_system, &self.path));
        self.set_baseline(id, None);
    }

    /// Without a `baseline`, the next measurement provides it.
    fn set_baseline(&self, id: &ContainerId, baseline: Option<Usage>) {
        self.change_user(id, |user| (user.since, user.baseline) = (Some(Instant::now()), baseline));
    }

    /// Notes that a user has run, and how much space its `deleted` files take in the volume.
    pub(super) fn report_activity(&self, id: &ContainerId, deleted: Usage) {
        self.change_user(id, |user| user.deleted = deleted);
    }

    pub(super) fn remove_user(&self, id: &ContainerId) {
        self.change(|state| drop(state.users.remove(id)));
    }

    /// Removes the quota of a destroyed volume. Blocks.
    pub(super) fn remove_quota(&self) {
        self.state.lock().resource = None;
        if self.tree.get().is_some() {
            self.apply_limit();
        }
    }

    /// Returns the amounts beyond the volume's size that were added on one file system while a
    /// container could write.
    pub(super) fn excess(
        &self,
        id: &ContainerId,
        device: u64,
        shortage: &Shortage,
    ) -> Option<Usage> {
        let state = self.state.lock();
        let user = state
            .users
            .get(id)
            .filter(|user| user.breach.is_some() && self.file_system.device == device)?;
        let excess = |usage| shortage.excess(usage, state.size_bytes().unwrap_or(0));
        Some(excess(state.used?).beyond(excess(user.baseline?)))
    }

    fn change_user(&self, id: &ContainerId, change: impl FnOnce(&mut User)) {
        self.change(|state| state.users.get_mut(id).map_or((), change));
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        state.is_current = false;
        self.changed.notify_one();
    }

    fn limit(&self) -> Option<Usage> {
        if !self.is_enforced {
            return None;
        }
        Usage::limit(self.state.lock().size_bytes()?)
    }

    fn apply_limit(&self) -> &Tree {
        let tree = self.tree.get_or_init(|| self.open_tree());
        let _guard = self.setting_quota.lock();
        tree.set_limit(self.limit());
        tree
    }

    /// Gives a project only to an empty volume. Existing symbolic links cannot be added to a
    /// project, and could no longer be renamed.
    fn open_tree(&self) -> Tree {
        let tree = Tree::recover(&self.file_system, &self.path);
        let needs_project =
            tree.project.is_none() && self.file_system.quotas.is_ok() && self.limit().is_some();
        if needs_project
            && fs::read_dir(&self.path).is_ok_and(|mut entries| entries.next().is_none())
        {
            return Tree::with_quota(&self.file_system, &self.path, None);
        }
        tree
    }

    /// Stores the result of a measurement that began at `started`, and ends the users that have
    /// overfilled the volume.
    fn record(&self, tree: &Tree, mut used: Usage, started: Instant) {
        let limit = self.limit();
        let subject = format!("the volume '{}'", self.usage().name);
        let mut state = self.state.lock();
        if tree.project.is_none() {
            used += state.users.values().map(|user| user.deleted).sum();
        }

        let is_almost_full = |used: Usage| {
            limit.is_some_and(|limit| used.bytes > limit.bytes / 100 * WARNING_PERCENT)
        };
        if is_almost_full(used) && !state.used.is_some_and(is_almost_full) {
            tracing::warn!(path = ?self.path, "a volume is more than {WARNING_PERCENT}% full; see `mezzo status`");
        }
        state.used = Some(used);

        for user in
            state.users.values_mut().filter(|user| user.since.is_some_and(|since| since <= started))
        {
            let baseline = user.baseline.get_or_insert(used);
            let (Some(limit), Some(breach)) = (limit, &user.breach) else { continue };
            if used.exceeds(tree.tolerated(limit).at_least(*baseline + CLEANUP_ROOM)) {
                breach.exceeded(
                    &subject,
                    used,
                    limit,
                    &mut user.ceiling,
                    "its data is kept; grow it (see `mezzo status`), or run another command that deletes files",
                );
            } else if baseline.exceeds(limit) && !used.exceeds(limit) {
                // The container has cleaned up, and may not overfill the volume again.
                *baseline = used;
            }
        }
    }
}

impl Measurable for Volume {
    fn turn(&self) -> &Turn {
        &self.turn
    }

    fn measure(&self, pace: &Pace) {
        self.state.lock().is_current = true;
        let started = Instant::now();
        let tree = self.apply_limit();

        let mut visit = pace.throttle();
        let proceed = |_| {
            visit();
            true
        };
        match tree.usage(|_| false, proceed) {
            Ok(used) => self.record(tree, used, started),
            Err(error) => tracing::warn!(path = ?self.path, %error, "could not measure a volume"),
        }
    }
}
