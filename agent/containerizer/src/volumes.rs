//! Persistent volumes: directories that outlive tasks, frameworks and boots.
//!
//! | disk | location of a volume |
//! |---|---|
//! | the agent's own | `<work_dir>/volumes/roles/<role>/<persistence id>` |
//! | PATH, MOUNT | the same below the disk's root |
//!
//! Mesos uses the root directory of a MOUNT disk as the volume. Mezzo uses a subdirectory, because
//! the root directory cannot be deleted with the volume. If a task set an ACL on the root directory
//! or kept it open, the task could access the next volume on that disk. Tasks could also reach
//! `volumes/.removed`, which holds destroyed volumes.
//!
//! As in Mesos, a `/` in a role name becomes a space in the path; role names cannot contain spaces.
//! A destroyed volume is moved atomically to `volumes/.removed` on its disk and deleted in the
//! background; after a crash, the restarted agent finishes the deletion. If the move fails, the
//! volume is deleted in place. Nothing else ever deletes a volume's data.
//!
//! - `disks`: the checks that these paths exist, and that other users cannot redirect them;
//! - `link`: a task's volumes in its sandbox;
//! - `views`: the volumes that tasks mount without holding them;
//! - `watches`, `baseline`: the changes in a task's volumes since its start;
//! - `parent`, `posix_acl`: the directories that the tasks of a pod share;
//! - `named`, `host_paths`, `external`: volumes that are not resources;
//! - `visible`: the volumes that a container sees; `live_mount`: mounts a volume into a running
//!   container.

mod baseline;
mod disks;
mod external;
mod host_paths;
mod link;
mod live_mount;
mod named;
mod parent;
mod posix_acl;
mod remover;
mod subdirectory;
mod views;
mod visible;
mod watches;

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::ops::RangeFrom;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use mezzo_telemetry::chain;
use mezzo_types::{DiskKind, Resource, Resources};
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use parking_lot::Mutex;

pub(crate) use self::disks::additional_roots;
pub use self::disks::{DiskError, check_disks, check_volumes};
pub(crate) use self::external::ExternalVolumes;
pub use self::external::{MountedVolume, VolumeDrivers, VolumeDriversError};
pub use self::host_paths::{AllowedHostPaths, AllowedHostPathsError};
pub(crate) use self::host_paths::{Creation, HostPath, HostPathError};
pub(crate) use self::link::{LinkError, PersistentVolume, claim, link, list, put_link};
pub(crate) use self::live_mount::mount_into_container;
pub use self::named::named_path;
pub(crate) use self::named::{NAMED, fill_named, list_named, open_named};
pub(crate) use self::parent::{share_directory, share_volume};
use self::remover::Remover;
pub(crate) use self::subdirectory::create_subdirectory;
pub(crate) use self::views::{FileKind, Seed, View, ViewedVolume};
pub(crate) use self::visible::Visibility;
pub use self::visible::VolumeRoot;
pub use self::watches::VolumeWatches;
use crate::sandbox::remove_tree;

/// Longest name of a directory on Linux's file systems, in bytes.
const NAME_MAX: usize = 255;
/// Subdirectory of a disk's `volumes` directory to which destroyed volumes are moved for deletion.
pub(crate) const REMOVED: &str = ".removed";

