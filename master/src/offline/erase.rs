//! The master's part of `mezzo cluster reset`.

use std::io;
use std::path::Path;

use crate::registry::store::store_path;

/// Deletes the replicated log and the registry in `work_dir`. Other files, such as backups, stay.
///
/// # Errors
/// A master uses the directory, or a file cannot be deleted.
pub fn erase(work_dir: &Path) -> io::Result<()> {
    mezzo_store::erase(&store_path(work_dir))
}
