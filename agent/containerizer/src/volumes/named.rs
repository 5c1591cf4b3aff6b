//! Named volumes, like those of Docker's `local` driver: directories that are created at their first use and never removed.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use super::link::set_owner;
use crate::sandbox::FileOwner;

/// Returns the canonical path of a named volume, and creates the directory if necessary. Volume names are scoped to the
/// role. The volume belongs to the user of the first task that uses it.
pub(crate) fn open_named(
    work_dir: &Path,
    role: &str,
    name: &str,
    owner: FileOwner,
) -> io::Result<PathBuf> {
    // The role and the volume's name were validated, so the path built from them cannot lead out of `volumes/named`.
    let role_dir = work_dir.join("volumes/named").join(role.replace('/', " "));
    DirBuilder::new().recursive(true).mode(0o700).create(&role_dir)?;
    let path = role_dir.join(name);
    DirBuilder::new().recursive(true).mode(0o755).create(&path)?;
    set_owner(&path, true, owner)?;
    path.canonicalize()
}
