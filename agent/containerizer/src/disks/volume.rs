//! The disk usage and the limit of one persistent or named volume.
//!
//! A container is never ended for data that it found in a volume, only for adding to that data. So
//! the owner of an overfull volume can start a task that cleans up. [`Overfills`] limits such
//! starts.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use mezzo_agent_disk::{FileSystem, Shortage, Space, Usage};
use mezzo_builds::BuildTask;
use mezzo_types::{ContainerId, Resource, Value};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::breach::BreachSignal;
use super::monitor::{Measurable, Turn};
use super::overdraft::{Overdraft, Overdrafts};
use super::overfill::{CLEANUP_ROOM, CommandHash, Overfills, VolumeFull};
use super::pace::Pace;
use super::tree::Tree;
use crate::isolators::memory_bytes;

/// Usage of a volume, in percent of its limit, above which the agent warns. `mezzo status` warns at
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
    /// Smallest size that allows both the used bytes and the number of files.
    pub needed_bytes: Option<u64>,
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
    overdraft: Mutex<Overdraft>,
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
    /// Time at which a user last left, since the start of the agent.
    left_at: Option<Instant>,
    used: Option<Usage>,
    /// False if the content or the size may have changed since the last measurement began.
    is_current: bool,
    overfills: Overfills,
}

#[derive(Debug, Default)]
struct User {
    /// `None` if the container cannot write to the volume, or is exempt.
    breach: Option<BreachSignal>,
    /// True if the container mounts the volume without holding its resource.
    has_view: bool,
    /// True if the container's framework grows the volume with its use.
    may_overdraw: bool,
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

    fn may_overdraw(&self) -> bool {
        self.users.values().any(|user| user.may_overdraw)
    }
}

/// Returns the role in the path of a volume.
fn role_of(path: &Path) -> String {
    path.iter().nth_back(1).unwrap_or_default().to_string_lossy().replace(' ', "/")
}

impl Volume {
    pub(super) fn new(
        path: PathBuf,
        file_system: Arc<FileSystem>,
        is_enforced: bool,
        overdrafts: Arc<Overdrafts>,
        changed: Arc<Notify>,
    ) -> Arc<Self> {
        let (tree, state, setting_quota, turn) = Default::default();
        Arc::new(Volume {
            overdraft: Mutex::new(Overdraft::new(overdrafts, &role_of(&path))),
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
        let state = self.state.lock();
        VolumeUsage {
            name: self.path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            role: role_of(&self.path),
            resource: state.resource.clone(),
            size_bytes: state.size_bytes(),
            used_bytes: state.used.map(|used| used.bytes),
            needed_bytes: state.used.map(Usage::needed_bytes),
            in_use: !state.users.is_empty(),
        }
    }

    pub(super) fn is_on(&self, device: u64) -> bool {
        self.file_system.device == device
    }

    pub(super) fn is_build_cache_on(&self, device: u64) -> bool {
        self.is_on(device) && self.path.ends_with(BuildTask::CACHE_VOLUME) && !self.is_persistent()
    }

    /// Returns the time at which a user last left, since the start of the agent.
    pub(super) fn left_at(&self) -> Option<Instant> {
        self.state.lock().left_at
    }

    pub(super) fn is_idle_for(&self, time: Duration) -> bool {
        let state = self.state.lock();
        state.users.is_empty() && state.left_at.is_none_or(|left_at| left_at.elapsed() >= time)
    }

    pub(super) fn is_persistent(&self) -> bool {
        self.state.lock().resource.is_some()
    }

    pub(super) fn has_persistence_id(&self, id: &str) -> bool {
        self.state.lock().resource.as_ref().and_then(Resource::persistence_id) == Some(id)
    }

    pub(super) fn writers(&self) -> Vec<ContainerId> {
        let state = self.state.lock();
        let writers = state.users.iter().filter(|(_, user)| user.breach.is_some());
        writers.map(|(id, _)| id.clone()).collect()
    }

    /// Like [`writers`](Self::writers), but includes all containers that hold the volume, because
    /// those may be exempt from its limit.
    pub(super) fn possible_writers(&self) -> Vec<ContainerId> {
        let state = self.state.lock();
        let writers =
            state.users.iter().filter(|(_, user)| user.breach.is_some() || !user.has_view);
        writers.map(|(id, _)| id.clone()).collect()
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

    /// Like [`add_user`](Self::add_user), for a container that has a view of the volume.
    pub(super) fn add_viewer(
        &self,
        id: &ContainerId,
        breach: Option<BreachSignal>,
        may_overdraw: bool,
    ) {
        self.add_user(id, breach);
        self.change_user(id, |user| {
            user.has_view = true;
            user.may_overdraw |= may_overdraw;
        });
    }

    pub(super) fn is_viewed_by(&self, id: &ContainerId) -> bool {
        self.state.lock().users.get(id).is_some_and(|user| user.has_view)
    }

    /// Adapts the quota to the overdraft that the team's other volumes leave. Blocks briefly.
    pub(super) fn follow_overdraft(&self) {
        let has_quota = self.tree.get().is_some_and(|tree| tree.project.is_some());
        if has_quota && self.state.lock().may_overdraw() {
            self.apply_limit();
        }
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
        self.change(|state| {
            state.users.remove(id);
            state.left_at = Some(Instant::now());
        });
    }

    /// Removes the quota of a destroyed volume. Blocks.
    pub(super) fn remove_quota(&self) {
        self.state.lock().resource = None;
        self.draw_overdraft();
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

        let state = self.state.lock();
        let mut bytes = state.size_bytes()?;
        if state.may_overdraw() {
            bytes = bytes.saturating_add(self.overdraft.lock().allowance(self.disk_bytes()));
        }
        Usage::limit(bytes)
    }

    /// Returns the size of the file system, which can change while the agent runs.
    fn disk_bytes(&self) -> u64 {
        Space::of(&self.file_system.path).map_or(u64::MAX, |space| space.total.bytes)
    }

    /// Charges the usage beyond the size to the team. A volume without users counts too, because a
    /// team could otherwise overdraw one volume after another.
    fn draw_overdraft(&self) {
        let state = self.state.lock();
        let amounts = state.used.zip(state.size_bytes());
        let excess = amounts.map_or(0, |(used, size)| used.needed_bytes().saturating_sub(size));
        if self.overdraft.lock().draw(excess, self.disk_bytes()) {
            self.changed.notify_one();
        }
    }

    /// Sets the quota, if the volume can have a project. Blocks.
    pub(super) fn apply_limit(&self) -> &Tree {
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
        if is_almost_full(used) && !state.used.is_some_and(is_almost_full) && !state.may_overdraw()
        {
            tracing::warn!(path = ?self.path, "a volume is more than {WARNING_PERCENT}% full; see `mezzo status`");
        }
        state.used = Some(used);

        // A quota falls below the usage if two volumes have drawn the same overdraft at once. The
        // kernel then refuses further writes, so no container needs to end.
        let limit = if tree.project.is_some() && state.may_overdraw() { None } else { limit };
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
        self.draw_overdraft();
    }
}
