//! The mounts of a plugin on the host. Only [`remove_if_dead`] touches a volume's file system,
//! which may hang.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use nix::sys::statfs::statfs;

use super::AttachError;
use crate::blocking;
use crate::host::mount_table::{MOUNT_TABLE, mounts};

/// Creates a driver's mount directory if it is missing. Blocks.
pub(super) fn create_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Checks that tasks without an image cannot enter a driver's mount directory. Returns its
/// canonical path.
pub(super) async fn check_directory(path: &Path) -> Result<PathBuf, AttachError> {
    if tokio::fs::metadata(path).await.map_err(AttachError::Inspect)?.mode() & 0o011 != 0 {
        return Err(AttachError::Exposed(path.to_owned()));
    }
    tokio::fs::canonicalize(path).await.map_err(AttachError::Inspect)
}

/// Returns the part of a volume's `path` after the mount directory.
pub(super) fn path_below<'a>(directory: &Path, path: &'a Path) -> Result<&'a Path, AttachError> {
    let is_name = |part| matches!(part, Component::Normal(_));
    match path.strip_prefix(directory) {
        Ok(rest) if rest.file_name().is_some() && rest.components().all(is_name) => Ok(rest),
        _ => Err(AttachError::Outside(path.to_owned())),
    }
}

/// Returns the mount point below `directory` that provides `path`. Some plugins hand out a
/// subdirectory of their mount.
pub(super) async fn find(directory: &Path, path: &Path) -> io::Result<Option<PathBuf>> {
    let table = tokio::fs::read(MOUNT_TABLE).await?;
    let points = mounts(&table).map(|mount| mount.mount_point);
    Ok(points.filter(|point| path.starts_with(point) && !directory.starts_with(point)).max())
}

/// Removes a FUSE mount whose server has died. It can write nothing more, and would keep a
/// restarted plugin from mounting the volume.
pub(super) async fn remove_if_dead(path: PathBuf) {
    let probe = move || {
        if statfs(&path).err() == Some(Errno::ENOTCONN)
            && let Err(error) = umount2(&path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)
        {
            tracing::warn!(?path, %error, "could not remove the mount of a dead volume plugin");
        }
    };
    if let Ok(ended) = blocking::spawn_detached("volume-probe", probe) {
        // The channel only ever closes.
        let _ = ended.await;
    }
}

/// Returns whether a working file system may still be mounted at `point`.
pub(super) async fn remains(point: &Path) -> bool {
    remove_if_dead(point.to_owned()).await;
    let Ok(table) = tokio::fs::read(MOUNT_TABLE).await else { return true };
    mounts(&table).any(|mount| mount.mount_point == point)
}
