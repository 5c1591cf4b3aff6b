//! Translates the volumes of a container into mounts for the launcher.
//!
//! Mezzo differs from Docker in these points:
//!
//! - A volume at a path that the image lacks, or with `nocopy`, belongs to the task's user. So does
//!   a missing host directory, which is also created for `mount`.
//! - The copy from the image into a named volume omits ACLs, file capabilities and devices.
//! - A volume of the task covers a `VOLUME` below its target. An anonymous volume is skipped if its
//!   path is a dangling link, or leads to the sandbox or a directory above it.
//! - Every agent allows `/etc/localtime` and `/etc/timezone` read-only.
//! - A tmpfs and `/dev/shm` allow programs by default, and count towards the task's memory.
//! - A file system that the host mounts below a volume later is visible only in a writable volume.
//! - Only a privileged container can mount `/`, `/proc`, `/proc/PID` or a directory with a mount of
//!   procfs, because procfs shows the secrets of other tasks.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mezzo_agent_accounting::{Access, Device, Devices, SAFE_DEVICES};
use mezzo_agent_container::{
    ContainerSpec, HOST_ID_OF_ROOT, Mount, MountSource, host_id, path_bytes,
};
use mezzo_agent_images::{DirectoryCopy, Image};
use mezzo_agent_launcher::SECRETS;
use mezzo_agent_sys::FileAccess;
use mezzo_types::{
    ContainerRequest, SeedRequest, TmpfsRequest, ViewRequest, VolumeRequest, VolumeSource,
    is_time_zone_file,
};
use tokio_util::sync::CancellationToken;

use super::logs;
use crate::disks::Disks;
use crate::host::device_node::{device_at, is_in_device_directory};
use crate::host::proc_mounts::ProcMounts;
use crate::host::real_path::real_path;
use crate::isolators::BoxError;
use crate::provisioner::Provisioner;
use crate::sandbox::{FileOwner, Sandbox};
use crate::visibility::private_paths;
use crate::volumes::{
    self, Creation, FileKind, HostPath, HostPathError, PersistentVolume, Seed, View, ViewedVolume,
};
use crate::{Container, ContainerizerConfig};

/// Host id of the user `nobody` of a container.
const OVERFLOW_ID: u32 = HOST_ID_OF_ROOT + 65_534;

/// A volume that cannot be mounted.
#[derive(Debug, thiserror::Error)]
#[error("could not set up the volume at '{target}'")]
pub(super) struct MountError {
    target: String,
    #[source]
    source: BoxError,
}

/// The reason why a container cannot use the source of a volume.
#[derive(Debug, thiserror::Error)]
enum SourceError {
    #[error("the container has no parent")]
    NoParent,
    #[error("the parent has no sandbox")]
    NoParentSandbox,
    #[error("{0} is not a device in /dev")]
    NotADevice(String),
    #[error("the device {0} is not in the agent's --allowed-devices")]
    DeviceNotAllowed(String),
    #[error("the volume's image was not pulled")]
    NoImage,
    #[error("the top layer of the volume's image has no regular file '{0}'")]
    NoImageFile(String),
    #[error("the volume's plugin has not mounted it")]
    NotAttached,
    #[error("only a command task outside a pod can have a view")]
    ViewNotGranted,
    #[error("only a privileged container can mount the host path /; mount a more specific path")]
    HostRoot,
    #[error(
        "its source in the sandbox would not show the volume at '{0}'; mount that volume directly"
    )]
    HidesVolume(String),
}

