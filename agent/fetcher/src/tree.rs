//! Creates files in the sandbox without ever writing outside of it.
//!
//! The kernel resolves every path with `RESOLVE_BENEATH`. So nothing outside the sandbox is opened,
//! created or changed, even if an archive has just created symbolic links that point there.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::time::SystemTime;

use mezzo_agent_sys::FileAccess;
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, OpenHow, ResolveFlag, open, openat2};
use nix::sys::stat::{Mode, fchmod, mkdirat};
use nix::unistd::{Gid, Uid, UnlinkatFlags, fchown, fchownat, linkat, symlinkat, unlinkat};

use crate::error::{FetchFault, PathFault};

/// Mask of the mode bits that are kept: the permissions, without setuid, setgid and sticky.
const PERMISSIONS: u32 = 0o777;

/// The sandbox directory in which the fetcher creates files, and the user who will own those files.
pub(crate) struct Tree {
    root: OwnedFd,
    owner: Option<(Uid, Gid)>,
    is_shared: bool,
}

impl Tree {
    pub(crate) fn open(path: &Path, user: Option<FileAccess<'_>>) -> Result<Tree, FetchFault> {
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        let root = open(path, flags, Mode::empty()).map_err(|errno| fault("open", path, errno))?;
        let owner = user.map(|user| (Uid::from_raw(user.uid), Gid::from_raw(user.gid)));
        Ok(Tree { root, owner, is_shared: false })
    }

    /// Opens a directory of the cache. Paths through symbolic links are refused there, because they
    /// could nest directories more deeply than the cache can delete.
    pub(crate) fn open_shared(path: &Path) -> Result<Tree, FetchFault> {
        Ok(Tree { is_shared: true, ..Tree::open(path, None)? })
    }

    pub(crate) fn is_shared(&self) -> bool {
        self.is_shared
    }

    /// Creates an empty file for reading and writing, replacing any file or link of that name.
    /// Creates missing parent directories.
    pub(crate) fn create_file(&self, path: &Path) -> Result<File, FetchFault> {
        let (parent, name) = self.parent(path)?;
        remove(&parent, name, path)?;
        let flags = OFlag::O_RDWR | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_NOFOLLOW;
        let how = beneath(flags).mode(Mode::from_bits_truncate(0o600));
        let file = openat2(&parent, name, how).map_err(|errno| fault("create", path, errno))?;
        Ok(File::from(file))
    }

    /// Sets the owner, permissions and modification time of a written file. `path` names the file
    /// in errors.
    pub(crate) fn finish_file(
        &self,
        file: &File,
        path: &Path,
        mode: u32,
        modified: Option<SystemTime>,
    ) -> Result<(), FetchFault> {
        if let Some((uid, gid)) = self.owner {
            fchown(file, Some(uid), Some(gid))
                .map_err(|errno| fault("change the owner of", path, errno))?;
        }

        // Set the mode after the owner, because changing the owner can clear mode bits.
        fchmod(file, Mode::from_bits_truncate(mode & PERMISSIONS))
            .map_err(|errno| fault("set the permissions of", path, errno))?;
        if let Some(modified) = modified {
            file.set_modified(modified).map_err(|source| FetchFault::Sandbox {
                step: "set the modification time of",
                path: path.display().to_string(),
                source,
            })?;
        }
        Ok(())
    }

    /// Creates a directory, or sets the permissions of an existing directory. The owner always gets
    /// full access, so that the rest of the archive can be unpacked.
    pub(crate) fn make_directory(&self, path: &Path, mode: u32) -> Result<(), FetchFault> {
        if path.as_os_str().is_empty() {
            // An empty path means the sandbox directory itself. Skip it, because an archive must
            // not change that directory's permissions.
            return Ok(());
        }

        let (parent, name) = self.parent(path)?;
        // A symbolic link at this path is replaced, not followed.
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW;
        let directory = match openat2(&parent, name, beneath(flags)) {
            Ok(directory) => directory,
            Err(Errno::ENOENT) => self.create_directory(&parent, name, path)?,
            Err(Errno::ENOTDIR) => {
                remove(&parent, name, path)?;
                self.create_directory(&parent, name, path)?
            }
            Err(errno) => return Err(fault("open", path, errno)),
        };

        // `fchmod` does not work on an O_PATH descriptor.
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY;
        let directory =
            openat2(&directory, ".", beneath(flags)).map_err(|errno| fault("open", path, errno))?;
        fchmod(&directory, Mode::from_bits_truncate((mode | 0o700) & PERMISSIONS))
            .map_err(|errno| fault("set the permissions of", path, errno))
    }

    /// Creates a symbolic link. It may point anywhere, because the task follows it with its own
    /// permissions.
    pub(crate) fn make_symlink(&self, path: &Path, target: &[u8]) -> Result<(), FetchFault> {
        let (parent, name) = self.parent(path)?;
        remove(&parent, name, path)?;
        symlinkat(OsStr::from_bytes(target), &parent, name)
            .map_err(|errno| fault("create the symbolic link", path, errno))?;
        self.set_owner(&parent, name, path)
    }