/// Failure to create or remove a volume.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    #[error(
        "{volume} is not a valid persistent volume: it must have a persistence id, be reserved for \
         a role, and be on the agent's default disk or on a disk of type PATH or MOUNT"
    )]
    NoVolume { volume: String },
    #[error(
        "the {kind} disk of volume {volume} has no 'root' directory; set it in the agent's \
         --resources"
    )]
    NoRoot { volume: String, kind: &'static str },
    #[error("role '{role}' is too long for a directory name: the limit is {NAME_MAX} bytes")]
    LongRole { role: String },
    #[error(
        "{path} already exists and holds files that belong to no volume of this agent; move them away and try \
         again"
    )]
    Occupied { path: PathBuf },
    #[error("could not create the persistent volume {path}: {source}")]
    Create {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not delete the destroyed volume {path}: {source}")]
    Delete {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// The volumes of an agent.
#[derive(Debug)]
pub struct Volumes {
    work_dir: PathBuf,
    remover: Remover,
    removals: Mutex<Removals>,
}

/// The remaining work for volumes that have been moved to `volumes/.removed`.
#[derive(Debug)]
struct Removals {
    /// The source and target directories of the moves.
    to_sync: BTreeSet<PathBuf>,
    /// The directories for destroyed volumes.
    to_empty: BTreeSet<PathBuf>,
    /// Numbers that have not been tried yet as names for volumes in `volumes/.removed`.
    names: RangeFrom<u64>,
}

impl Default for Removals {
    fn default() -> Self {
        Removals { to_sync: BTreeSet::new(), to_empty: BTreeSet::new(), names: 0.. }
    }
}

impl Removals {
    /// Moves a volume to `volumes/.removed`, or deletes it in place if the move fails. Records the
    /// directories that must still be synced or emptied.
    fn add(&mut self, location: VolumeLocation) -> Result<(), VolumeError> {
        let parent = location.path.parent().map(Path::to_path_buf);
        match move_to_removed(&location, &mut self.names) {
            Ok(false) => {}
            Ok(true) => {
                self.to_sync.extend(parent.into_iter().chain([location.removed_dir.clone()]));
            }
            Err(error) => {
                tracing::warn!(path = %location.path.display(), %error, "could not move a destroyed volume; deleting it in place");
                delete_in_place(&location.path)?;
                self.to_sync.extend(parent);
            }
        }
        self.to_empty.insert(location.removed_dir);
        Ok(())
    }
}

/// The location of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VolumeLocation {
    pub(crate) path: PathBuf,
    /// The directory for destroyed volumes on the same disk.
    removed_dir: PathBuf,
}

impl Volumes {
    /// Starts the background remover. On all disks in `total`, creates `volumes/.removed` and
    /// resumes interrupted deletions. The disks must have passed [`check_disks`].
    pub fn start(work_dir: &Path, total: &Resources) -> Self {
        let remover = Remover::start();
        let mut roots = disks::additional_roots(work_dir, total);
        roots.insert(work_dir.to_owned());
        for root in roots {
            let removed_dir = root.join("volumes").join(REMOVED);
            // A full disk must not stop the agent, which has to run to destroy the volumes that
            // fill the disk.
            if let Err(error) = fs::create_dir_all(&removed_dir) {
                tracing::warn!(path = %removed_dir.display(), %error, "could not create the directory for destroyed volumes");
            }
            remover.remove(removed_dir);
        }

        Volumes { work_dir: work_dir.to_owned(), remover, removals: Mutex::default() }
    }

    /// Creates empty directories for new volumes and syncs them to disk. A task can make this call
    /// block for hours.
    ///
    /// # Errors
    /// Fails if a volume cannot be created. Directories created before the failure remain, empty.
    pub fn create(&self, volumes: &Resources) -> Result<(), VolumeError> {
        let mut changed = BTreeSet::<PathBuf>::new();
        for volume in volumes.iter() {
            let location = locate(&self.work_dir, volume)?;
            create_volume_directory(&location)?;
            // Sync the volume's directory and its three nearest ancestors, which may be new too, so
            // that the volume survives a power loss.
            changed.extend(location.path.ancestors().take(4).map(Path::to_path_buf));
        }

        // Syncing after all changes lets the file system write them together. Children come before
        // their parents.
        for path in changed.into_iter().rev() {
            sync(&path).map_err(|source| VolumeError::Create { path, source })?;
        }
        Ok(())
    }

    /// Moves the directories of destroyed volumes to `volumes/.removed`, or deletes them in place
    /// if the move fails. A missing directory is not an error, because an earlier call has already
    /// removed it. Call [`Self::finish_removals`] after a series of calls. A task can make this
    /// call block for hours.
    pub fn remove(&self, volumes: &Resources) {
        for volume in volumes.iter() {
            let result = locate(&self.work_dir, volume)
                .and_then(|location| self.removals.lock().add(location));
            // The volume still counts as destroyed. A new volume with the same id cannot be created
            // until an operator removes the data.
            if let Err(error) = result {
                tracing::error!(%volume, %error, "could not remove the data of a destroyed volume");
            }
        }
    }

    /// Syncs the moves of [`Self::remove`], so that they survive a power loss, and schedules the
    /// deletion of the data. Syncs each directory only once.
    pub fn finish_removals(&self) {
        let removals = std::mem::take(&mut *self.removals.lock());
        self.finish(removals);
    }

    /// Returns whether a task has changed the files that views have delivered to a volume. A task
    /// can make this call block for hours.
    pub fn has_changed_files(&self, volume: &Resource) -> bool {
        let Ok(location) = locate(&self.work_dir, volume) else { return false };
        let changed =
            ViewedVolume::open(&location.path).and_then(|viewed| viewed.has_changed_files());
        changed.unwrap_or_else(|error| {
            // The next delivery repeats the check, and reports its error.
            tracing::debug!(%volume, error = %chain(&error), "could not check the delivered files");
            false
        })
    }

    /// Removes the named volume at `path`, and schedules the deletion of its data. A task can make
    /// this call block for hours.
    pub(crate) fn remove_named(&self, path: &Path) -> Result<(), VolumeError> {
        let mut removals = Removals::default();
        let removed_dir = self.work_dir.join("volumes").join(REMOVED);
        for path in [named::staging_path(path), path.to_owned()] {
            removals.add(VolumeLocation { path, removed_dir: removed_dir.clone() })?;
        }
        self.finish(removals);
        Ok(())
    }

    fn finish(&self, Removals { to_sync, to_empty, .. }: Removals) {
        for path in to_sync {
            if let Err(error) = sync(&path) {
                tracing::error!(path = %path.display(), %error, "could not sync the removal of destroyed volumes to disk");
            }
        }
        for removed_dir in to_empty {
            self.remover.remove(removed_dir);
        }
    }
}

/// Returns the location of a volume, which need not exist.
///
/// # Errors
/// Fails if the resource is not a persistent volume on a usable disk, or its role is too long.
pub(crate) fn locate(work_dir: &Path, volume: &Resource) -> Result<VolumeLocation, VolumeError> {
    let no_volume = || VolumeError::NoVolume { volume: volume.to_string() };
    let id = volume.persistence_id().ok_or_else(no_volume)?;
    let role = volume.reservation_role().ok_or_else(no_volume)?;

    // The volume's id and role were validated when the resource was parsed, so the path built from
    // them cannot lead out of the `volumes` directory.
    let role = role.replace('/', " ");
    if role.len() > NAME_MAX {
        return Err(VolumeError::LongRole { role });
    }

    let root = disk_root(work_dir, volume)?.map_or_else(|| work_dir.to_owned(), |(root, _)| root);
    let volumes = root.join("volumes");
    Ok(VolumeLocation {
        path: volumes.join("roles").join(role).join(id),
        removed_dir: volumes.join(REMOVED),
    })
}

/// Returns the root of a resource's disk, or `None` for the work directory's disk.
fn disk_root(
    work_dir: &Path,
    resource: &Resource,
) -> Result<Option<(PathBuf, DiskKind)>, VolumeError> {
    let Some(source) = resource.disk.as_ref().and_then(|disk| disk.source.as_ref()) else {
        return Ok(None);
    };
    let kind = match source.kind {
        DiskKind::Path => "PATH",
        DiskKind::Mount => "MOUNT",
        DiskKind::Block | DiskKind::Raw => {
            return Err(VolumeError::NoVolume { volume: resource.to_string() });
        }
    };

    let root = source.root.as_deref();
    let root = root.ok_or_else(|| VolumeError::NoRoot { volume: resource.to_string(), kind })?;
    // As in Mesos, a relative root is relative to the work directory.
    Ok(Some((work_dir.join(root), source.kind)))
}

fn create_volume_directory(location: &VolumeLocation) -> Result<(), VolumeError> {
    let path = &location.path;
    let create_error = |source| VolumeError::Create { path: path.clone(), source };
    // Create this directory before a task can use up the disk's inodes or blocks.
    fs::create_dir_all(&location.removed_dir).map_err(create_error)?;
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).map_err(create_error)?;
    }

    // As with a sandbox, only the owner may access the volume.
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            return Err(create_error(error));
        }
        _ => {}
    }

    // An empty directory is fine: the agent may have stopped while creating this volume.
    if !is_empty(path).map_err(create_error)? {
        return Err(VolumeError::Occupied { path: path.clone() });
    }
    Ok(())
}

