//! Open files and directories of a volume, whose names a task may change at any time.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::sys::stat::{Mode, mkdirat};

use super::ViewError;
use crate::host::path_lookup::{Links, open_path};
use crate::sandbox::FileOwner;

/// The owner and the permission bits of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ownership {
    pub(super) owner: FileOwner,
    pub(super) mode: u32,
}

impl Ownership {
    pub(super) fn of(metadata: &Metadata) -> Self {
        let owner = FileOwner { uid: metadata.uid(), gid: metadata.gid() };
        Ownership { owner, mode: metadata.mode() & 0o7777 }
    }

    /// Returns whether this is the ownership that a new directory of `root` has.
    pub(super) fn is_default(self, root: FileOwner) -> bool {
        self.owner.uid == root.uid && self.mode == 0o755
    }

    /// Follows links, so no task may be able to redirect `path`.
    pub(super) fn apply(self, path: &Path) -> io::Result<()> {
        chown(path, Some(self.owner.uid), Some(self.owner.gid))?;
        fs::set_permissions(path, Permissions::from_mode(self.mode))
    }
}

/// A file or directory that was reached without following a link.
#[derive(Debug)]
pub(super) struct Inode(File);

impl Inode {
    /// Opens a directory whose path no task can change.
    pub(super) fn of_trusted(path: &Path) -> io::Result<Self> {
        File::open(path).map(Inode)
    }

    /// Opens a path below this directory. Fails with `ELOOP` at any symbolic link.
    pub(super) fn open(&self, path: impl AsRef<Path>) -> io::Result<Self> {
        Ok(Inode(open_path(self.0.as_fd(), path.as_ref(), Links::Never)?.into()))
    }

    /// Like [`open`](Self::open), but tells the outcomes apart that a task can cause.
    pub(super) fn find(&self, path: impl AsRef<Path>) -> io::Result<Lookup> {
        match open_path(self.0.as_fd(), path.as_ref(), Links::Never) {
            Ok(opened) => Ok(Lookup::Found(Inode(opened.into()))),
            Err(Errno::ENOENT) => Ok(Lookup::Missing),
            Err(Errno::ELOOP | Errno::ENOTDIR) => Ok(Lookup::Obstructed),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Returns a path that leads to this inode, wherever a task moves it, until `self` is dropped.
    pub(super) fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}", self.0.as_raw_fd()))
    }

    pub(super) fn metadata(&self) -> io::Result<Metadata> {
        self.0.metadata()
    }

    pub(super) fn is_empty_directory(&self) -> io::Result<bool> {
        Ok(self.metadata()?.is_dir() && fs::read_dir(self.path())?.next().is_none())
    }

    /// Returns whether this is a directory of root without any permissions. A task can neither
    /// create such a directory, nor enter it, nor move it to another parent. Paths below it are
    /// therefore safe.
    pub(super) fn is_private(&self) -> io::Result<bool> {
        let metadata = self.metadata()?;
        Ok(metadata.is_dir() && metadata.uid() == 0 && metadata.mode() & 0o777 == 0)
    }

    /// Returns the [private](Self::is_private) directory `name`, if it exists.
    pub(super) fn find_private(&self, name: &str) -> io::Result<Option<Self>> {
        match self.find(name)? {
            Lookup::Found(directory) if directory.is_private()? => Ok(Some(directory)),
            _ => Ok(None),
        }
    }

    /// Opens or creates the [private](Self::is_private) directory `name`.
    pub(super) fn create_private(&self, name: &'static str) -> Result<Self, ViewError> {
        match mkdirat(&self.0, name, Mode::empty()) {
            Ok(()) => self.sync()?,
            Err(Errno::EEXIST) => {}
            Err(errno) => return Err(io::Error::from(errno).into()),
        }
        self.find_private(name)?.ok_or(ViewError::ReservedName(name))
    }

    /// Syncs the entries of a directory to disk.
    pub(super) fn sync(&self) -> io::Result<()> {
        // The dot keeps this call from opening a FIFO, which would block.
        File::open(self.path().join("."))?.sync_all()
    }
}

/// The outcome of [`Inode::find`].
pub(super) enum Lookup {
    Found(Inode),
    Missing,
    /// The path has a symbolic link, or a file in place of a directory.
    Obstructed,
}
