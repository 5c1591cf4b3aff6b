//! Joins layers into a root file system.

use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::{env, fs, io};

use nix::mount::{MsFlags, mount, umount};

use crate::buildah::RUN_DIR;
use crate::files::{Ownership, Root};
use crate::layer::Layer;
use crate::steps::Draft;

/// Maximum number of layers that the agents can mount.
const LAYERS_MAX: usize = 499;
/// Each change must leave a whole file in the upper directory. The cache verifies its layers after
/// a reboot, so no mount needs to sync them.
const OPTIONS: &str = "index=off,metacopy=off,redirect_dir=nofollow,volatile";
const ROOT_MODE: u32 = 0o755;

/// True unless the task has all users of the machine. Buildah chooses the attributes of its layers
/// by the same rule.
static HAS_USER_NAMESPACE: LazyLock<bool> = LazyLock::new(|| {
    fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| !map.contains(&u32::MAX.to_string()))
});

/// Returns the attribute of a directory that hides the directories below it.
pub fn opaque_attribute() -> &'static str {
    if *HAS_USER_NAMESPACE { "user.overlay.opaque" } else { "trusted.overlay.opaque" }
}

/// A mount, which lasts until the end of the build unless it is [closed](Self::close).
pub struct Overlay {
    mount_point: PathBuf,
    draft: Draft,
}

impl Overlay {
    /// Mounts `layers`, the lowest first. All changes go to a new directory in `workspace`.
    pub fn mount(layers: &[Layer], workspace: &Path) -> io::Result<Overlay> {
        if layers.len() >= LAYERS_MAX {
            let reason = format!("an image can have {LAYERS_MAX} layers; join some instructions");
            return Err(io::Error::other(reason));
        }

        let draft = Draft::create(workspace)?;
        let work_dir = tempfile::tempdir_in(workspace)?.keep();
        // The root directory is the upper directory, so it must take over the owner by itself.
        let below = layers.last().map(|layer| layer.files.metadata()).transpose()?;
        let (uid, gid) = below.map_or((0, 0), |root| (root.uid(), root.gid()));
        Ownership { uid, gid, mode: ROOT_MODE }.apply(&draft.files())?;

        // The options must fit into one page, so they name the layers by short, relative links.
        let directory = tempfile::tempdir_in(RUN_DIR)?.keep();
        env::set_current_dir(&directory)?;
        let mut lower = Vec::new();
        for (number, layer) in layers.iter().rev().enumerate() {
            lower.push(number.to_string());
            symlink(&layer.files, number.to_string())?;
        }
        lower.push(tempfile::tempdir_in(workspace)?.keep().display().to_string());

        let mount_point = directory.join("root");
        fs::create_dir(&mount_point)?;
        let options = format!(
            "lowerdir={},upperdir={},workdir={},{OPTIONS}{}",
            lower.join(":"),
            draft.files().display(),
            work_dir.display(),
            if *HAS_USER_NAMESPACE { ",userxattr" } else { "" },
        );
        mount(Some("overlay"), &mount_point, Some("overlay"), MsFlags::empty(), Some(&*options))?;
        Ok(Overlay { mount_point, draft })
    }

    pub fn root(&self) -> Root {
        Root::new(self.mount_point.clone())
    }

    /// Unmounts the layers, and returns the changes.
    pub fn close(self) -> io::Result<Draft> {
        umount(&self.mount_point)?;
        Ok(self.draft)
    }
}
