//! Removing a directory tree that a hostile task may have made.
//!
//! Nothing outside the tree is touched: links are not followed and mounts are not entered. Deeply
//! nested directories are moved to the top first, which bounds the number of open files. Immutable
//! flags are cleared.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use mezzo_agent_sys::clear_protection;
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, OpenHow, ResolveFlag, open, openat2, renameat};
use nix::sys::stat::{Mode, SFlag, fstatat};
use nix::unistd::{UnlinkatFlags, unlinkat};

/// Maximum depth of recursion, which bounds the number of open directories.
const DEPTH_MAX: usize = 32;

/// Failure to remove all of a tree.
#[derive(Debug, thiserror::Error)]
pub enum RemovalError {
    #[error("{path} is a mount point; unmount it so that it can be removed")]
    Mounted { path: PathBuf },
    #[error("could not remove {path}")]
    Remove {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the removal was interrupted because the agent is stopping")]
    Stopped,
}

/// Recursively removes the directory `name` in `parent`. The agent must own `parent`. Blocks, and
/// checks `stop` at each step.
///
/// # Errors
/// Returns the first failure, after removing everything else.
pub(crate) fn remove_tree(
    parent: &Path,
    name: &str,
    stop: &AtomicBool,
) -> Result<(), RemovalError> {
    let path = parent.join(name);
    let remove_error =
        |errno: Errno| RemovalError::Remove { path: path.clone(), source: errno.into() };
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let parent = open(parent, flags, Mode::empty()).map_err(remove_error)?;
    let root = open_directory(&parent, OsStr::new(name)).map_err(|errno| match errno {
        Errno::EXDEV => RemovalError::Mounted { path: path.clone() },
        errno => remove_error(errno),
    })?;

    let mut removal = Removal { root: &root, stop, moved: 0, first_error: None };
    removal.remove_contents(&root, &path, 0)?;
    // Directories that were nested too deeply have been moved to the tree's root under numbered
    // names. Remove them by those names instead of listing the root again. A listing can be slow
    // even if the root is almost empty now, because ext4 never shrinks a directory.
    let mut next = 0;
    while next < removal.moved {
        removal.remove_entry(&root, &path, OsStr::new(&moved_name(next)), 0)?;
        next += 1;
    }

    if let Some(error) = removal.first_error {
        return Err(error);
    }
    unlink(&parent, OsStr::new(name), UnlinkatFlags::RemoveDir).map_err(remove_error)
}

struct Removal<'a> {
    root: &'a OwnedFd,
    stop: &'a AtomicBool,
    /// Counts the directories that were nested deeper than [`DEPTH_MAX`] and were moved to the root
    /// of the tree, to be removed later.
    moved: u64,
    first_error: Option<RemovalError>,
}

impl Removal<'_> {
    /// Removes the entries of a directory. Returns an error only if the removal is asked to stop.
    fn remove_contents(
        &mut self,
        directory: &OwnedFd,
        path: &Path,
        depth: usize,
    ) -> Result<(), RemovalError> {
        // Read the open directory, even if its path has changed.
        let entries = match fs::read_dir(format!("/proc/self/fd/{}", directory.as_raw_fd())) {
            Ok(entries) => entries,
            Err(error) => {
                self.record_error(path, errno_of(&error));
                return Ok(());
            }
        };

        for entry in entries {
            match entry {
                Ok(entry) => self.remove_entry(directory, path, &entry.file_name(), depth)?,
                Err(error) => {
                    self.record_error(path, errno_of(&error));
                    break;
                }
            }
        }
        Ok(())
    }

    /// Removes the entry `name` of the directory at `parent`. Returns an error only if the removal
    /// is asked to stop.
    fn remove_entry(
        &mut self,
        directory: &OwnedFd,
        parent: &Path,
        name: &OsStr,
        depth: usize,
    ) -> Result<(), RemovalError> {
        if self.stop.load(Ordering::Relaxed) {
            return Err(RemovalError::Stopped);
        }

        let path = || parent.join(name);
        let unlinked = match unlink(directory, name, UnlinkatFlags::NoRemoveDir) {
            Err(Errno::EISDIR) => unlink(directory, name, UnlinkatFlags::RemoveDir),
            result => result,
        };
        let opened = match unlinked {
            Ok(()) | Err(Errno::ENOENT) => return Ok(()),
            Err(Errno::ENOTEMPTY | Errno::EEXIST) => open_directory(directory, name),
            Err(errno) => Err(errno),
        };

        match opened {
            Err(errno) => self.record_error(&path(), errno),
            Ok(_) if depth >= DEPTH_MAX => self.move_up(directory, name, &path()),
            Ok(subdirectory) => {
                self.remove_contents(&subdirectory, &path(), depth + 1)?;
                match unlink(directory, name, UnlinkatFlags::RemoveDir) {
                    // Ignore "directory not empty": the failure to remove an entry was already
                    // recorded.
                    Ok(()) | Err(Errno::ENOENT | Errno::ENOTEMPTY | Errno::EEXIST) => {}
                    Err(errno) => self.record_error(&path(), errno),
                }
            }
        }
        Ok(())
    }

    fn move_up(&mut self, directory: &OwnedFd, name: &OsStr, path: &Path) {
        loop {
            let new_name = moved_name(self.moved);
            self.moved += 1;
            match renameat(directory, name, self.root, new_name.as_str()) {
                Ok(()) => return,
                // The name is taken, by a directory that an earlier removal attempt has moved here
                // or by a file of the task. Try the next number.
                Err(Errno::EEXIST | Errno::ENOTEMPTY | Errno::ENOTDIR) => {}
                Err(errno) => {
                    self.moved -= 1;
                    self.record_error(path, errno);
                    return;
                }
            }
        }
    }

    fn record_error(&mut self, path: &Path, errno: Errno) {
        if self.first_error.is_none() {
            let path = path.to_owned();
            self.first_error = Some(match errno {
                Errno::EXDEV | Errno::EBUSY => RemovalError::Mounted { path },
                errno => RemovalError::Remove { path, source: errno.into() },
            });
        }
    }
}

