//! A directory of the layer that is being written.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Mode, OFlags, Timespec, mkdirat, unlinkat};
use rustix::io::Errno;

use super::attributes::{modified, set_modified};
use super::path;
use super::whiteouts::set_opaque;

/// The root directory of the layer.
pub(super) struct Root {
    /// The path on the host.
    pub(super) location: PathBuf,
    file: File,
}

/// An open directory in which entries are being created. Creating entries changes the directory's
/// modification time, so [`Directory::close`] restores that time. Restoring the times only after
/// the whole layer is unpacked would require keeping every directory's time in memory.
pub(super) struct Directory {
    /// The path relative to the layer's root, without links and `..`.
    pub(super) path: PathBuf,
    file: File,
    modified: Timespec,
}

impl Root {
    pub(super) fn open(location: &Path) -> io::Result<Root> {
        Ok(Root { location: location.to_owned(), file: File::open(location)? })
    }

    /// Opens the directory at `path`, which must be relative to the layer's root and free of links
    /// and `..`.
    pub(super) fn directory(&self, path: &Path) -> Result<File, Errno> {
        path::open(&self.file, path, OFlags::RDONLY | OFlags::DIRECTORY).map(File::from)
    }

    /// Opens the directory at `path` in order to create entries in it. `path` must be free of links
    /// and `..`.
    pub(super) fn enter(&self, path: &Path) -> io::Result<Directory> {
        let file = self.directory(path)?;
        Ok(Directory { path: path.to_owned(), modified: modified(&file.metadata()?), file })
    }

    /// Calls `create` to create `name` in `parent`. If that name exists, removes the existing file
    /// or directory and tries again, because a later archive entry replaces an earlier entry with
    /// the same path.
    pub(super) fn replace<T>(
        &self,
        parent: &Directory,
        name: &OsStr,
        create: impl Fn() -> Result<T, Errno>,
    ) -> io::Result<T> {
        match create() {
            Err(Errno::EXIST) => {}
            created => return Ok(created?),
        }
        match unlinkat(parent, name, AtFlags::empty()) {
            Err(Errno::ISDIR) => fs::remove_dir_all(self.location.join(&parent.path).join(name))?,
            removed => removed?,
        }
        Ok(create()?)
    }

    /// Opens the directory `name` in `parent`, and creates it if needed. Also returns whether it
    /// existed.
    pub(super) fn make_directory(
        &self,
        parent: &Directory,
        name: &OsStr,
    ) -> io::Result<(File, bool)> {
        let path = parent.path.join(name);
        let create = || mkdirat(parent, name, Mode::RWXU);
        match create() {
            Err(Errno::EXIST) => {}
            created => return Ok((created.and_then(|()| self.directory(&path))?, false)),
        }

        match self.directory(&path) {
            Err(Errno::NOTDIR | Errno::LOOP) => {}
            existing => return Ok((existing?, true)),
        }

        self.replace(parent, name, create)?;
        let directory = self.directory(&path)?;
        // The replaced file or whiteout was hiding any lower directory of this name. Make the new
        // directory opaque, so that the lower directory stays hidden.
        set_opaque(&directory)?;
        Ok((directory, false))
    }
}

impl Directory {
    pub(super) fn close(self) -> Result<(), Errno> {
        set_modified(&self.file, self.modified)
    }
}

impl AsFd for Directory {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}
