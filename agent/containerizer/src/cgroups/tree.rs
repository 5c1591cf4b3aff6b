//! The agent's root cgroup in every hierarchy, below which the cgroups of containers are created.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use mezzo_agent_container::limit_owner;
use mezzo_types::IoLimits;
use nix::fcntl::Flock;

use super::{
    CgroupError, CgroupMounts, ContainerCgroup, Controller, Hierarchy, REVOCABLE_SUFFIX,
    RevocableRoot, Version, block_io, files, limits, usage,
};
use crate::host::directory_lock::lock_directory;
use crate::host::memory::MemoryPool;
use crate::host::open_directory::create_traversable;

/// Name of the launcher's cgroup, a sibling of the containers' cgroups.
pub(super) const LAUNCHER: &str = "launcher";

/// On cgroup v2, the root of revocable containers has its own process limit: that of the agent's
/// root divided by this number. Both limits together leave a sixteenth of the machine's processes
/// to the system.
const REVOCABLE_PIDS_DIVISOR: u64 = 14;

/// The directory of a cgroup in one hierarchy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CgroupDir {
    pub(super) dir: PathBuf,
    pub(super) version: Version,
    pub(super) controllers: Vec<Controller>,
}

/// The agent's control groups. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Cgroups {
    inner: Arc<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// Path of the agent's root cgroup below each mount point: components joined by '/', without a
    /// leading '/'.
    root: String,
    cgroup_dirs: Vec<CgroupDir>,
    /// The cgroup v1 hierarchy with the devices controller. `None` if the machine has no such
    /// hierarchy, or if `cgroup_dirs` already has a directory in that hierarchy.
    devices: Option<Hierarchy>,
    /// The agent's root cgroup in the v1 devices hierarchy, set on first use.
    devices_dir: OnceLock<CgroupDir>,
    /// The hierarchy with the I/O controller.
    io: Option<Hierarchy>,
    revocable: OnceLock<RevocableRoot>,
    /// Lock on the root cgroup, held while this agent uses the root. The kernel releases the lock
    /// when the agent exits or is killed.
    _lock: Option<Flock<File>>,
}

impl Inner {
    fn cgroup_dirs(&self) -> impl Iterator<Item = &CgroupDir> {
        self.cgroup_dirs.iter().chain(self.devices_dir.get())
    }

    /// Iterates over the directories of both roots.
    fn all_dirs(&self) -> impl Iterator<Item = &CgroupDir> {
        self.cgroup_dirs()
            .chain(self.revocable.get().into_iter().flat_map(|root| &root.cgroup_dirs))
    }
}

impl CgroupDir {
    /// Returns the root of revocable containers beside this root, if the hierarchy needs such a
    /// root.
    fn revocable_sibling(&self) -> Option<CgroupDir> {
        let mut sibling = self.clone();
        sibling.dir.as_mut_os_string().push(REVOCABLE_SUFFIX);
        (self.version == Version::V2 || self.controllers.contains(&Controller::Cpu))
            .then_some(sibling)
    }
}

/// Returns whether this is the v1 hierarchy with the devices controller.
fn has_devices(hierarchy: &Hierarchy) -> bool {
    hierarchy.version == Version::V1 && hierarchy.controllers.contains(&Controller::Devices)
}

impl Cgroups {
    /// Returns control groups without any hierarchy, for a rootless agent. Each of its groups
    /// exists and is empty.
    pub(crate) fn none() -> Self {
        Cgroups { inner: Arc::default() }
    }

