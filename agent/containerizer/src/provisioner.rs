//! Manages the images of containers: protects their layers from garbage collection, and creates
//! their writable layers.
//!
//! ```text
//! WORK_DIR/images/                      the image store
//! WORK_DIR/rootfs/CONTAINER/upper       changes to the container's root file system
//! WORK_DIR/rootfs/CONTAINER/N/upper     changes to its Nth image volume
//! ```

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use mezzo_agent_container::{OVERLAY_UPPER, OVERLAY_WORK, Overlay, SANDBOX_IN_IMAGE, path_bytes};
use mezzo_agent_images::{Image, Images, StoreError};
use mezzo_telemetry::chain;
use mezzo_types::ContainerId;
use parking_lot::Mutex;

use crate::sandbox::{FileOwner, remove_tree};

/// Directory of the image store, in the work directory.
pub const IMAGES: &str = "images";
/// Directory of the writable layers, in the work directory.
pub(crate) const WRITABLE_LAYERS: &str = "rootfs";

/// Id of an extra overlay layer that the agent stacks on top of every image. The layer contains the
/// mount points (`/proc`, `/sys`, …), so they need not be created for each container. It also hides
/// any symbolic links that an image has at those paths.
const MOUNT_POINT_LAYER: u64 = 0;
const MOUNT_POINT_DIRECTORIES: [&str; 5] = ["/proc", "/sys", "/dev", "/etc", SANDBOX_IN_IMAGE];
/// Network configuration files that the agent provides to containers.
pub(crate) const NETWORK_FILES: [&str; 3] = ["/etc/hosts", "/etc/hostname", "/etc/resolv.conf"];

