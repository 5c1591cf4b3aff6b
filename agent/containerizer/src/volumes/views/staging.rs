//! The directory in which the agent prepares the files of a volume, out of the reach of tasks.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};

use super::ViewError;
use super::inode::{Inode, Lookup, Ownership};
use crate::sandbox::FileOwner;

const STAGING: &str = ".staging";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    Directory,
    File,
}

/// A volume's `.staging`, with the lock that makes launches take turns.
pub(super) struct Staging {
    directory: Inode,
    _lock: File,
}

impl Staging {
    pub(super) fn exists(volume: &Inode) -> io::Result<bool> {
        Ok(volume.find_private(STAGING)?.is_some())
    }

    /// Creates the directory if necessary, and waits for other launches.
    pub(super) fn lock(volume: &Inode) -> Result<Self, ViewError> {
        let directory = volume.create_private(STAGING)?;
        let lock = File::open(directory.path())?;
        lock.lock()?;
        Ok(Staging { directory, _lock: lock })
    }

    /// Like [`lock`](Self::lock), but creates nothing.
    pub(super) fn lock_existing(volume: &Inode) -> Result<Option<Self>, ViewError> {
        Self::exists(volume)?.then(|| Self::lock(volume)).transpose()
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Opens `path` below `top`. Creates it and its parents if they are missing, each with the
    /// owner of its directory.
    pub(super) fn open_or_create(
        &self,
        top: &Inode,
        path: &Path,
        kind: FileKind,
    ) -> Result<Inode, ViewError> {
        match top.find(path)? {
            Lookup::Found(found) => return Ok(found),
            Lookup::Obstructed => return Err(ViewError::Obstructed(path.to_owned())),
            Lookup::Missing => {}
        }

        let (parent, name) = split(path)?;
        let parent = self.open_or_create(top, parent, FileKind::Directory)?;
        self.create(&parent, name, kind, Ownership::of(&parent.metadata()?).owner)?;
        Ok(parent.open(name)?)
    }

    /// Creates an empty file or directory, unless `name` exists. It appears together with its
    /// owner, so that a crash leaves nothing that tasks cannot use.
    pub(super) fn create(
        &self,
        parent: &Inode,
        name: &Path,
        kind: FileKind,
        owner: FileOwner,
    ) -> io::Result<()> {
        let (draft, mode) = match kind {
            FileKind::Directory => (self.path("directory"), 0o755),
            FileKind::File => (self.path("file"), 0o644),
        };
        match kind {
            FileKind::Directory => fs::create_dir_all(&draft)?,
            FileKind::File => fs::write(&draft, "")?,
        }
        Ownership { owner, mode }.apply(&draft)?;

        let target = parent.path().join(name);
        match renameat2(AT_FDCWD, &draft, AT_FDCWD, &target, RenameFlags::RENAME_NOREPLACE) {
            Ok(()) | Err(Errno::EEXIST) => parent.sync(),
            Err(errno) => Err(errno.into()),
        }
    }
}

/// Splits a relative path into its directory, which may be empty, and its name.
pub(super) fn split(path: &Path) -> io::Result<(&Path, &Path)> {
    Ok(path.parent().zip(path.file_name().map(Path::new)).ok_or(Errno::ENOENT)?)
}