    /// Creates the root (a relative path such as `mezzo`) in each hierarchy that carries one of the
    /// `needed` controllers, and in the v2 tree if it is mounted. Fails when another agent uses the
    /// same root.
    pub fn open(
        mounts: &CgroupMounts,
        root: &str,
        needed: &[Controller],
    ) -> Result<Self, CgroupError> {
        let bad_root = || CgroupError::BadRoot { root: root.to_owned() };
        let parts: Vec<&str> = root.split('/').filter(|part| !part.is_empty()).collect();
        let bad_part = |part: &&str| {
            matches!(*part, "." | "..") || part.len() > 255 || part.chars().any(char::is_control)
        };
        if parts.last().is_none_or(|last| last.ends_with(REVOCABLE_SUFFIX))
            || parts.iter().any(bad_part)
        {
            return Err(bad_root());
        }

        let needed = mounts.require(needed)?;
        let mut cgroup_dirs = Vec::new();
        for hierarchy in &mounts.hierarchies {
            let mut controllers: Vec<Controller> = hierarchy
                .controllers
                .iter()
                .copied()
                .filter(|controller| needed.contains(controller))
                .collect();
            if controllers.is_empty() && hierarchy.version == Version::V1 {
                continue;
            }
            if has_devices(hierarchy) && !controllers.contains(&Controller::Devices) {
                controllers.push(Controller::Devices);
            }
            cgroup_dirs.push(open_cgroup_dir(hierarchy, &parts, controllers)?);
        }

        // Report a missing controller if the loop above created no cgroup. That happens if `needed`
        // is empty and cgroup v2 is not mounted.
        let first = cgroup_dirs
            .first()
            .ok_or(CgroupError::MissingController { controller: Controller::Memory })?;
        let lock = lock(&first.dir)?;
        if let Some(cgroup_dir) =
            cgroup_dirs.iter().find(|cgroup_dir| cgroup_dir.controllers.contains(&Controller::Pids))
        {
            limit_all_pids(cgroup_dir, 1)?;
        }

        let is_guarded = cgroup_dirs
            .iter()
            .any(|cgroup_dir| cgroup_dir.controllers.contains(&Controller::Devices));
        let devices = if is_guarded {
            None
        } else {
            mounts.hierarchies.iter().find(|hierarchy| has_devices(hierarchy))
        };
        let root = parts.join("/");
        // If the root cgroup exists in the v1 devices hierarchy, a previous run of the agent may
        // have left container cgroups there. Keep using that hierarchy, so that those cgroups are
        // found and removed.
        let has_devices_root =
            devices.is_some_and(|devices| devices.mount_point.join(&root).is_dir());

        let inner = Inner {
            root,
            cgroup_dirs,
            devices: devices.cloned(),
            devices_dir: OnceLock::new(),
            io: mounts
                .hierarchy_of(Controller::Blkio)
                .or(mounts.hierarchy_of(Controller::Io))
                .cloned(),
            revocable: OnceLock::new(),
            _lock: Some(lock),
        };
        let cgroups = Cgroups { inner: Arc::new(inner) };
        if has_devices_root {
            cgroups.guard_devices()?;
        }
        Ok(cgroups)
    }

    /// Enables the v1 devices controller: containers that are created from now on also get a cgroup
    /// in its hierarchy. Returns `false` if the machine lacks that controller.
    pub fn guard_devices(&self) -> Result<bool, CgroupError> {
        if self
            .inner
            .cgroup_dirs()
            .any(|cgroup_dir| cgroup_dir.controllers.contains(&Controller::Devices))
        {
            return Ok(true);
        }

        let Some(hierarchy) = &self.inner.devices else { return Ok(false) };
        let parts: Vec<&str> = self.inner.root.split('/').collect();
        let cgroup_dir = open_cgroup_dir(hierarchy, &parts, vec![Controller::Devices])?;
        // If the value is set already, a concurrent caller has set the same value.
        let _ = self.inner.devices_dir.set(cgroup_dir);
        Ok(true)
    }

    /// Opens the root of revocable containers if the agent `lends`, or if its previous run left
    /// that root behind.
    pub fn open_revocable_root(&self, lends: bool) -> Result<(), CgroupError> {
        let siblings =
            Vec::from_iter(self.inner.cgroup_dirs().filter_map(CgroupDir::revocable_sibling));
        if !lends && !siblings.iter().any(|sibling| sibling.dir.is_dir()) {
            return Ok(());
        }

        for sibling @ CgroupDir { dir, version, controllers } in &siblings {
            create_traversable(dir)
                .map_err(|source| CgroupError::Create { path: dir.clone(), source })?;
            delegate(dir, *version, controllers)?;
            if controllers.contains(&Controller::Pids) {
                limit_all_pids(sibling, REVOCABLE_PIDS_DIVISOR)?;
            }
        }

        let root = RevocableRoot::new(siblings)?;
        self.inner.revocable.get_or_init(|| root);
        Ok(())
    }