/// Failure to prepare the images of a container.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProvisionError {
    #[error("could not protect the container's images from garbage collection")]
    Lease(#[from] StoreError),
    #[error("could not create {path}")]
    Create {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// The writable layer of a container's root file system.
#[derive(Debug)]
pub(crate) struct WritableLayer {
    pub(crate) path: PathBuf,
    /// True for a privileged container, whose layer is owned by the host's root instead of a mapped
    /// user id.
    pub(crate) is_privileged: bool,
}

#[derive(Debug)]
pub(crate) struct Provisioner {
    images: Images,
    directory: PathBuf,
    /// `directory` without symbolic links. Set when the first container needs it.
    real_directory: OnceLock<PathBuf>,
    /// Containers that may need cleanup, because they may have a directory of writable layers or
    /// may protect images from garbage collection.
    containers: Mutex<BTreeSet<ContainerId>>,
    has_mount_points: AtomicBool,
}

impl Provisioner {
    pub(crate) fn new(work_dir: &Path, images: Images) -> Self {
        Provisioner {
            images,
            directory: work_dir.join(WRITABLE_LAYERS),
            real_directory: OnceLock::new(),
            containers: Mutex::default(),
            has_mount_points: AtomicBool::new(false),
        }
    }

    pub(crate) fn images(&self) -> &Images {
        &self.images
    }

    /// Notes that the container needs a [`release`](Self::release).
    pub(crate) fn register(&self, id: &ContainerId) {
        self.containers.lock().insert(id.clone());
    }

    /// Protects `images` from garbage collection, until [`release`](Self::release).
    pub(crate) fn hold(&self, id: &ContainerId, images: &[Image]) -> Result<(), ProvisionError> {
        self.register(id);
        Ok(self.images.hold(id.as_str(), images)?)
    }

    /// Creates the container's directory unless it exists. [`release`](Self::release) removes it.
    /// The returned path has no symbolic links, so the launcher accepts it for mounts.
    pub(crate) fn create_directory(&self, id: &ContainerId) -> Result<PathBuf, ProvisionError> {
        self.register(id);
        let directory = self.directory_of(id);
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&directory)
            .map_err(create_error(&directory))?;

        if let Some(parent) = self.real_directory.get() {
            return Ok(parent.join(id.as_str()));
        }
        let parent = self.directory.canonicalize().map_err(create_error(&directory))?;
        Ok(self.real_directory.get_or_init(|| parent).join(id.as_str()))
    }

    /// Returns the directory for files that exist as long as the container. Only root can enter it.
    pub(crate) fn directory_of(&self, id: &ContainerId) -> PathBuf {
        self.directory.join(id.as_str())
    }

    /// Returns the overlayfs configuration of a container's root file system. Call
    /// [`create_root_layer`](Self::create_root_layer) before the overlay is mounted.
    pub(crate) fn root_overlay(&self, id: &ContainerId, image: &Image) -> Overlay {
        let mut overlay = self.overlay(&self.directory_of(id), image);
        overlay.layers.push(MOUNT_POINT_LAYER);
        overlay
    }

    /// Creates the writable layer of a container's root file system. `owner` holds the host's user
    /// and group id of the container's root user.
    pub(crate) fn create_root_layer(
        &self,
        id: &ContainerId,
        owner: FileOwner,
    ) -> Result<(), ProvisionError> {
        let layer = self.images.layers_dir().join(MOUNT_POINT_LAYER.to_string());
        if !self.has_mount_points.load(Ordering::Acquire) {
            create_mount_points(&layer).map_err(create_error(&layer))?;
            self.has_mount_points.store(true, Ordering::Release);
        }
        create_writable_layer(&self.create_directory(id)?, owner)
    }

    /// Creates the writable layer of an image volume (an image mounted as a volume), and returns
    /// the overlay to mount. `number` distinguishes the image volumes of one container.
    pub(crate) fn volume_overlay(
        &self,
        id: &ContainerId,
        number: usize,
        image: &Image,
        owner: FileOwner,
    ) -> Result<Overlay, ProvisionError> {
        let directory = self.create_directory(id)?.join(number.to_string());
        fs::create_dir(&directory).map_err(create_error(&directory))?;
        create_writable_layer(&directory, owner)?;
        Ok(self.overlay(&directory, image))
    }

    fn overlay(&self, directory: &Path, image: &Image) -> Overlay {
        Overlay {
            store: path_bytes(self.images.layers_dir()),
            layers: image.layers().to_vec(),
            directory: path_bytes(directory),
        }
    }

    /// Returns the writable layer of a container's root file system, or `None` if it uses the
    /// host's file system.
    pub(crate) fn writable_layer(&self, id: &ContainerId) -> Option<WritableLayer> {
        let path = self.directory_of(id).join(OVERLAY_UPPER);
        let is_privileged = fs::symlink_metadata(&path).ok()?.uid() == 0;
        Some(WritableLayer { path, is_privileged })
    }

    /// Returns whether the container may have images or a directory that [`release`](Self::release)
    /// must clean up.
    pub(crate) fn needs_release(&self, id: &ContainerId) -> bool {
        self.containers.lock().contains(id)
    }

    /// Releases the images of a container that has no processes left, and removes its writable
    /// layers. Blocks until all their files are removed.
    pub(crate) fn release(&self, id: &ContainerId) {
        self.containers.lock().remove(id);
        self.images.release(id.as_str());
        if self.directory_of(id).exists()
            && let Err(error) = remove_tree(&self.directory, id.as_str(), &AtomicBool::new(false))
        {
            tracing::warn!(
                error = chain(&error).to_string(),
                "could not remove the writable image layer of a container; the agent tries again \
                 at its next start"
            );
        }
    }

    /// Recovers after a restart of the agent: only the images of the `live` containers stay
    /// protected from garbage collection. Returns the containers that are not live but still have a
    /// directory. The caller must [`release`](Self::release) those containers.
    pub(crate) fn recover(&self, live: &BTreeSet<String>) -> Vec<ContainerId> {
        // The image store cannot be opened on a full disk, which is when the writable layers most
        // need removing.
        let holders = self.images.recover(live).inspect_err(|error| {
            tracing::error!(error = chain(error).to_string(), "could not open the image store");
        });
        let holders = holders.unwrap_or_default().into_keys();
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let (kept, stale): (Vec<String>, Vec<String>) = names.partition(|name| live.contains(name));
        self.containers.lock().extend(holders.chain(kept).map(ContainerId::from));
        stale.into_iter().map(ContainerId::from).collect()
    }
}

/// Creates the upper and the work directory of an overlay in `directory`.
fn create_writable_layer(directory: &Path, owner: FileOwner) -> Result<(), ProvisionError> {
    let upper = directory.join(OVERLAY_UPPER);
    // Set the mode and the owner of the upper directory, because overlayfs gives them to the root
    // directory of the mount.
    create_readable(&upper)
        .and_then(|()| chown(&upper, Some(owner.uid), Some(owner.gid)))
        .and_then(|()| fs::create_dir(directory.join(OVERLAY_WORK)))
        .map_err(create_error(&upper))
}

/// Creates the mount points in the top layer. Existing entries are kept, so concurrent and
/// interrupted calls do no harm.
fn create_mount_points(layer: &Path) -> io::Result<()> {
    let in_layer = |path: &Path| layer.join(path.strip_prefix("/").unwrap_or(path));
    for directory in MOUNT_POINT_DIRECTORIES {
        let ancestors = Vec::from_iter(Path::new(directory).ancestors());
        for path in ancestors.into_iter().rev() {
            create_readable(&in_layer(path))?;
        }
    }

    for file in NETWORK_FILES {
        let file = File::options().create(true).append(true).open(in_layer(Path::new(file)))?;
        file.set_permissions(Permissions::from_mode(0o644))?;
    }
    Ok(())
}

/// Creates a directory that all users can read, regardless of the agent's umask.
fn create_readable(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => fs::set_permissions(path, Permissions::from_mode(0o755)),
    }
}

pub(crate) fn create_error(path: &Path) -> impl Fn(io::Error) -> ProvisionError {
    move |source| ProvisionError::Create { path: path.to_owned(), source }
}