/// Returns the new name of a directory that is nested too deeply to be removed recursively, and is
/// therefore moved to the root of the tree.
fn moved_name(number: u64) -> String {
    format!(".deep.{number}")
}

/// Unlinks an entry, clearing `chattr` protection if necessary.
pub(super) fn unlink(directory: &OwnedFd, name: &OsStr, flags: UnlinkatFlags) -> Result<(), Errno> {
    match unlinkat(directory, name, flags) {
        Err(Errno::EPERM) => {}
        result => return result,
    }

    // The directory or the entry may be immutable. If clearing fails, the final unlink reports the
    // error.
    let _ = clear_protection(directory);
    let how = OpenHow::new()
        .flags(OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_NOCTTY | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_NO_SYMLINKS | ResolveFlag::RESOLVE_BENEATH);
    // Open only regular files and directories. Pipes and devices have no immutable or append-only
    // flag, and opening them can have side effects.
    let stat = fstatat(directory, name, AtFlags::AT_SYMLINK_NOFOLLOW)?;
    let kind = SFlag::from_bits_truncate(stat.st_mode & SFlag::S_IFMT.bits());
    if matches!(kind, SFlag::S_IFREG | SFlag::S_IFDIR)
        && let Ok(file) = openat2(directory, name, how)
    {
        let _ = clear_protection(file);
    }

    unlinkat(directory, name, flags)
}

/// Opens a subdirectory without following links or crossing mounts.
fn open_directory(directory: impl AsFd, name: &OsStr) -> Result<OwnedFd, Errno> {
    let how =
        OpenHow::new().flags(OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC).resolve(
            ResolveFlag::RESOLVE_BENEATH
                | ResolveFlag::RESOLVE_NO_SYMLINKS
                | ResolveFlag::RESOLVE_NO_XDEV,
        );
    openat2(directory, name, how)
}