    pub fn revocable_root(&self) -> Option<&RevocableRoot> {
        self.inner.revocable.get()
    }

    /// Creates a container's cgroup in every hierarchy. The cgroup has no limits and no processes
    /// yet.
    pub fn create(&self, id: &str) -> Result<ContainerCgroup, CgroupError> {
        self.create_as(id, false)
    }

    /// Like [`create`](Self::create), but uses the root of revocable containers if `is_revocable`
    /// is set.
    pub fn create_as(&self, id: &str, is_revocable: bool) -> Result<ContainerCgroup, CgroupError> {
        check_name(id)?;
        let group = match self.revocable_group(id) {
            Some(group) if is_revocable => group,
            _ => self.group(id),
        };

        for (index, cgroup_dir) in group.cgroup_dirs().iter().enumerate() {
            let created = fs::create_dir(&cgroup_dir.dir).map_err(|source| {
                if source.kind() == io::ErrorKind::AlreadyExists {
                    CgroupError::NotFresh { path: cgroup_dir.dir.clone() }
                } else {
                    CgroupError::Create { path: cgroup_dir.dir.clone(), source }
                }
            });
            if let Err(e) = created {
                for cgroup_dir in &group.cgroup_dirs()[..index] {
                    // Remove the directories that were already created; they are still empty. If a
                    // removal fails, the agent finds the leftover cgroup at its next start and
                    // treats it as an orphan.
                    let _ = fs::remove_dir(&cgroup_dir.dir);
                }
                return Err(e);
            }
        }
        Ok(group)
    }

    /// Limits the block I/O of a new container. Processes must join the returned cgroup, which on
    /// v1 has one more directory. The controller is enabled at its first use, so that other
    /// launches do not pay for it.
    pub fn limit_io(
        &self,
        group: ContainerCgroup,
        limits: &IoLimits,
    ) -> Result<ContainerCgroup, CgroupError> {
        if limits.is_unlimited() {
            return Ok(group);
        }

        let hierarchy = self.inner.io.as_ref().ok_or(CgroupError::NoIoController)?;
        let is_beside = hierarchy.version == Version::V2 && group.is_revocable();
        let root = format!("{}{}", self.inner.root, if is_beside { REVOCABLE_SUFFIX } else { "" });
        let parts = Vec::from_iter(root.split('/'));
        let dir = open_cgroup_dir(hierarchy, &parts, vec![Controller::Io])?.dir.join(group.id());

        fs::create_dir_all(&dir)
            .map_err(|source| CgroupError::Create { path: dir.clone(), source })?;
        block_io::set(&dir, hierarchy.version, limits)?;
        Ok(self.with_blkio(group))
    }

    /// Adds the container's directory in the v1 I/O hierarchy, if it exists. That directory comes
    /// first and so is removed first: [`list`](Self::list) finds a partly removed cgroup only by
    /// its other directories.
    fn with_blkio(&self, group: ContainerCgroup) -> ContainerCgroup {
        let dir = self.blkio_root().map(|root| root.join(group.id()));
        let Some(dir) =
            dir.filter(|dir| dir.is_dir() && group.directories().all(|known| known != dir))
        else {
            return group;
        };
        let blkio = CgroupDir { dir, version: Version::V1, controllers: vec![Controller::Blkio] };
        ContainerCgroup::new(group.id(), [&[blkio], group.cgroup_dirs()].concat())
    }

    fn blkio_root(&self) -> Option<PathBuf> {
        let hierarchy =
            self.inner.io.as_ref().filter(|hierarchy| hierarchy.version == Version::V1)?;
        Some(hierarchy.mount_point.join(&self.inner.root))
    }

    /// Returns the cgroup of a container from this or a previous run of the agent, or `None` if no
    /// hierarchy has the cgroup.
    pub fn find(&self, id: &str) -> Result<Option<ContainerCgroup>, CgroupError> {
        check_name(id)?;
        let group = self.locate(id);
        let exists = group.cgroup_dirs().is_empty() || group.directories().any(Path::is_dir);
        Ok(exists.then_some(group))
    }