    /// Creates a hard link to a file in the sandbox.
    pub(crate) fn make_hard_link(&self, path: &Path, existing: &Path) -> Result<(), FetchFault> {
        let (from_parent, from_name) = self.parent(existing)?;
        let (parent, name) = self.parent(path)?;
        if path != existing {
            remove(&parent, name, path)?;
        }
        linkat(&from_parent, from_name, &parent, name, AtFlags::empty())
            .map_err(|errno| fault("create the hard link", path, errno))
    }

    /// Opens or creates the parent directory of `path`, and returns it with the last component.
    fn parent<'p>(&self, path: &'p Path) -> Result<(OwnedFd, &'p OsStr), FetchFault> {
        let name = path.file_name().ok_or_else(|| fault("name", path, Errno::EINVAL))?;
        let parent = path.parent().unwrap_or(Path::new(""));
        Ok((self.directory(parent)?, name))
    }

    fn directory(&self, path: &Path) -> Result<OwnedFd, FetchFault> {
        let full_path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        match self.open_directory(&self.root, full_path) {
            Ok(directory) => return Ok(directory),
            Err(Errno::ENOENT) => {}
            Err(errno) => return Err(fault("open", path, errno)),
        }

        // Part of the path does not exist, so walk it and create each missing directory. Open each
        // prefix from the sandbox's root, not from its parent, so that `RESOLVE_BENEATH` allows
        // symbolic links to other parts of the sandbox.
        let mut prefix = PathBuf::new();
        let mut current = self
            .open_directory(&self.root, Path::new("."))
            .map_err(|errno| fault("open", path, errno))?;
        for component in path.components() {
            prefix.push(component);
            current = match self.open_directory(&self.root, &prefix) {
                Ok(next) => next,
                Err(Errno::ENOENT) => {
                    self.create_directory(&current, component.as_os_str(), &prefix)?
                }
                Err(errno) => return Err(fault("open", &prefix, errno)),
            };
        }
        Ok(current)
    }

    fn open_directory(&self, parent: &OwnedFd, path: &Path) -> Result<OwnedFd, Errno> {
        let mut how = beneath(OFlag::O_PATH | OFlag::O_DIRECTORY);
        if self.is_shared {
            // `RESOLVE_NO_SYMLINKS` implies `RESOLVE_NO_MAGICLINKS`.
            how = how.resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS);
        }
        openat2(parent, path, how)
    }

    fn create_directory(
        &self,
        parent: &OwnedFd,
        name: &OsStr,
        path: &Path,
    ) -> Result<OwnedFd, FetchFault> {
        let create_fault = |errno| fault("create the directory", path, errno);
        mkdirat(parent, name, Mode::from_bits_truncate(0o755)).map_err(create_fault)?;
        self.set_owner(parent, name, path)?;
        self.open_directory(parent, Path::new(name)).map_err(create_fault)
    }

    /// Changes the owner of an entry, without following links.
    fn set_owner(&self, parent: &OwnedFd, name: &OsStr, path: &Path) -> Result<(), FetchFault> {
        let Some((uid, gid)) = self.owner else {
            return Ok(());
        };
        fchownat(parent, name, Some(uid), Some(gid), AtFlags::AT_SYMLINK_NOFOLLOW)
            .map_err(|errno| fault("change the owner of", path, errno))
    }
}

fn beneath(flags: OFlag) -> OpenHow {
    OpenHow::new()
        .flags(flags | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_MAGICLINKS)
}

/// Removes the file or link of that name, if there is one.
fn remove(parent: impl AsFd, name: &OsStr, path: &Path) -> Result<(), FetchFault> {
    match unlinkat(parent, name, UnlinkatFlags::NoRemoveDir) {
        Ok(()) | Err(Errno::ENOENT) => Ok(()),
        Err(errno) => Err(fault("replace", path, errno)),
    }
}

fn fault(step: &'static str, path: &Path, errno: Errno) -> FetchFault {
    let path = path.display().to_string();
    match errno {
        // With `RESOLVE_BENEATH`, `EXDEV` means that the path leads out of the sandbox.
        Errno::EXDEV => FetchFault::EscapesSandbox { path },
        errno => FetchFault::Sandbox { step, path, source: io::Error::from(errno) },
    }
}

/// Checks that a path is relative and has no `..`, and removes `.` components; `.` itself becomes
/// empty.
pub(crate) fn confined_path(path: &[u8]) -> Result<PathBuf, PathFault> {
    if path.is_empty() {
        return Err(PathFault::Empty);
    }
    if path.contains(&0) {
        return Err(PathFault::Nul);
    }

    let mut clean = PathBuf::new();
    for component in Path::new(OsStr::from_bytes(path)).components() {
        match component {
            Component::Normal(name) => clean.push(name),
            Component::CurDir => {}
            Component::ParentDir => return Err(PathFault::Parent),
            Component::RootDir | Component::Prefix(_) => return Err(PathFault::Absolute),
        }
    }
    Ok(clean)
}