/// Everything that the volumes of one container can refer to.
pub(super) struct Sources<'a> {
    pub(super) config: &'a ContainerizerConfig,
    pub(super) provisioner: &'a Provisioner,
    pub(super) proc_mounts: &'a ProcMounts,
    pub(super) disks: &'a Disks,
    pub(super) spec: &'a ContainerSpec,
    pub(super) sandbox: &'a Sandbox,
    pub(super) parent: Option<&'a Container>,
    pub(super) request: &'a ContainerRequest,
    pub(super) cancellation: &'a CancellationToken,
    /// The image of the root file system.
    pub(super) image: Option<&'a Image>,
    /// The images of those volumes whose source is an image, in the order in which the request
    /// lists the volumes.
    pub(super) images: &'a [Image],
    /// The images of [`ContainerRequest::seeds`], or the reasons why they are missing.
    pub(super) seed_images: &'a [Result<Image, String>],
    /// The paths on the host of the external volumes, in the same order.
    pub(super) external_paths: &'a [PathBuf],
    pub(super) persistent_volumes: &'a [PersistentVolume],
    pub(super) devices: &'a Devices,
    /// The container's user.
    pub(super) owner: FileOwner,
    /// Supplementary groups of the container's user.
    pub(super) groups: &'a [u32],
}