fn is_empty(path: &Path) -> io::Result<bool> {
    // Reject a symbolic link in place of the volume.
    if !fs::symlink_metadata(path)?.is_dir() {
        return Err(Errno::ENOTDIR.into());
    }
    Ok(fs::read_dir(path)?.next().is_none())
}

/// Deletes a named volume, and blocks until its space is free. The move keeps a task from finding a
/// part of the volume after a crash.
pub(crate) fn delete_named(work_dir: &Path, path: &Path) -> Result<(), VolumeError> {
    let moved = rename_into(path, &work_dir.join("volumes").join(REMOVED), &mut (0..));
    delete_in_place(moved.as_deref().unwrap_or(path))?;

    // ext4 reports the space as free after its next commit, which otherwise comes in seconds.
    let _ = sync(path.parent().unwrap_or(work_dir));
    Ok(())
}

/// Moves a volume to the directory for destroyed volumes, without syncing. Returns `false` if the
/// volume is missing.
fn move_to_removed(location: &VolumeLocation, names: &mut RangeFrom<u64>) -> io::Result<bool> {
    match fs::symlink_metadata(&location.path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
        Ok(_) => {}
    }
    fs::create_dir_all(&location.removed_dir)?;
    rename_into(&location.path, &location.removed_dir, names)?;
    Ok(true)
}

