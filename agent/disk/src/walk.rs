//! Measures a directory tree by visiting its files, like `du -x`.

use std::collections::HashSet;
use std::ffi::CStr;
use std::io;
use std::path::Path;

use rustix::fs::{
    AtFlags, Dir, DirEntry, FileType, Mode, OFlags, ResolveFlags, Stat, fstatfs, open, openat2,
    statat,
};
use rustix::io::Errno;

use crate::Usage;
use crate::file_system::XFS_SUPER_MAGIC;

/// Number of ancestors that stay open. Deeper ancestors are closed, and reopened through `..`, so
/// that a tree of any depth needs few descriptors.
const OPEN_ANCESTORS_MAX: usize = 16;
/// Maximum number of inodes that a walk remembers in order to count them once. They take about 35
/// MB. Further files count once per link.
const REMEMBERED_MAX: usize = 1 << 20;
/// Size from which a file with one link is remembered. A walk meets such a file twice if the file
/// is moved meanwhile.
const REMEMBERED_BYTES_MIN: u64 = 256 << 10;

const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Device and inode number. The subvolumes of a btrfs file system have different devices.
type FileId = (u64, u64);

/// Returns the usage of the tree at `root`, or zero if `root` is missing. Follows no symbolic
/// links, enters no mounts, and counts a file with several links once.
///
/// `is_excluded` selects by name the regular files directly in `root` that do not count. `proceed`
/// is called with the usage so far before each entry. It may sleep, or return false to end the walk
/// with that usage.
///
/// # Errors
/// Fails on I/O errors and for lack of descriptors, but not because the tree changes.
pub fn walk(
    root: &Path,
    is_excluded: impl Fn(&str) -> bool,
    mut proceed: impl FnMut(Usage) -> bool,
) -> io::Result<Usage> {
    let Some(root) = unless_changed(open(root, DIRECTORY, Mode::empty()))? else {
        return Ok(Usage::default());
    };
    let mut count = Count { is_xfs: fstatfs(&root)?.f_type == XFS_SUPER_MAGIC, ..Count::default() };
    let mut cursor = Cursor { current: Dir::new(root)?, ancestors: Vec::new() };
    count.add(&cursor.current.stat()?);

    while let Some(entry) = cursor.next_entry()?
        && proceed(count.usage)
    {
        let name = entry.file_name();
        let flags = AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT;
        let Some(stat) = unless_changed(statat(cursor.current.fd()?, name, flags))? else {
            continue;
        };

        let kind = FileType::from_raw_mode(stat.st_mode);
        if kind.is_file() && cursor.ancestors.is_empty() && name.to_str().is_ok_and(&is_excluded) {
            continue;
        }
        if count.add(&stat) && kind.is_dir() {
            cursor.descend(&entry)?;
        }
    }
    Ok(count.usage)
}

#[derive(Default)]
struct Count {
    is_xfs: bool,
    usage: Usage,
    seen: HashSet<FileId>,
}

impl Count {
    /// Counts a file. Returns false if it has been counted before.
    fn add(&mut self, stat: &Stat) -> bool {
        if self.seen.contains(&id(stat)) {
            return false;
        }

        let mut usage = Usage::of_file(stat.st_blocks as u64);
        if self.is_xfs {
            usage = usage.without_preallocation(stat.st_size as u64);
        }

        if (stat.st_nlink > 1 || usage.bytes >= REMEMBERED_BYTES_MIN)
            && self.seen.len() < REMEMBERED_MAX
        {
            self.seen.insert(id(stat));
        }
        self.usage += usage;
        true
    }
}

/// A position in a depth-first traversal.
struct Cursor {
    current: Dir,
    ancestors: Vec<Ancestor>,
}

enum Ancestor {
    Open(Box<Dir>),
    Closed { id: FileId, next_entry: i64 },
}

impl Cursor {
    fn next_entry(&mut self) -> io::Result<Option<DirEntry>> {
        loop {
            match unless_changed(self.current.read().transpose())?.flatten() {
                Some(entry) if [c".", c".."].contains(&entry.file_name()) => {}
                Some(entry) => return Ok(Some(entry)),
                None if self.ancestors.is_empty() => return Ok(None),
                None => self.ascend()?,
            }
        }
    }