impl Sources<'_> {
    /// Returns the container's mounts, parents first: `/a` comes before `/a/b`. Blocks.
    pub(super) fn mounts(&self) -> Result<Vec<Mount>, MountError> {
        self.prepare_views()?;

        let mut mounts = Vec::new();
        // Mount persistent volumes only in a container with an image. Other containers reach their
        // volumes through symbolic links in the sandbox.
        if self.request.image.is_some() {
            for volume in self.persistent_volumes {
                let source = self.sandbox_path(&volume.container_path);
                mounts.push(mount(&volume.container_path, volume.read_only, source)?);
            }
        }

        let mut images = self.images.iter().enumerate();
        let mut secrets = 0..;
        let mut external_paths = self.external_paths.iter();
        for VolumeRequest { target, source, read_only } in &self.request.volumes {
            let mut read_only = *read_only;
            let mut source_inode = 0;
            let source = match source {
                VolumeSource::HostPath(path) if read_only && is_time_zone_file(path) => {
                    mounts.extend(time_zone(Path::new(path), target));
                    continue;
                }
                VolumeSource::HostPath(path) => self.host_path(path, read_only).map(|host_path| {
                    source_inode = host_path.inode;
                    host_path.into_source()
                }),
                VolumeSource::SandboxPath(path) => {
                    if let Some(hidden) = self.hidden_volume(path) {
                        let source = SourceError::HidesVolume(hidden.clone()).into();
                        return Err(MountError { target: target.clone(), source });
                    }
                    read_only |= volume_at(self.persistent_volumes, path)
                        .is_some_and(|(volume, _)| volume.read_only);
                    self.create_in_volume(path, target).and_then(|()| {
                        source_inode = self.inode_in_volume(path)?;
                        self.sandbox_path(path)
                    })
                }
                VolumeSource::ParentSandboxPath(path) => {
                    mounts.push(
                        self.in_parent(path, target, read_only)
                            .map_err(|source| MountError { target: target.clone(), source })?,
                    );
                    continue;
                }
                VolumeSource::Named { name, copy } => {
                    self.named_volume(name, target, *copy, read_only)
                }
                VolumeSource::View(view) => self.viewed_volume(view).and_then(|volume| {
                    let (path, inode) = if view.whole {
                        volume.whole_source(self.owner)?
                    } else {
                        volume.source(&view.subpath)?
                    };
                    source_inode = inode;
                    Ok(MountSource::Path(path_bytes(path)))
                }),
                // With id mapping, files have the same owners as under Docker, and need no chown.
                VolumeSource::External(_) => match external_paths.next() {
                    Some(path) => Ok(MountSource::IdMappedPath(path_bytes(path))),
                    None => Err(SourceError::NotAttached.into()),
                },
                VolumeSource::Anonymous => Ok(MountSource::RootfsPath(path_bytes(target))),
                VolumeSource::Device(path) => device(path, self.devices),
                VolumeSource::Image(_) => self.image(images.next()),
                VolumeSource::ImageFile { name, .. } => self.image_file(images.next(), name),
                VolumeSource::Tmpfs(tmpfs) => {
                    mounts.push(self.tmpfs(tmpfs, target, read_only));
                    continue;
                }
                VolumeSource::Secret(_) => {
                    let file = format!("{SECRETS}/{}", secrets.next().unwrap_or(0));
                    // A secret with a relative target needs no mount: a symbolic link in the
                    // sandbox points to its file.
                    if !target.starts_with('/') {
                        continue;
                    }
                    Ok(MountSource::Path(file.into()))
                }
            };
            mounts.push(Mount { source_inode, ..mount(target, read_only, source)? });
        }

        mounts.sort_by_key(|mount| mount.target.len());
        for (volume, view) in self.data_views() {
            self.create_mount_points(&volume.target, view, &mounts)
                .map_err(|source| MountError { target: volume.target.clone(), source })?;
        }
        Ok(mounts)
    }

    /// Returns the views of `_data`. The agent adds nothing to a volume for a whole view, because
    /// the volume's holder may use any name.
    fn data_views(&self) -> impl Iterator<Item = (&VolumeRequest, &ViewRequest)> {
        self.request.views().filter(|(_, view)| !view.whole)
    }

    /// Prepares each viewed volume once, for all its views.
    fn prepare_views(&self) -> Result<(), MountError> {
        let map_id = |id| self.host_id(id);
        let is_cancelled = || self.cancellation.is_cancelled();
        let root = FileOwner { uid: map_id(0), gid: map_id(0) };
        let directory = |image, path| DirectoryCopy {
            layers: self.layers(image),
            source: Path::new::<String>(path),
            map_id: &map_id,
            is_cancelled: &is_cancelled,
        };

        let mut all = Vec::from_iter(self.data_views());
        all.sort_by_key(|(_, view)| &view.persistence_id);
        for of_volume in all.chunk_by(|(_, a), (_, b)| a.persistence_id == b.persistence_id) {
            let views = of_volume.iter().map(|(volume, request)| View {
                request,
                writer: (!volume.read_only).then_some(self.owner),
                covered: match self.image {
                    Some(image) if volume.target.starts_with('/') => {
                        Some(directory(image, &volume.target))
                    }
                    _ => None,
                },
            });

            let (VolumeRequest { target, .. }, first) = of_volume[0];
            let mut seeds = Vec::new();
            let pulled = self.request.seeds().zip(self.seed_images);
            for ((_, seed), image) in
                pulled.filter(|((view, _), _)| view.persistence_id == first.persistence_id)
            {
                let SeedRequest { user, path, subpath, .. } = seed;
                match image {
                    Ok(image) => seeds.push(Seed { user, subpath, files: directory(image, path) }),
                    Err(cause) => logs::warn(
                        self.sandbox,
                        &format!("'{target}' lacks the files of {user} until that starts: {cause}"),
                    ),
                }
            }

            let writers =
                || self.disks.other_writers(&self.spec.container_id, &first.persistence_id);
            let outcome = self
                .viewed_volume(first)
                .and_then(|volume| Ok(volume.prepare(views.collect(), &seeds, root, writers)?))
                .map_err(|source| MountError { target: target.clone(), source })?;
            if let Some(warning) = outcome.warning(target) {
                logs::warn(self.sandbox, &warning);
            }
        }
        Ok(())
    }

    fn viewed_volume(&self, view: &ViewRequest) -> Result<ViewedVolume, BoxError> {
        let mut granted = self.spec.viewed_volumes.iter();
        let volume = granted.find(|volume| volume.persistence_id() == Some(&view.persistence_id));
        let volume = volume.ok_or(SourceError::ViewNotGranted)?;
        Ok(ViewedVolume::open(&volumes::locate(&self.config.work_dir, volume)?.path)?)
    }

    /// Creates the mount points that lie directly in the view at `target`. `mounts` lists parents
    /// first.
    fn create_mount_points(
        &self,
        target: &str,
        view: &ViewRequest,
        mounts: &[Mount],
    ) -> Result<(), BoxError> {
        let mut created = Vec::new();
        for mount in mounts {
            let Ok(rest) = as_path(&mount.target).strip_prefix(target) else { continue };
            if rest.as_os_str().is_empty() || created.iter().any(|outer| rest.starts_with(outer)) {
                continue;
            }

            if let Some(kind) = mount_point_kind(mount) {
                let path = Path::new(&view.subpath).join(rest);
                self.viewed_volume(view)?.create_mount_point(&path, kind)?;
            }
            created.push(rest);
        }
        Ok(())
    }

    fn layers(&self, image: &Image) -> Vec<PathBuf> {
        let store = self.provisioner.images().layers_dir();
        image.layers().iter().map(|layer| store.join(layer.to_string())).collect()
    }

    /// Returns the target of a volume that a mount of the sandbox's `path` would replace with an
    /// empty directory. The launcher opens all sources before it mounts any volume.
    fn hidden_volume(&self, path: &str) -> Option<&String> {
        let is_whole = path == ".";
        if is_whole
            && self.image.is_some()
            && let Some(volume) = self.persistent_volumes.first()
        {
            return Some(&volume.container_path);
        }

        self.request.external_volumes().map(|(volume, _)| &volume.target).find(|target| {
            let target = Path::new(target);
            let overlaps =
                is_whole || target.starts_with(path) || Path::new(path).starts_with(target);
            target.is_relative() && overlaps
        })
    }

    fn host_path(&self, path: &str, read_only: bool) -> Result<HostPath, BoxError> {
        if path == "/" && !self.request.privileged {
            return Err(SourceError::HostRoot.into());
        }

        let config = self.config;
        let forbidden_paths =
            if self.request.privileged { Vec::new() } else { private_paths(config) };
        let allowed = &config.allowed_host_paths;
        let resolve = || allowed.resolve(Path::new(path), read_only, &forbidden_paths, self.user());
        let host_path = match resolve() {
            Err(error) if error.is_missing() && self.request.is_docker => {
                allowed.create(Path::new(path), &forbidden_paths, self.user(), Creation::Real)?;
                resolve()?
            }
            resolved => resolved?,
        };

        // A task with an image cannot read other processes itself, but can pass the directory to a
        // task that can.
        if !self.request.privileged && self.proc_mounts.shows_processes(&host_path.path)? {
            return Err(HostPathError::ShowsProcesses(path.into()).into());
        }
        Ok(host_path)
    }

    /// Mounts a path of the parent's sandbox, which may be in one of the parent's persistent
    /// volumes.
    fn in_parent(&self, path: &str, target: &str, read_only: bool) -> Result<Mount, BoxError> {
        let parent = self.parent.ok_or(SourceError::NoParent)?;
        let mount = |source, read_only| {
            Mount::new(target, MountSource::Path(path_bytes(source)), read_only)
        };

        let volumes = volumes::list(&self.config.work_dir, &parent.demand.resources)?;
        let Some((volume, rest)) = volume_at(&volumes, path) else {
            let sandbox =
                parent.sandbox.as_ref().ok_or(SourceError::NoParentSandbox)?.canonicalize()?;
            volumes::share_directory(&sandbox, Path::new(path), self.owner)?;
            return Ok(mount(sandbox.join(path), read_only));
        };

        let read_only = read_only || volume.read_only;
        volumes::share_volume(volume, self.owner, read_only)?;
        let source_inode = volume.look_up(rest, self.user(), self.request.has_user_namespace())?;
        let source = volume.path.canonicalize()?.join(rest).components().collect();
        Ok(Mount { source_inode, ..mount(source, read_only) })
    }

    fn user(&self) -> FileAccess<'_> {
        FileAccess { uid: self.owner.uid, gid: self.owner.gid, groups: self.groups }
    }

    /// Creates a missing directory directly below a persistent volume of a Docker container. For
    /// root, the directory gets the owner and the mode of the image's directory at `target`,
    /// because such images switch to other users.
    fn create_in_volume(&self, path: &str, target: &str) -> Result<(), BoxError> {
        let (Some((volume, name)), Some(image)) =
            (volume_at(self.persistent_volumes, path), self.image)
        else {
            return Ok(());
        };
        let is_exclusive = !volume.shared && !volume.read_only && self.parent.is_none();
        if !self.request.is_docker || !is_exclusive || name.components().count() != 1 {
            return Ok(());
        }

        let covered = DirectoryCopy {
            layers: self.layers(image),
            source: Path::new(target),
            map_id: &|id| self.host_id(id),
            is_cancelled: &|| false,
        };

        let is_root = self.owner.uid == self.host_id(0);
        let (owner, mode) = match covered.ownership()? {
            Some((uid, gid, mode)) if is_root => (FileOwner { uid, gid }, mode),
            _ => (self.owner, 0o755),
        };
        Ok(volumes::create_subdirectory(&volume.path, name, owner, mode)?)
    }

    /// Checks that the container's user may access `path`, if `path` is in a persistent volume. The
    /// launcher mounts the path as root, so the mount would otherwise bypass the permissions in the
    /// volume. Returns the inode number of the checked file, or 0 if no check is needed.
    fn inode_in_volume(&self, path: &str) -> Result<u64, BoxError> {
        if self.request.privileged {
            return Ok(0);
        }
        let Some((volume, rest)) = volume_at(self.persistent_volumes, path) else { return Ok(0) };
        Ok(volume.look_up(rest, self.user(), self.request.has_user_namespace())?)
    }

    /// Resolves a volume source that is a path in the sandbox. Marathon uses such a path to mount a
    /// persistent volume at a second location.
    fn sandbox_path(&self, path: &str) -> Result<MountSource, BoxError> {
        let path = match volume_at(self.persistent_volumes, path) {
            // Resolve only the volume's own path. Symbolic links inside the volume are untrusted,
            // because tasks create them.
            Some((volume, rest)) => volume.path.canonicalize()?.join(rest).components().collect(),
            None => PathBuf::from(path),
        };
        Ok(MountSource::Path(path_bytes(path)))
    }

    /// Converts a user or group id of the container. An id that is too large appears there as
    /// `nobody`.
    fn host_id(&self, id: u32) -> u32 {
        if self.request.has_user_namespace() { host_id(id).unwrap_or(OVERFLOW_ID) } else { id }
    }

    fn tmpfs(&self, tmpfs: &TmpfsRequest, target: &str, read_only: bool) -> Mount {
        let owner = [("uid", tmpfs.uid), ("gid", tmpfs.gid)].into_iter();
        let owner = owner.filter_map(|(name, id)| Some(format!("{name}={}", self.host_id(id?))));
        let options = tmpfs.options.iter().map(|(name, value)| format!("{name}={value}"));
        Mount {
            tmpfs_options: options.chain(owner).collect(),
            tmpfs_no_exec: tmpfs.no_exec,
            ..Mount::new(target, MountSource::Tmpfs(tmpfs.bytes.unwrap_or(0)), read_only)
        }
    }

    fn named_volume(
        &self,
        name: &str,
        target: &str,
        copy: bool,
        read_only: bool,
    ) -> Result<MountSource, BoxError> {
        let work_dir = &self.config.work_dir;
        let path = volumes::open_named(work_dir, &self.spec.role(), name, self.owner)?;

        if let Some(image) = self.image
            && copy
            && target.starts_with('/')
        {
            let directory = DirectoryCopy {
                layers: self.layers(image),
                source: Path::new(target),
                map_id: &|id| self.host_id(id),
                is_cancelled: &|| self.cancellation.is_cancelled(),
            };
            volumes::fill_named(&path, |destination| {
                // The copy changes the volume's owner and mode, which a reader must not do to
                // another user.
                if read_only && path.metadata()?.uid() != self.owner.uid {
                    return Ok(false);
                }
                directory.write_to(destination)
            })?;
        }
        Ok(MountSource::Path(path_bytes(path)))
    }

    fn image(&self, image: Option<(usize, &Image)>) -> Result<MountSource, BoxError> {
        let (number, image) = image.ok_or(SourceError::NoImage)?;
        let id = &self.spec.container_id;
        Ok(MountSource::Overlay(self.provisioner.volume_overlay(id, number, image, self.owner)?))
    }

    fn image_file(
        &self,
        image: Option<(usize, &Image)>,
        name: &str,
    ) -> Result<MountSource, BoxError> {
        let (_, image) = image.ok_or(SourceError::NoImage)?;
        let missing = || SourceError::NoImageFile(name.to_owned());
        let layer = self.layers(image).pop().ok_or_else(missing)?;
        let path = layer.canonicalize()?.join(name);

        // A link would lead to a file of the host. Layers never change after this check.
        if !path.symlink_metadata().is_ok_and(|metadata| metadata.is_file()) {
            return Err(missing().into());
        }
        Ok(MountSource::Path(path_bytes(path)))
    }
}

