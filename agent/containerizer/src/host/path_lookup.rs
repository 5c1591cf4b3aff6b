//! Looks up a path that a task controls, with a limit on the work.
//!
//! In one lookup, the kernel follows up to 40 symbolic links of about 2000 components each, and
//! checks the ACL of a directory at every component. A task can choose both the links and the ACL,
//! so that one `open` takes many seconds and cannot be cancelled. This module therefore resolves
//! the links itself, and limits the number of components.

use std::ffi::OsString;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2, readlinkat};
use nix::sys::statfs::{PROC_SUPER_MAGIC, fstatfs};

/// Maximum number of components to look up for one path, including those in the targets of symbolic
/// links. Ordinary paths need less than a quarter of this.
pub(crate) const COMPONENTS_MAX: usize = 128;

/// The symbolic links that a lookup follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Links {
    /// No links. The path must stay below the starting directory.
    Never,
    /// The links that stay below the starting directory, as with `RESOLVE_BENEATH`.
    Beneath,
    /// All links except those of procfs.
    Anywhere,
}

/// Opens `path` with `O_PATH`. A relative path starts at `directory`.
///
/// # Errors
/// Fails with `ELOOP` if the path needs more than [`COMPONENTS_MAX`] lookups or has a forbidden
/// link, and with `EXDEV` if it leaves a directory that it must stay below.
pub(crate) fn open_path(
    directory: BorrowedFd<'_>,
    path: &Path,
    links: Links,
) -> Result<OwnedFd, Errno> {
    let mut components = Components::default();
    components.prepend(path)?;

    // The file that the lookup has reached, and its path without links.
    let mut current = None::<OwnedFd>;
    let mut current_path = PathBuf::from(".");
    while let Some(name) = components.remaining.pop() {
        if links != Links::Anywhere && name == ".." {
            // Do not follow `..`, because the task may have moved the current directory meanwhile.
            // Open the parent by its path from `directory` instead.
            if current_path == Path::new(".") {
                return Err(Errno::EXDEV);
            }
            current_path.pop();
            if components.remaining.last().is_some_and(|next| next == "..") {
                continue;
            }
            components.count(current_path.iter().count())?;
            current =
                Some(open_without_links(directory, &current_path, OFlag::O_DIRECTORY, links)?);
            continue;
        }

        let parent = current.as_ref().map_or(directory, AsFd::as_fd);
        // Open all components but the last with `O_DIRECTORY`. Otherwise the kernel would not
        // trigger automounts.
        let flags =
            if components.remaining.is_empty() { OFlag::empty() } else { OFlag::O_DIRECTORY };
        match open_without_links(parent, Path::new(&name), flags, links) {
            Ok(opened) => {
                current = Some(opened);
                current_path.push(name);
            }
            Err(Errno::ELOOP) if links != Links::Never && !is_procfs(parent) => {
                // If the task has just replaced the link with a file, look the name up again.
                let target = readlinkat(parent, name.as_os_str()).unwrap_or(name);
                components.prepend(Path::new(&target))?;
            }
            Err(errno) => return Err(errno),
        }
    }

    current.map_or_else(|| open_without_links(directory, Path::new("."), OFlag::empty(), links), Ok)
}

/// The components of a path during its lookup.
#[derive(Default)]
struct Components {
    /// The components that have not been looked up yet, last first.
    remaining: Vec<OsString>,
    counted: usize,
}

impl Components {
    fn prepend(&mut self, path: &Path) -> Result<(), Errno> {
        self.count(path.iter().count())?;
        self.remaining.extend(path.iter().rev().filter(|name| *name != ".").map(OsString::from));
        Ok(())
    }

    fn count(&mut self, lookups: usize) -> Result<(), Errno> {
        self.counted += lookups;
        if self.counted > COMPONENTS_MAX { Err(Errno::ELOOP) } else { Ok(()) }
    }
}

/// Opens `path` with `O_PATH`, without following symbolic links. If the path has a link, fails with
/// `ELOOP`, or with `EACCES` if the sysctl `fs.protected_symlinks` forbids following the link.
fn open_without_links(
    directory: BorrowedFd<'_>,
    path: &Path,
    flags: OFlag,
    links: Links,
) -> Result<OwnedFd, Errno> {
    let mut resolve = ResolveFlag::RESOLVE_NO_SYMLINKS;
    resolve.set(ResolveFlag::RESOLVE_BENEATH, links != Links::Anywhere);
    let how = OpenHow::new().flags(flags | OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(resolve);
    openat2(directory, path, how)
}

fn is_procfs(directory: BorrowedFd<'_>) -> bool {
    fstatfs(directory).is_ok_and(|file_system| file_system.filesystem_type() == PROC_SUPER_MAGIC)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::{MetadataExt, symlink};

    use nix::sys::stat::fstat;

    use super::*;

    #[test]
    fn follows_only_the_permitted_links() {
        let top = tempfile::tempdir().unwrap();
        let path_of = |name: &str| top.path().join(name);
        fs::create_dir_all(path_of("a/b")).unwrap();
        fs::write(path_of("file"), "").unwrap();
        symlink("./../../file", path_of("a/b/up")).unwrap();
        symlink(path_of("file"), path_of("absolute")).unwrap();
        symlink("/proc/self/root", path_of("magic")).unwrap();
        symlink("loop", path_of("loop")).unwrap();
        let directory = File::open(top.path()).unwrap();
        let file = Ok(fs::metadata(path_of("file")).unwrap().ino());

        for (path, links, expected) in [
            ("./file", Links::Never, file),
            ("a/b/up", Links::Never, Err(Errno::ELOOP)),
            ("a/b/up", Links::Beneath, file),
            ("a/b/up", Links::Anywhere, file),
            ("file/..", Links::Beneath, Err(Errno::ENOTDIR)),
            ("a/../..", Links::Beneath, Err(Errno::EXDEV)),
            ("absolute", Links::Beneath, Err(Errno::EXDEV)),
            ("absolute", Links::Anywhere, file),
            ("magic", Links::Anywhere, Err(Errno::ELOOP)),
            ("loop", Links::Anywhere, Err(Errno::ELOOP)),
        ] {
            let opened = open_path(directory.as_fd(), Path::new(path), links);
            let inode = opened.and_then(fstat).map(|stat| stat.st_ino);
            assert_eq!(inode, expected, "{path} with {links:?}");
        }
    }
}
