//! Checks that other local users cannot control the directory in which a daemon keeps its state.

use std::fs::{self, DirBuilder, Metadata};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::unistd::geteuid;

/// Maximum number of symbolic links in a path, as in Linux.
const LINKS_MAX: usize = 40;

const GROUP_WRITABLE: u32 = 0o020;
const WORLD_WRITABLE: u32 = 0o002;
const STICKY: u32 = 0o1000;

/// Reason why a daemon cannot keep its state in a directory.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(
        "{path} belongs to user {owner}, who could change the daemon's state; it must belong to \
         root or the daemon's user: run `chown -hR {user} {path}` if you trust its \
         contents, or remove it, which deletes any records and volumes in it"
    )]
    Owner { path: PathBuf, owner: u32, user: u32 },
    #[error(
        "all users may write to {0}, so they could change the daemon's state; run `chmod o-w {0}` \
         if you trust its contents"
    )]
    WorldWritable(PathBuf),
}

/// Creates the directory `path` with `create`, and returns its canonical path. Logs a warning if
/// the directory or a parent is group-writable, or if a parent belongs to another non-root user, as
/// a home directory does.
///
/// # Errors
/// The directory cannot be created, belongs to another user, or could be changed or replaced by any
/// local user.
pub fn protected_directory(
    path: &Path,
    create: impl FnOnce(&Path) -> io::Result<()>,
) -> Result<PathBuf, DirectoryError> {
    if let Some(shared_path) = create_and_check(path, create)? {
        tracing::warn!(
            directory = %path.display(),
            shared = %shared_path.display(),
            "another user or a group may write to this directory or a parent, and could change \
             the daemon's state; in production, use a directory below /var/lib"
        );
    }
    Ok(path.canonicalize()?)
}

/// Creates and checks a directory like [`protected_directory`], but logs no warning. Instead,
/// returns the path to warn about: the directory or one of its parents, if a group or another user
/// may write to it.
///
/// # Errors
/// Fails in the same cases as [`protected_directory`].
pub fn create_and_check(
    path: &Path,
    create: impl FnOnce(&Path) -> io::Result<()>,
) -> Result<Option<PathBuf>, DirectoryError> {
    let user = geteuid().as_raw();
    // Check the existing part of the path first, so that nothing is created behind another user's
    // symbolic link.
    match check(path, user) {
        Err(DirectoryError::Io(error)) if error.kind() == io::ErrorKind::NotFound => {}
        checked => drop(checked?),
    }
    create(path)?;
    check(path, user)
}

/// Creates a directory and its missing parents. Only the owner may write to them, regardless of the
/// umask.
///
/// # Errors
/// A directory cannot be created.
pub fn create_owner_writable(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o755).create(path)
}

/// Checks every directory and symbolic link that leads to `path`, for a daemon that runs as `user`.
/// Returns the first directory that deserves a warning: it is group-writable, or belongs to neither
/// root nor `user`.
fn check(path: &Path, user: u32) -> Result<Option<PathBuf>, DirectoryError> {
    let is_foreign = |metadata: &Metadata| ![0, user].contains(&metadata.uid());
    let owner_error = |path: &Path, metadata: &Metadata| DirectoryError::Owner {
        path: path.to_owned(),
        owner: metadata.uid(),
        user,
    };

    let mut shared_path = None;
    let mut paths = vec![std::path::absolute(path)?];
    let mut links = 0;
    while let Some(next) = paths.pop() {
        // Check the path from the root down. An entry's check is valid only if its parents have
        // passed, because a user who controls a parent can replace the entry.
        let mut entry = PathBuf::new();
        for component in next.components() {
            let parent = entry.clone();
            entry.push(component);
            let metadata = fs::symlink_metadata(&entry)?;

            // Reject another user's entry in a world-writable directory such as `/tmp`, where any
            // user can claim a name. Elsewhere, as in `/home`, root assigns the names, so such an
            // entry only causes a warning.
            if is_foreign(&metadata) && is_world_writable(&parent) {
                return Err(owner_error(&entry, &metadata));
            }

            if metadata.is_symlink() {
                links += 1;
                if links > LINKS_MAX {
                    return Err(io::Error::from(Errno::ELOOP).into());
                }
                paths.push(parent.join(fs::read_link(&entry)?));
                continue;
            }

            // In a sticky directory, users can add entries but cannot replace the entries of other
            // users.
            let mode = if metadata.mode() & STICKY == 0 { metadata.mode() } else { 0 };
            if metadata.is_dir() && mode & WORLD_WRITABLE != 0 {
                return Err(DirectoryError::WorldWritable(entry));
            }
            if is_foreign(&metadata) || mode & GROUP_WRITABLE != 0 {
                shared_path.get_or_insert_with(|| entry.clone());
            }
        }
    }

    let metadata = fs::metadata(path)?;
    if !metadata.is_dir() {
        return Err(io::Error::from(Errno::ENOTDIR).into());
    }
    if is_foreign(&metadata) {
        return Err(owner_error(path, &metadata));
    }
    // Reject a world-writable `path` even if it is sticky, because users could add files that the
    // daemon reads.
    if is_world_writable(path) {
        return Err(DirectoryError::WorldWritable(path.to_owned()));
    }

    Ok(shared_path.or_else(|| (metadata.mode() & GROUP_WRITABLE != 0).then(|| path.to_owned())))
}

fn is_world_writable(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.mode() & WORLD_WRITABLE != 0)
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::{PermissionsExt, lchown, symlink};

    use super::*;

    const NOBODY: u32 = 65_534;

    fn directory(parent: &Path, name: &str, mode: u32) -> PathBuf {
        let path = parent.join(name);
        fs::create_dir(&path).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
        path
    }

    fn open(path: &Path) -> Result<PathBuf, DirectoryError> {
        protected_directory(path, create_owner_writable)
    }

    #[test]
    fn rejects_directory_that_all_users_can_change_or_replace() {
        let root = tempfile::tempdir().unwrap();
        let sticky = directory(root.path(), "sticky", 0o1777);
        let writable = directory(root.path(), "writable", 0o777);
        // The target of this chain of links is protected, but any user can replace the second link.
        let link = root.path().join("link");
        symlink("writable/link", &link).unwrap();
        symlink(root.path(), writable.join("link")).unwrap();

        for path in [&sticky, &writable, &writable.join("work"), &link] {
            let opened = open(path);
            assert!(matches!(opened, Err(DirectoryError::WorldWritable(_))), "{opened:?}");
        }
        assert!(!writable.join("work").exists());

        open(&sticky.join("mezzo/work")).unwrap();
        open(&directory(root.path(), "group", 0o775)).unwrap();
    }

    #[test]
    fn rejects_directory_of_another_user_but_accepts_their_home_as_parent() {
        let root = tempfile::tempdir().unwrap();
        let tmp = directory(root.path(), "tmp", 0o1777);
        let claimed = directory(&tmp, "claimed", 0o755);
        let home = directory(root.path(), "home", 0o755);
        let link = tmp.join("link");
        symlink(root.path(), &link).unwrap();
        for path in [&claimed, &home, &link] {
            lchown(path, Some(NOBODY), None).unwrap();
        }

        for path in [&home, &claimed.join("work"), &link, &link.join("work")] {
            let opened = open(path);
            assert!(matches!(opened, Err(DirectoryError::Owner { .. })), "{opened:?}");
        }

        open(&home.join("work")).unwrap();
        assert!(check(&home.join("work"), 0).unwrap().is_some());
        check(&claimed, NOBODY).unwrap();
    }
}
