//! Named volumes, like those of Docker's `local` driver: directories that are created at their
//! first use, and removed only on request.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, chown};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use nix::unistd::syncfs;

use super::link::set_owner;
use crate::sandbox::FileOwner;

/// Directory beside a role's volumes in which their first content is prepared. No volume's name
/// begins with a dot.
const STAGING: &str = ".staging";
/// Directory of the named volumes, in the work directory.
pub(crate) const NAMED: &str = "volumes/named";

/// Returns the path of a named volume, which need not exist.
pub fn named_path(work_dir: &Path, role: &str, name: &str) -> PathBuf {
    work_dir.join(NAMED).join(role.replace('/', " ")).join(name)
}

/// Returns the paths of all named volumes.
pub(crate) fn list_named(work_dir: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = |path: PathBuf| {
        fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path())
    };
    entries(work_dir.join(NAMED)).flat_map(entries).filter(|path| !path.ends_with(STAGING))
}

pub(super) fn staging_path(volume: &Path) -> PathBuf {
    volume.with_file_name(STAGING).join(volume.file_name().unwrap_or_default())
}

/// Returns the canonical path of a named volume, and creates the directory if necessary. Volume
/// names are scoped to the role. The volume belongs to the user of the first task that uses it.
pub(crate) fn open_named(
    work_dir: &Path,
    role: &str,
    name: &str,
    owner: FileOwner,
) -> io::Result<PathBuf> {
    // The role and the volume's name were validated, so the path built from them cannot lead out of
    // `volumes/named`.
    let path = named_path(work_dir, role, name);
    DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(work_dir))?;
    DirBuilder::new().recursive(true).mode(0o755).create(&path)?;
    set_owner(&path, true, owner)?;
    path.canonicalize()
}

/// Gives an empty volume the content, owner and mode of the directory that `write` creates at the
/// path that it is given. `write` returns false if it has nothing to write. Blocks.
///
/// Other tasks may have mounted the volume, so the content is prepared out of their reach, and then
/// moved entry by entry. After a crash, the next call discards partial content, or finishes moving
/// complete content.
pub(crate) fn fill_named(
    volume: &Path,
    write: impl FnOnce(&Path) -> io::Result<bool>,
) -> io::Result<()> {
    fill(volume, &staging_path(volume), write)
}

/// Like [`fill_named`] for any directory. No task may be able to redirect the two paths, or to
/// enter `staging`.
pub(super) fn fill(
    volume: &Path,
    staging: &Path,
    write: impl FnOnce(&Path) -> io::Result<bool>,
) -> io::Result<()> {
    fs::create_dir_all(staging)?;
    let lock = File::open(staging)?;
    lock.lock()?;

    let partial = staging.join("partial");
    let complete = staging.join("complete");
    if partial.try_exists()? {
        fs::remove_dir_all(&partial)?;
    }
    if !complete.try_exists()? {
        // Free the space at once if the copy fails. If that fails too, the next call tries again.
        let discard = |_: &io::Error| {
            let _ = fs::remove_dir_all(&partial);
        };
        if !is_empty(volume)? || !write(&partial).inspect_err(discard)? {
            return Ok(());
        }
        if !is_empty(&partial)? {
            syncfs(&lock)?;
        }
        fs::rename(&partial, &complete)?;
    }

    let metadata = fs::metadata(&complete)?;
    chown(volume, Some(metadata.uid()), Some(metadata.gid()))?;
    fs::set_permissions(volume, metadata.permissions())?;

    for entry in fs::read_dir(&complete)? {
        let name = entry?.file_name();
        let from = complete.join(&name);
        let to = volume.join(&name);
        match renameat2(AT_FDCWD, &from, AT_FDCWD, &to, RenameFlags::RENAME_NOREPLACE) {
            // Keep a file that a running task has created meanwhile.
            Err(Errno::EEXIST) => {}
            moved => moved?,
        }
    }
    fs::remove_dir_all(complete)
}

fn is_empty(directory: &Path) -> io::Result<bool> {
    Ok(fs::read_dir(directory)?.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupted_copy_is_discarded_or_finished() {
        for (left_behind, expected) in [
            (&["v", ".staging/v/partial/old"][..], &["new"][..]),
            (&["v/moved", ".staging/v/complete/rest"], &["moved", "rest"]),
        ] {
            let role = tempfile::tempdir().unwrap();
            for path in left_behind {
                fs::create_dir_all(role.path().join(path)).unwrap();
            }

            let volume = role.path().join("v");
            fill_named(&volume, |to| fs::create_dir_all(to.join("new")).map(|()| true)).unwrap();
            let mut names = Vec::from_iter(
                fs::read_dir(volume).unwrap().map(|entry| entry.unwrap().file_name()),
            );
            names.sort();
            assert_eq!(names, expected);
        }
    }
}