    fn descend(&mut self, entry: &DirEntry) -> io::Result<()> {
        let Some(child) = self.open(entry.file_name())? else { return Ok(()) };
        let parent = std::mem::replace(&mut self.current, child);
        self.ancestors.push(if self.ancestors.len() < OPEN_ANCESTORS_MAX {
            Ancestor::Open(Box::new(parent))
        } else {
            Ancestor::Closed { id: id(&parent.stat()?), next_entry: entry.offset() }
        });
        Ok(())
    }

    fn ascend(&mut self) -> io::Result<()> {
        match self.ancestors.pop() {
            Some(Ancestor::Open(parent)) => self.current = *parent,
            Some(Ancestor::Closed { id: expected, next_entry }) => match self.open(c"..")? {
                Some(mut parent) if id(&parent.stat()?) == expected => {
                    parent.seek(next_entry)?;
                    self.current = parent;
                }
                // The directory has been moved, so `..` may lead out of the tree.
                _ => self.ancestors.truncate(OPEN_ANCESTORS_MAX),
            },
            None => {}
        }
        Ok(())
    }

    fn open(&self, name: &CStr) -> io::Result<Option<Dir>> {
        let opened =
            openat2(self.current.fd()?, name, DIRECTORY, Mode::empty(), ResolveFlags::NO_XDEV);
        unless_changed(opened.and_then(Dir::new))
    }
}

fn id(stat: &Stat) -> FileId {
    (stat.st_dev, stat.st_ino)
}

/// Returns `None` if a file has been removed or replaced, or is covered by a mount. A FUSE mount
/// denies access even to root.
fn unless_changed<T>(result: Result<T, Errno>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(
            Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::STALE | Errno::XDEV | Errno::ACCESS,
        ) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use tempfile::TempDir;

    use super::*;

    fn shell(directory: &TempDir, script: &str) {
        let status = Command::new("bash").args(["-ec", script]).current_dir(directory).status();
        assert!(status.unwrap().success(), "{script}");
    }

    fn tree(script: &str) -> TempDir {
        let directory = tempfile::tempdir().unwrap();
        shell(&directory, script);
        directory
    }

    /// Returns the whole MiB and the inodes of a tree.
    fn measure(root: &TempDir) -> (u64, u64) {
        let usage = walk(root.path(), |name| name.starts_with("log"), |_| true).unwrap();
        (usage.bytes >> 20, usage.inodes)
    }

    #[test]
    fn counts_allocated_blocks_once_and_follows_no_links() {
        let root =
            tree("fallocate -l 2M a; ln a b; truncate -s 1G sparse; ln -s /usr link; mkfifo pipe");
        assert_eq!(measure(&root), (2, 5));
    }

    #[test]
    fn excludes_only_regular_files_at_the_top() {
        let root = tree("fallocate -l 4M log; mkdir logs; fallocate -l 1M logs/log");
        assert_eq!(measure(&root), (1, 3));
    }

    #[test]
    fn does_not_enter_bind_mount_of_the_same_file_system() {
        let outside = tree("fallocate -l 4M file");
        let root = tree(&format!("mkdir m; mount --bind {} m", outside.path().display()));
        let measured = measure(&root);
        shell(&root, "umount -l m");
        assert_eq!(measured, (0, 2));
    }

    #[test]
    fn counts_all_files_below_a_path_that_is_too_long_to_open() {
        let root = tree(
            "d=$(printf %0200d 0); for i in {1..60}; do : >a$i; mkdir $d e$i; : >z$i; cd $d; done",
        );
        assert_eq!(measure(&root).1, 1 + 60 * 4);
    }

    #[test]
    fn stays_in_the_tree_when_a_deep_directory_is_moved_out() {
        let deep = "d/".repeat(30);
        let root = tree(&format!("mkdir -p {deep}/last"));
        let outside = tree("touch {1..100}");
        let move_out = |usage: Usage| {
            if usage.inodes == 31 {
                fs::rename(root.path().join(&deep), outside.path().join("moved")).unwrap();
            }
            true
        };
        assert_eq!(walk(root.path(), |_| false, move_out).unwrap().inodes, 32);
    }

    #[test]
    fn ends_on_request() {
        let root = tree("touch {1..20}");
        assert_eq!(walk(root.path(), |_| false, |usage| usage.inodes < 5).unwrap().inodes, 5);
    }
}