    /// Returns the sorted ids of all containers that have a cgroup in any hierarchy.
    pub fn list(&self) -> Result<Vec<String>, CgroupError> {
        let mut ids = BTreeSet::new();
        for cgroup_dir in self.inner.all_dirs() {
            let read_error = |source| CgroupError::Read { path: cgroup_dir.dir.clone(), source };
            for entry in fs::read_dir(&cgroup_dir.dir).map_err(read_error)? {
                let entry = entry.map_err(read_error)?;
                if !entry.file_type().map_err(read_error)?.is_dir() {
                    continue;
                }

                // Skip names that are not valid container ids: the agent did not create those
                // cgroups.
                if let Ok(name) = entry.file_name().into_string()
                    && check_name(&name).is_ok()
                {
                    ids.insert(name);
                }
            }
        }
        Ok(ids.into_iter().collect())
    }

    /// Returns the launcher's cgroup, and creates it if necessary. This sibling of the containers'
    /// cgroups has no limits of its own and is never killed.
    pub fn launcher(&self) -> Result<ContainerCgroup, CgroupError> {
        let group = self.group(LAUNCHER);
        for cgroup_dir in group.cgroup_dirs() {
            match fs::create_dir(&cgroup_dir.dir) {
                Err(source) if source.kind() != io::ErrorKind::AlreadyExists => {
                    return Err(CgroupError::Create { path: cgroup_dir.dir.clone(), source });
                }
                _ => {}
            }
        }
        Ok(group)
    }

    /// Returns the limits that all containers share, for example because the agent itself runs in a
    /// container.
    pub(crate) fn memory_pools(&self) -> Vec<MemoryPool> {
        let mut roots = self.inner.cgroup_dirs.iter();
        let root = roots.find(|root| root.controllers.contains(&Controller::Memory));
        root.map(|root| usage::memory_pools(&root.dir, root.version)).unwrap_or_default()
    }

    /// Returns the path of the agent's root cgroup, relative to each mount point.
    pub fn root(&self) -> &str {
        &self.inner.root
    }

    /// Returns the root in the v2 tree, or `None` if v2 is not mounted.
    pub fn unified_root(&self) -> Option<&Path> {
        let mut cgroup_dirs = self.inner.cgroup_dirs.iter();
        cgroup_dirs
            .find(|cgroup_dir| cgroup_dir.version == Version::V2)
            .map(|cgroup_dir| cgroup_dir.dir.as_path())
    }

    /// Returns the path `/<root>/<id>` of a container's cgroup, relative to the mount point of each
    /// hierarchy. The agent stores this path in the container's record.
    pub fn path_of(&self, id: &str) -> String {
        format!("/{}/{id}", self.inner.root)
    }

    /// Removes the root and the launcher's cgroup unless they are in use.
    pub fn remove_unused(&self) {
        let _ = self.blkio_root().map(fs::remove_dir);
        for cgroup_dir in self.inner.all_dirs() {
            let _ = fs::remove_dir(cgroup_dir.dir.join(LAUNCHER));
            let _ = fs::remove_dir(&cgroup_dir.dir);
        }
    }

    /// Returns the cgroup of an existing container, under whichever root it is.
    fn locate(&self, id: &str) -> ContainerCgroup {
        let mut roots = self.revocable_root().into_iter().flat_map(|root| &root.cgroup_dirs);
        let group = if let Some(group) = self.revocable_group(id)
            && roots.any(|root| root.dir.join(id).is_dir())
        {
            group
        } else {
            self.group(id)
        };
        self.with_blkio(group)
    }

    fn revocable_group(&self, id: &str) -> Option<ContainerCgroup> {
        self.revocable_root()?;
        let roots = self
            .inner
            .cgroup_dirs()
            .map(|root| root.revocable_sibling().unwrap_or_else(|| root.clone()));
        Some(ContainerCgroup::new(
            id,
            roots.map(|root| CgroupDir { dir: root.dir.join(id), ..root }).collect(),
        ))
    }

    fn group(&self, id: &str) -> ContainerCgroup {
        if let Some(owner) = limit_owner(id) {
            return self.locate(owner).child(id);
        }
        let cgroup_dirs = self
            .inner
            .cgroup_dirs()
            .map(|cgroup_dir| CgroupDir { dir: cgroup_dir.dir.join(id), ..cgroup_dir.clone() })
            .collect();
        ContainerCgroup::new(id, cgroup_dirs)
    }
}

