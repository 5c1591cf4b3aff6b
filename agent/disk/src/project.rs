//! Projects: sets of files that the kernel counts and limits together.
//!
//! The file system is the only record of project ids. A directory has its id, and an id is free if
//! no file has it. So no crash can leak an id, and an id is not reused while old files would count
//! against its new owner.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::ops::Range;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::{Arc, Weak};

use mezzo_agent_sys::{
    limit_project, next_project_quota, project_id, project_quota, set_project_id,
};
use parking_lot::Mutex;
use rustix::fs::fstat;

use crate::{FileSystem, Usage};

/// The ids that this crate assigns. Administrators, Docker, Mesos and the kubelet use far lower
/// ids.
const IDS: Range<u32> = 1 << 30..1 << 31;
/// Number of ids, as a power of two, among which the search for a free id begins.
const FIRST_WINDOW_BITS: u32 = 12;
/// Number of random ids that are tried before the window is doubled.
const TRIES_PER_WINDOW: usize = 4;

/// The open projects, by device and id. Like the ids themselves, the table is shared by the whole
/// process.
static OPEN: Mutex<BTreeMap<(u64, u32), Weak<Project>>> = Mutex::new(BTreeMap::new());

/// The only handle to a project in this process. Dropping it changes nothing on the disk.
#[derive(Debug)]
pub struct Project {
    file_system: Arc<FileSystem>,
    pub(crate) id: u32,
    limit: Mutex<Limit>,
}

#[derive(Debug, Default)]
struct Limit {
    amount: Option<Usage>,
    /// Room for uncounted files that are in the project for a moment.
    extra: Usage,
}

impl Project {
    /// Creates a project without a limit, and [adds](Self::add) `directory`.
    ///
    /// # Errors
    /// Fails if the file system has no project quotas.
    pub fn create(file_system: &Arc<FileSystem>, directory: &Path) -> io::Result<Arc<Project>> {
        let root = file_system.open()?;
        for id in candidate_ids() {
            let Some(project) = Project::open(file_system, id) else { continue };
            let quota = project_quota(&root, id)?;
            if quota.inodes == 0 {
                if quota.limit_kib > 0 {
                    project.set_limit(None)?;
                }
                project.add(directory)?;
                return Ok(project);
            }
        }
        Err(io::Error::other("found no free project id"))
    }

    /// Opens the project that an earlier process created for `directory`. Call
    /// [`set_limit`](Self::set_limit) next.
    pub fn recover(file_system: &Arc<FileSystem>, directory: &Path) -> Option<Arc<Project>> {
        file_system.quotas.ok()?;
        let directory = File::open(directory).ok()?;
        let id = project_id(&directory).ok().filter(|id| IDS.contains(id))?;
        Project::open(file_system, id).or_else(|| Project::of(directory))
    }

    /// Removes the limits that a crash or a reboot has left on projects without files.
    ///
    /// # Errors
    /// Fails if the file system has no project quotas.
    pub fn remove_unused(file_system: &Arc<FileSystem>) -> io::Result<()> {
        let root = file_system.open()?;
        let mut next = IDS.start;
        while let Some(quota) =
            next_project_quota(&root, next)?.filter(|quota| IDS.contains(&quota.id))
        {
            if quota.inodes == 0
                && let Some(project) = Project::open(file_system, quota.id)
            {
                project.set_limit(None)?;
            }
            next = quota.id + 1;
        }
        Ok(())
    }

    /// Returns the open project that `file` belongs to.
    pub(crate) fn of(file: impl AsFd) -> Option<Arc<Project>> {
        let key = (fstat(&file).ok()?.st_dev, project_id(&file).ok()?);
        OPEN.lock().get(&key)?.upgrade()
    }

    /// Returns `None` if the project is already open.
    fn open(file_system: &Arc<FileSystem>, id: u32) -> Option<Arc<Project>> {
        let mut open = OPEN.lock();
        let Entry::Vacant(entry) = open.entry((file_system.device, id)) else { return None };
        let project =
            Arc::new(Project { file_system: Arc::clone(file_system), id, limit: Mutex::default() });
        entry.insert(Arc::downgrade(&project));
        Some(project)
    }

    /// Adds a directory of the same file system, and all its future files. Its existing files stay
    /// uncounted.
    ///
    /// # Errors
    /// Fails if the directory is missing.
    pub fn add(&self, directory: &Path) -> io::Result<()> {
        set_project_id(File::open(directory)?, self.id, true)
    }

    /// Sets or removes the limit. Beyond it, writes fail with EDQUOT on ext4, and with ENOSPC on
    /// XFS. A limit below the usage deletes nothing.
    ///
    /// # Errors
    /// Fails if the file system is read-only or has no room for the quota record.
    pub fn set_limit(&self, amount: Option<Usage>) -> io::Result<()> {
        self.change_limit(|limit| limit.amount = amount)
    }

    /// Returns the usage, which includes deleted files that are still open.
    ///
    /// # Errors
    /// Fails if quotas have been turned off.
    pub fn usage(&self) -> io::Result<Usage> {
        let limit = self.limit.lock();
        let quota = project_quota(self.file_system.open()?, self.id)?;
        Ok(Usage { bytes: quota.bytes, inodes: quota.inodes }.beyond(limit.extra))
    }

    /// Raises the limit by `extra` while `work` runs.
    pub(crate) fn with_room<T>(
        &self,
        extra: Usage,
        work: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        let result = self.change_limit(|limit| limit.extra += extra).and_then(|()| work());
        self.change_limit(|limit| limit.extra = limit.extra.beyond(extra)).and(result)
    }

    fn change_limit(&self, change: impl FnOnce(&mut Limit)) -> io::Result<()> {
        let mut limit = self.limit.lock();
        change(&mut limit);
        let total = limit.amount.map(|amount| amount + limit.extra).unwrap_or_default();
        limit_project(self.file_system.open()?, self.id, total.bytes.div_ceil(1024), total.inodes)
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        OPEN.lock().remove(&(self.file_system.device, self.id));
    }
}

/// Returns random ids from a growing window. That finds a free id in a logarithmic number of tries,
/// and keeps the ids dense: the quota files never shrink, and need a block for each cluster of ids.
fn candidate_ids() -> impl Iterator<Item = u32> {
    let random = RandomState::new();
    let windows =
        (FIRST_WINDOW_BITS..=IDS.len().ilog2()).flat_map(|bits| [1 << bits; TRIES_PER_WINDOW]);
    windows
        .enumerate()
        .map(move |(attempt, window)| IDS.start + random.hash_one(attempt) as u32 % window)
}