/// Deletes a volume without moving it, and blocks until it is gone.
///
/// The deletion cannot run in the background, because nothing on the disk marks the volume as
/// destroyed. Blocking keeps the agent from reusing the path, and from forgetting the DESTROY
/// operation, which recovery repeats after a crash.
fn delete_in_place(path: &Path) -> Result<(), VolumeError> {
    let delete_error = |source| VolumeError::Delete { path: path.to_owned(), source };
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(delete_error(Errno::EINVAL.into()));
    };
    remove_tree(parent, &name.to_string_lossy(), &AtomicBool::new(false))
        .map_err(|error| delete_error(io::Error::other(chain(&error).to_string())))
}

/// Atomically moves `path` into `directory`, which must be on the same file system. The new name is
/// the next unused number from `names`. Returns the new path.
fn rename_into(path: &Path, directory: &Path, names: &mut RangeFrom<u64>) -> io::Result<PathBuf> {
    for number in names {
        let target = directory.join(number.to_string());
        match renameat2(AT_FDCWD, path, AT_FDCWD, &target, RenameFlags::RENAME_NOREPLACE) {
            // Another directory that awaits deletion has this name, so try the next number. The
            // loop ends, because the number of such directories is finite.
            Err(Errno::EEXIST) => {}
            result => return result.map(|()| target).map_err(io::Error::from),
        }
    }
    Err(Errno::EEXIST.into())
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use mezzo_proto::v1;
    use nix::mount::{MntFlags, MsFlags, umount2};

    use super::*;

    fn volume(role: &str, id: &str, source: &str) -> Resource {
        let json = format!(
            r#"[{{"name": "disk", "type": "SCALAR", "scalar": {{"value": 64}},
                "reservations": [{{"type": "DYNAMIC", "role": "{role}"}}],
                "disk": {{{source} "persistence": {{"id": "{id}"}},
                    "volume": {{"mode": "RW", "container_path": "data"}}}}}}]"#
        );
        let protos: Vec<v1::Resource> =
            mezzo_types::Resources::parse(&json, "*").unwrap().to_proto();
        Resource::from_proto(&protos[0]).unwrap()
    }

    fn wait_until_empty(path: &Path) {
        let remaining = || path.read_dir().map_or(0, Iterator::count);
        for _ in 0..10_000 {
            if remaining() == 0 {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        panic!("{} is left in {path:?}", remaining());
    }

    #[test]
    fn creates_empty_volume_and_removes_its_contents() {
        let work = tempfile::tempdir().unwrap();
        let volumes = Volumes::start(work.path(), &Resources::new());
        let resources = Resources::from(volume("eng/web", "v-1", ""));

        volumes.create(&resources).unwrap();
        let path = work.path().join("volumes/roles/eng web/v-1");
        assert!(path.is_dir());
        volumes.create(&resources).unwrap();

        fs::write(path.join("data"), "mine").unwrap();
        let error = volumes.create(&resources).unwrap_err().to_string();
        assert!(error.contains("holds files that belong to no volume"), "{error}");
        assert_eq!(
            fs::read(path.join("data")).unwrap(),
            b"mine",
            "the existing file should be kept"
        );

        volumes.remove(&resources);
        assert!(!path.exists());
        volumes.create(&resources).unwrap();
        assert_eq!(path.read_dir().unwrap().count(), 0);
        volumes.finish_removals();
        wait_until_empty(&work.path().join("volumes/.removed"));

        // Removal is idempotent.
        volumes.remove(&resources);
        volumes.remove(&resources);
    }

    #[test]
    fn creates_and_removes_several_volumes_at_once() {
        let work = tempfile::tempdir().unwrap();
        let volumes = Volumes::start(work.path(), &Resources::new());
        let mut both = Resources::from(volume("web", "a", ""));
        both.insert(volume("web", "b", ""));
        let role = work.path().join("volumes/roles/web");
        volumes.create(&both).unwrap();
        assert_eq!(role.read_dir().unwrap().count(), 2);
        volumes.remove(&both);
        assert_eq!(role.read_dir().unwrap().count(), 0);
        volumes.finish_removals();
        wait_until_empty(&work.path().join("volumes/.removed"));
    }

    #[test]
    fn series_of_removals_shares_its_syncs() {
        let work = tempfile::tempdir().unwrap();
        let volumes = Volumes::start(work.path(), &Resources::new());
        let role = work.path().join("volumes/roles/web");
        let removed = work.path().join("volumes/.removed");

        for id in ["a", "b", "c"] {
            let resources = Resources::from(volume("web", id, ""));
            volumes.create(&resources).unwrap();
            volumes.remove(&resources);
            assert!(!role.join(id).exists());
        }
        assert_eq!(volumes.removals.lock().to_sync, BTreeSet::from([role, removed.clone()]));

        volumes.finish_removals();
        assert!(volumes.removals.lock().to_sync.is_empty());
        wait_until_empty(&removed);
    }

    #[test]
    fn finishes_interrupted_deletion_at_startup() {
        let work = tempfile::tempdir().unwrap();
        let removed = work.path().join("volumes/.removed");
        fs::create_dir_all(removed.join("7/deep")).unwrap();
        let _volumes = Volumes::start(work.path(), &Resources::new());
        wait_until_empty(&removed);
    }

    #[test]
    fn other_disks_have_volumes_of_their_own() {
        let work = tempfile::tempdir().unwrap();
        let disk = tempfile::tempdir().unwrap();
        let root = disk.path().display();
        let volumes = Volumes::start(work.path(), &Resources::new());
        let source = format!(r#""source": {{"type": "PATH", "path": {{"root": "{root}"}}}},"#);
        let path_volume = Resources::from(volume("web", "v", &source));

        volumes.create(&path_volume).unwrap();
        assert!(disk.path().join("volumes/roles/web/v").is_dir());
        volumes.remove(&path_volume);
        assert!(!disk.path().join("volumes/roles/web/v").exists());

        let source_without_root = r#""source": {"type": "PATH"},"#;
        let error = volumes
            .create(&volume("web", "v", source_without_root).into())
            .unwrap_err()
            .to_string();
        assert!(error.contains("has no 'root'"), "{error}");
    }

    /// Regression test for two bugs. A task could create a symbolic link named `.removed` in its
    /// volume, and so make the agent delete files anywhere. A task could also keep its volume's
    /// directory open after the volume was destroyed, and read the next volume on that disk through
    /// the descriptor.
    #[test]
    fn volume_on_a_mount_disk_leaves_nothing_to_the_next_volume() {
        let [work, disk, victim] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        fs::write(victim.path().join("precious"), "x").unwrap();
        let volumes = Volumes::start(work.path(), &Resources::new());
        let source = format!(
            r#""source": {{"type": "MOUNT", "mount": {{"root": "{}"}}}},"#,
            disk.path().display()
        );
        let resource = volume("web", "v", &source);
        let path = locate(work.path(), &resource).unwrap().path;
        let mount_volume = Resources::from(resource);

        volumes.create(&mount_volume).unwrap();
        let old_directory = File::open(&path).unwrap();
        std::os::unix::fs::symlink(victim.path(), path.join(REMOVED)).unwrap();

        volumes.remove(&mount_volume);
        volumes.finish_removals();
        wait_until_empty(&disk.path().join("volumes/.removed"));
        assert!(victim.path().join("precious").exists());

        volumes.create(&mount_volume).unwrap();
        fs::write(path.join("secret"), "x").unwrap();
        nix::fcntl::openat(
            &old_directory,
            "secret",
            nix::fcntl::OFlag::O_RDONLY,
            nix::sys::stat::Mode::empty(),
        )
        .unwrap_err();
    }

    /// A MOUNT disk with few inodes.
    struct SmallDisk(tempfile::TempDir);

    impl SmallDisk {
        const INODES: u32 = 64;

        fn new() -> SmallDisk {
            let root = tempfile::tempdir().unwrap();
            let kind = Some("tmpfs");
            let options = format!("mode=755,nr_inodes={}", Self::INODES);
            nix::mount::mount(kind, root.path(), kind, MsFlags::empty(), Some(options.as_str()))
                .unwrap();
            SmallDisk(root)
        }

        fn volume(&self, role: &str) -> Resources {
            let root = self.0.path().display();
            let source =
                format!(r#""source": {{"type": "MOUNT", "mount": {{"root": "{root}"}}}},"#);
            volume(role, "v", &source).into()
        }

        fn path(&self, below_volumes: &str) -> PathBuf {
            self.0.path().join("volumes").join(below_volumes)
        }

        fn use_up_inodes(&self, below_volumes: &str) {
            let directory = self.path(below_volumes);
            let create = |number: u32| File::create(directory.join(number.to_string())).err();
            let error = (0..Self::INODES).find_map(create).unwrap();
            assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        }
    }

    impl Drop for SmallDisk {
        fn drop(&mut self) {
            let _ = umount2(self.0.path(), MntFlags::MNT_DETACH);
        }
    }

    #[test]
    fn frees_disk_without_free_inodes_for_the_next_role() {
        let work = tempfile::tempdir().unwrap();
        let disk = SmallDisk::new();
        let volumes = Volumes::start(work.path(), &Resources::new());
        volumes.create(&disk.volume("a")).unwrap();
        disk.use_up_inodes("roles/a/v");
        volumes.remove(&disk.volume("a"));
        assert!(disk.path(".removed/0").exists(), "the volume is moved, not deleted in place");
        volumes.finish_removals();
        wait_until_empty(&disk.path(REMOVED));
        volumes.create(&disk.volume("b")).unwrap();
    }

    /// The agent restarts on a full disk that lacks `volumes/.removed`, and recovery repeats a
    /// DESTROY.
    #[test]
    fn deletes_volume_in_place_if_it_cannot_be_moved() {
        let work = tempfile::tempdir().unwrap();
        let disk = SmallDisk::new();
        fs::create_dir_all(disk.path("roles/a/v")).unwrap();
        disk.use_up_inodes("roles/a/v");
        let volumes = Volumes::start(work.path(), &disk.volume("a"));
        volumes.remove(&disk.volume("a"));
        assert!(!disk.path("roles/a/v").exists());
        assert_eq!(volumes.removals.lock().to_sync, BTreeSet::from([disk.path("roles/a")]));
        volumes.create(&disk.volume("a")).unwrap();
        assert_eq!(disk.path("roles/a/v").read_dir().unwrap().count(), 0);
    }

    #[test]
    fn rejects_symlink_in_place_of_volume() {
        let work = tempfile::tempdir().unwrap();
        let elsewhere = tempfile::tempdir().unwrap();
        fs::write(elsewhere.path().join("precious"), "x").unwrap();
        let volumes = Volumes::start(work.path(), &Resources::new());
        let roles = work.path().join("volumes/roles/web");
        fs::create_dir_all(&roles).unwrap();
        std::os::unix::fs::symlink(elsewhere.path(), roles.join("v")).unwrap();

        let resources = Resources::from(volume("web", "v", ""));
        assert!(volumes.create(&resources).is_err());

        volumes.remove(&resources);
        volumes.finish_removals();
        wait_until_empty(&work.path().join("volumes/.removed"));
        assert!(elsewhere.path().join("precious").exists(), "links are removed, not followed");
    }
}