/// Creates the agent's root cgroup in one hierarchy. On v2, each ancestor must enable the
/// controllers for its children.
fn open_cgroup_dir(
    hierarchy: &Hierarchy,
    parts: &[&str],
    controllers: Vec<Controller>,
) -> Result<CgroupDir, CgroupError> {
    let mut dir = hierarchy.mount_point.clone();
    for part in parts {
        delegate(&dir, hierarchy.version, &controllers)?;
        dir.push(part);
        // Create the directory without read access for other users. Otherwise a user could open it
        // before `lock` restricts its mode, and use that descriptor to lock it later.
        create_traversable(&dir)
            .map_err(|source| CgroupError::Create { path: dir.clone(), source })?;
    }
    delegate(&dir, hierarchy.version, &controllers)?;
    Ok(CgroupDir { dir, version: hierarchy.version, controllers })
}

/// Sets `pids.max` on the agent's root cgroup, which limits the processes of all containers
/// together. The launcher is in this cgroup too, so it cannot fork once the limit is reached. That
/// is acceptable, because a new container could not fork either.
fn limit_all_pids(root: &CgroupDir, divisor: u64) -> Result<(), CgroupError> {
    let sysctl = |name| files::read_number(&Path::new("/proc/sys/kernel").join(name));
    let limit = limits::total_pids_limit(sysctl("pid_max")?, sysctl("threads-max")?);
    limits::set_pids(&root.dir, root.version, Some(limit / divisor))
}

fn delegate(dir: &Path, version: Version, controllers: &[Controller]) -> Result<(), CgroupError> {
    if version == Version::V1 || controllers.is_empty() {
        return Ok(());
    }

    let path = dir.join("cgroup.subtree_control");
    let enabled = files::read(&path)?;
    let missing: Vec<String> = controllers
        .iter()
        .filter(|controller| !enabled.split_whitespace().any(|name| name == controller.name()))
        .map(|controller| format!("+{controller}"))
        .collect();
    if missing.is_empty() {
        return Ok(());
    }

    let controllers = missing.join(" ");
    files::write_io(&path, &controllers).map_err(|source| CgroupError::Enable {
        controllers,
        path,
        source,
    })
}

/// Maximum time to wait for the lock on the agent's root cgroup. The lock can briefly outlive the
/// previous agent: a child process that the agent had just forked holds the lock until the child
/// calls `exec`.
const LOCK_TIMEOUT: Duration = Duration::from_millis(500);

/// Takes an exclusive lock on the agent's root cgroup directory `dir`, so that no other agent uses
/// that cgroup.
fn lock(dir: &Path) -> Result<Flock<File>, CgroupError> {
    let read_error = |source| CgroupError::Read { path: dir.to_owned(), source };
    // Any process that can open the directory can lock it, so a task could block a restart of the
    // agent. Mode 0711 prevents that and still lets tasks read their own limits. Set the mode here,
    // because an existing root cgroup may have another mode.
    fs::set_permissions(dir, Permissions::from_mode(0o711)).map_err(read_error)?;
    let lock = lock_directory(dir, LOCK_TIMEOUT).map_err(read_error)?;
    lock.ok_or_else(|| CgroupError::RootInUse { path: dir.to_owned() })
}

/// Rejects container ids that are unsafe as directory names, or that equal the name of the
/// launcher's cgroup.
fn check_name(id: &str) -> Result<(), CgroupError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if id.is_empty()
        || id.len() > 255
        || id.starts_with('.')
        || id == LAUNCHER
        || !id.chars().all(is_allowed)
    {
        return Err(CgroupError::BadName { id: id.to_owned() });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn creates_root_unreadable_for_other_users() {
        let mount = tempfile::tempdir().unwrap();
        let hierarchy = Hierarchy {
            version: Version::V1,
            mount_point: mount.path().to_owned(),
            controllers: Vec::new(),
            own_path: "/".to_owned(),
        };
        let root = open_cgroup_dir(&hierarchy, &["mezzo"], Vec::new()).unwrap();
        assert_eq!(root.dir.metadata().unwrap().permissions().mode() & 0o777, 0o711);
    }
}