pub(super) fn device(path: &str, devices: &Devices) -> Result<MountSource, BoxError> {
    // Resolve symbolic links once, and use the resolved path for both the check and the mount.
    // A task could change a link between two lookups.
    let node = real_device_path(Path::new(path));
    let node = node.ok_or_else(|| SourceError::NotADevice(path.to_owned()))?;

    let wanted = device_at(&node, Access::default())?;
    let is_wanted = |device: &Device| Device { access: wanted.access, ..*device } == wanted;
    if let Devices::Only(allowed) = devices
        && !SAFE_DEVICES.iter().chain(allowed).any(is_wanted)
    {
        return Err(SourceError::DeviceNotAllowed(path.to_owned()).into());
    }
    Ok(MountSource::Device(path_bytes(node)))
}

/// Returns `None` for a source in the sandbox, which may not have been fetched yet.
fn mount_point_kind(mount: &Mount) -> Option<FileKind> {
    let is_directory = match mount.source.as_ref()? {
        MountSource::Path(path) | MountSource::IdMappedPath(path) => match as_path(path) {
            path if path.starts_with(SECRETS) => false,
            path if path.is_relative() => return None,
            path => real_path(path).ok()?.is_dir(),
        },
        MountSource::Device(_) => false,
        MountSource::Tmpfs(_) | MountSource::Overlay(_) | MountSource::RootfsPath(_) => true,
    };
    Some(if is_directory { FileKind::Directory } else { FileKind::File })
}

