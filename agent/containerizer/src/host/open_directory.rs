//! Creates and checks directories that every user may traverse, so that tasks can reach their files
//! below them.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Mode of a directory that all users may enter. Only root may list the directory, because its
/// entries can reveal task ids.
const MODE: u32 = 0o711;

/// Creates a directory and its missing parents, like `mkdir -p`. All users can traverse them
/// regardless of the agent's umask; otherwise tasks could not open their sandbox files by absolute
/// path.
pub fn create_traversable(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(MODE).create(path) {
        Ok(()) => fs::set_permissions(path, Permissions::from_mode(MODE)),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => match path.parent() {
            Some(parent) => {
                create_traversable(parent)?;
                create_traversable(path)
            }
            None => Err(error),
        },
        Err(error) => Err(error),
    }
}

/// Lets all users traverse an existing directory, if they cannot already.
pub(crate) fn make_traversable(path: &Path) -> io::Result<()> {
    if fs::metadata(path)?.permissions().mode() & MODE != MODE {
        fs::set_permissions(path, Permissions::from_mode(MODE))?;
    }
    Ok(())
}

/// Returns the first directory on the way to `path` that other users have no permission to
/// traverse.
pub fn untraversable_ancestor(path: &Path) -> Option<PathBuf> {
    let ancestors: Vec<&Path> = path.ancestors().collect();
    let is_closed = |path: &&&Path| {
        fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & 0o001 == 0)
    };
    ancestors.iter().rev().find(is_closed).map(|path| path.to_path_buf())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn creates_traversable_directories_and_finds_untraversable_parent() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("a/b/c");
        // Create the parent with the mode that a umask of 077 would give.
        DirBuilder::new()
            .mode(0o700)
            .create(directory.path().join("a"))
            .expect("the directory should be created");

        create_traversable(&path).expect("the directory should be created");
        create_traversable(&path).expect("an existing directory should be accepted");
        let mode = |path: &Path| fs::metadata(path).expect("exists").permissions().mode() & 0o777;
        assert_eq!((mode(&path), mode(&directory.path().join("a/b"))), (MODE, MODE));

        fs::set_permissions(directory.path(), Permissions::from_mode(MODE))
            .expect("the mode should be set");
        assert_eq!(untraversable_ancestor(&path), Some(directory.path().join("a")));

        fs::write(directory.path().join("file"), "").expect("the file should be written");
        create_traversable(&directory.path().join("file")).expect_err("a file is in the way");
    }
}
