//! Resolves the symbolic links in a path that a task controls.

use std::fs;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use nix::fcntl::AT_FDCWD;

use super::path_lookup::{Links, open_path};

/// Returns the absolute path without symbolic links, like [`Path::canonicalize`], but refuses the
/// links of procfs and limits the number of components.
pub(crate) fn real_path(path: &Path) -> io::Result<PathBuf> {
    let file = open_path(AT_FDCWD, path, Links::Anywhere)?;
    fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))
}
