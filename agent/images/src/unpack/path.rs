//! Paths inside a layer. A *canonical* path is relative to the root and contains neither links nor
//! `..`.

use std::ffi::OsString;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;

/// Maximum number of links in one path, as in Linux.
const LINKS_MAX: usize = 40;

/// Maximum number of path components to look up for one path, including those in the targets of
/// symbolic links. A lookup cannot be cancelled, so it must be short. Each component may cost one
/// system call per parent directory and layer.
const NAMES_MAX: usize = 256;

/// Maximum number of components in a path. The depth is limited because removing a tree takes one
/// file descriptor per level.
const DEPTH_MAX: usize = 128;

/// Maximum length of a path inside a layer, in bytes. It is below `PATH_MAX` to leave room for
/// prepending the path of the layer's directory.
const PATH_BYTES_MAX: usize = 3072;

/// Makes `path` relative and removes `.` and `..`, without looking at any file. The root's parent
/// is the root.
pub(crate) fn clean(path: &Path) -> PathBuf {
    let mut cleaned = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => cleaned.push(name),
            Component::ParentDir => _ = cleaned.pop(),
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    cleaned
}

pub(super) fn is_too_long(path: &Path) -> bool {
    path.as_os_str().len() > PATH_BYTES_MAX || path.components().count() > DEPTH_MAX
}

/// Opens a canonical path. Fails with `ELOOP` if the path contains a link.
pub(super) fn open(root: impl AsFd, path: &Path, flags: OFlags) -> Result<OwnedFd, Errno> {
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    openat2(root, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve)
}

/// Converts a path to a canonical path, component by component. The caller looks at each component,
/// and calls [`PathResolver::follow`] if it is a link.
pub(super) struct PathResolver {
    current: PathBuf,
    /// The remaining components, last first.
    remaining: Vec<OsString>,
    links: usize,
    names: usize,
}

impl PathResolver {
    pub(super) fn new(path: &Path) -> PathResolver {
        let mut resolver =
            PathResolver { current: PathBuf::new(), remaining: Vec::new(), links: 0, names: 0 };
        resolver.prepend(path);
        resolver
    }

    /// Appends the next file name of the remaining path to the current path, after applying any
    /// `/`, `.` and `..` before that name. Returns false at the end of the path.
    pub(super) fn advance(&mut self) -> io::Result<bool> {
        while let Some(name) = self.remaining.pop() {
            match name.as_encoded_bytes() {
                b"/" => self.current.clear(),
                b".." => _ = self.current.pop(),
                b"." => {}
                _ => {
                    self.names += 1;
                    if self.names > NAMES_MAX {
                        return Err(Errno::LOOP.into());
                    }
                    self.current.push(name);
                    if is_too_long(&self.current) {
                        return Err(Errno::NAMETOOLONG.into());
                    }
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Replaces the current name with the target of its link.
    pub(super) fn follow(&mut self, target: &Path) -> io::Result<()> {
        self.links += 1;
        if self.links > LINKS_MAX {
            return Err(Errno::LOOP.into());
        }
        self.current.pop();
        self.prepend(target);
        Ok(())
    }

    pub(super) fn current(&self) -> &Path {
        &self.current
    }

    fn prepend(&mut self, path: &Path) {
        self.remaining.extend(path.components().rev().map(|name| name.as_os_str().to_owned()));
    }
}