fn as_path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

/// Resolves the path of a device node. Returns `None` unless both `path` and the resolved path are
/// in `/dev`. Elsewhere, a task could create symbolic links that make the lookup slow.
fn real_device_path(path: &Path) -> Option<PathBuf> {
    if !is_in_device_directory(path) {
        return None;
    }
    real_path(path).ok().filter(|node| is_in_device_directory(node))
}

/// Returns the innermost persistent volume that contains the sandbox path `path`. Also returns
/// `path` relative to that volume.
fn volume_at<'a>(
    volumes: &'a [PersistentVolume],
    path: &'a str,
) -> Option<(&'a PersistentVolume, &'a Path)> {
    let containing = volumes.iter().filter_map(|volume| {
        Some((volume, Path::new(path).strip_prefix(&volume.container_path).ok()?))
    });
    containing.min_by_key(|(_, rest)| rest.components().count())
}

/// Mounts a file with the machine's time zone, if the machine has that file. In most images,
/// `/etc/localtime` is a link to the zone UTC, which must keep its content.
fn time_zone(path: &Path, target: &str) -> Option<Mount> {
    let file = path.canonicalize().ok().filter(|file| file.is_file())?;
    let source = MountSource::Path(path_bytes(file));
    Some(Mount { covers_link: target.starts_with('/'), ..Mount::new(target, source, true) })
}

fn mount(
    target: &str,
    read_only: bool,
    source: Result<MountSource, BoxError>,
) -> Result<Mount, MountError> {
    let source = source.map_err(|source| MountError { target: target.to_owned(), source })?;
    Ok(Mount::new(target, source, read_only))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_belongs_to_innermost_volume() {
        let volumes = ["data", "data/logs"].map(|container_path| PersistentVolume {
            shared: false,
            container_path: container_path.to_owned(),
            path: PathBuf::new(),
            read_only: false,
        });
        let (volume, rest) = volume_at(&volumes, "data/logs/today").expect("in both volumes");
        assert_eq!((volume.container_path.as_str(), rest), ("data/logs", Path::new("today")));
    }

    #[test]
    fn rejects_link_to_device_from_outside_of_dev() {
        let directory = tempfile::tempdir().unwrap();
        let link = directory.path().join("link");
        let null = Path::new("/dev/null");
        std::os::unix::fs::symlink(null, &link).unwrap();

        assert_eq!(real_device_path(null).as_deref(), Some(null));
        assert_eq!(real_device_path(&link), None);
    }
}