fn errno_of(error: &io::Error) -> Errno {
    Errno::from_raw(error.raw_os_error().unwrap_or(nix::libc::EIO))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::process::Command;

    use nix::fcntl::openat;
    use nix::mount::{MsFlags, mount, umount};
    use nix::sys::stat::mkdirat;

    use super::*;

    static NOT_STOPPED: AtomicBool = AtomicBool::new(false);

    struct Fixture {
        parent: tempfile::TempDir,
    }

    impl Fixture {
        fn new() -> Fixture {
            let parent = tempfile::tempdir().expect("tempdir");
            fs::create_dir(parent.path().join("tree")).expect("creates");
            Fixture { parent }
        }

        fn path(&self, name: &str) -> PathBuf {
            self.parent.path().join(name)
        }

        fn remove(&self) -> Result<(), RemovalError> {
            remove_tree(self.parent.path(), "tree", &NOT_STOPPED)
        }
    }

    #[test]
    fn removes_links_pipes_and_large_directories_but_nothing_outside() {
        let fixture = Fixture::new();
        fs::create_dir_all(fixture.path("tree/a/b/c")).expect("creates");
        fs::write(fixture.path("outside"), "precious").expect("writes");
        symlink(fixture.path("outside"), fixture.path("tree/a/link")).expect("links");
        symlink(fixture.parent.path(), fixture.path("tree/a/b/up")).expect("links");
        fs::hard_link(fixture.path("outside"), fixture.path("tree/hard")).expect("links");
        nix::unistd::mkfifo(&fixture.path("tree/pipe"), Mode::S_IRWXU).expect("fifo");
        for number in 0..5000 {
            fs::write(fixture.path(&format!("tree/a/b/c/{number}")), "").expect("writes");
        }

        fixture.remove().expect("removes");
        assert!(!fixture.path("tree").exists());
        assert_eq!(
            fs::read(fixture.path("outside")).expect("the file should be kept"),
            b"precious"
        );
    }

    #[test]
    fn removes_tree_deeper_than_path_max() {
        let fixture = Fixture::new();
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY;
        let mut directory = open(&fixture.path("tree"), flags, Mode::empty()).expect("opens");
        for _ in 0..3000 {
            mkdirat(&directory, "deeper", Mode::S_IRWXU).expect("creates");
            directory = openat(&directory, "deeper", flags, Mode::empty()).expect("opens");
        }
        drop(directory);
        fixture.remove().expect("removes");
        assert!(!fixture.path("tree").exists());
    }

    #[test]
    fn removes_immutable_files() {
        let fixture = Fixture::new();
        fs::create_dir_all(fixture.path("tree/a/b")).expect("creates");
        fs::write(fixture.path("tree/a/b/file"), "").expect("writes");
        fs::write(fixture.path("tree/a/log"), "").expect("writes");
        for (flag, name) in
            [("+i", "tree/a/b/file"), ("+a", "tree/a/log"), ("+i", "tree/a/b"), ("+i", "tree/a")]
        {
            let status = Command::new("chattr").arg(flag).arg(fixture.path(name)).status();
            assert!(status.expect("chattr").success(), "{name}");
        }
        fs::remove_file(fixture.path("tree/a/b/file")).expect_err("protected");

        fixture.remove().expect("removes");
        assert!(!fixture.path("tree").exists());
    }

    #[test]
    fn skips_mount_and_removes_everything_else() {
        let fixture = Fixture::new();
        fs::create_dir_all(fixture.path("tree/a/mounted")).expect("creates");
        fs::create_dir(fixture.path("elsewhere")).expect("creates");
        fs::write(fixture.path("elsewhere/data"), "precious").expect("writes");
        fs::write(fixture.path("tree/a/file"), "").expect("writes");

        let mount_point = fixture.path("tree/a/mounted");
        // Bind-mount a directory of the same file system into the tree. The removal must detect
        // this mount point, although it has the same device number as its parent.
        let nothing = None::<&str>;
        mount(Some(&fixture.path("elsewhere")), &mount_point, nothing, MsFlags::MS_BIND, nothing)
            .expect("root");

        let result = fixture.remove();
        let as_root = remove_tree(&fixture.path("tree/a"), "mounted", &NOT_STOPPED);
        let data = fs::read(fixture.path("elsewhere/data"));
        umount(&mount_point).expect("unmounts");
        assert!(matches!(as_root, Err(RemovalError::Mounted { .. })), "{as_root:?}");
        let message = result.expect_err("a mount").to_string();
        assert!(message.contains("tree/a/mounted is a mount point"), "{message}");
        assert_eq!(data.expect("the file should be kept"), b"precious");
        assert!(!fixture.path("tree/a/file").exists());

        fixture.remove().expect("the remaining files should be removed");
        assert_eq!(
            fs::read(fixture.path("elsewhere/data")).expect("the file should be kept"),
            b"precious"
        );
    }

    #[test]
    fn stopped_removal_can_resume() {
        let fixture = Fixture::new();
        fs::write(fixture.path("tree/file"), "").expect("writes");
        let stopped = remove_tree(fixture.parent.path(), "tree", &AtomicBool::new(true));
        assert!(matches!(stopped, Err(RemovalError::Stopped)));
        fixture.remove().expect("removes");
    }

    #[test]
    fn lists_the_root_of_a_deep_tree_only_once() {
        use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
        let parent = tempfile::tempdir().expect("tempdir");
        let root = parent.path().join("tree");
        fs::create_dir_all(root.join("d/".repeat(20 * DEPTH_MAX))).expect("directories");
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK).expect("inotify");
        inotify.add_watch(&root, AddWatchFlags::IN_OPEN).expect("watches");

        remove_tree(parent.path(), "tree", &AtomicBool::new(false)).expect("removes");
        assert!(!root.exists());

        let events = std::iter::from_fn(|| inotify.read_events().ok()).flatten();
        let open_events = events
            .filter(|event| event.mask.contains(AddWatchFlags::IN_OPEN) && event.name.is_none());
        // The removal may open the tree's root directory only twice: once to get a descriptor, and
        // once to list its entries.
        assert!(open_events.count() <= 2);
    }
}
