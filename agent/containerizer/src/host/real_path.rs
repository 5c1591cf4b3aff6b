//! Resolves the symbolic links in a path that a task controls.

use std::fs;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use nix::fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat2};

/// Returns the absolute path without symbolic links, like [`Path::canonicalize`], but refuses the magic links of
/// procfs.
///
/// This function lets the kernel resolve the path in one call, which looks up each component once. `canonicalize` looks
/// up the whole prefix again for each component, which takes seconds for a chain of links in a deep directory.
pub(crate) fn real_path(path: &Path) -> io::Result<PathBuf> {
    let how = OpenHow::new()
        .flags(OFlag::O_PATH | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_NO_MAGICLINKS);
    let file = openat2(AT_FDCWD, path, how)?;
    fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))
}
