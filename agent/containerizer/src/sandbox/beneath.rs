//! Opens files in the sandbox of a possibly hostile task, without escaping from the sandbox.
//!
//! The kernel confines path resolution to the sandbox. The file type is checked before opening,
//! because opening a pipe can block and opening a device can have side effects.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, open};
use nix::sys::stat::{FileStat, Mode, SFlag, fstatat};

use crate::host::path_lookup::{COMPONENTS_MAX, Links, open_path};

/// Maximum number of entries in a listing, which is built in memory.
pub(crate) const ENTRIES_MAX: usize = 20_000;
/// Time after which a listing stops following symbolic links. A task can make each link take
/// milliseconds, and the listings of other callers wait meanwhile.
const LINKS_TIMEOUT: Duration = Duration::from_secs(1);

/// Failure to open or list a path in a sandbox.
#[derive(Debug, thiserror::Error)]
pub enum SandboxPathError {
    #[error("no such file or directory")]
    Missing,
    #[error("the path leads out of the sandbox")]
    Outside,
    #[error(
        "the path has more than {COMPONENTS_MAX} components, counting those of its symbolic links"
    )]
    TooLong,
    #[error("the path is {file_type}, and only regular files can be read", file_type = .0)]
    NotRegularFile(&'static str),
    #[error("the file is a hard link to a file of another user, and such links may not be read")]
    ForeignHardLink,
    #[error("the path is not a directory")]
    NotADirectory,
    #[error("the directory has more than {ENTRIES_MAX} entries, too many to list")]
    TooMany,
    #[error("could not access the file or directory")]
    Failed(#[source] io::Error),
}

impl From<Errno> for SandboxPathError {
    fn from(errno: Errno) -> Self {
        match errno {
            Errno::ENOENT | Errno::ENOTDIR => SandboxPathError::Missing,
            Errno::EXDEV => SandboxPathError::Outside,
            Errno::ELOOP => SandboxPathError::TooLong,
            errno => SandboxPathError::Failed(errno.into()),
        }
    }
}

impl From<io::Error> for SandboxPathError {
    fn from(error: io::Error) -> Self {
        SandboxPathError::Failed(error)
    }
}

/// A directory entry.
#[derive(Debug)]
pub struct Entry {
    pub name: String,
    pub stat: FileStat,
}

/// An opened file or directory.
#[derive(Debug)]
pub(crate) enum OpenEntry {
    File(File),
    Directory(OwnedFd),
}

/// Returns whether a path is relative and has no `..`. Does not consider symbolic links.
pub fn is_beneath(path: &str) -> bool {
    let stays_inside = |component| matches!(component, Component::Normal(_) | Component::CurDir);
    Path::new(path).components().all(stays_inside)
}

/// Opens a regular file below `directory`.
pub fn open_beneath(directory: impl AsFd, path: &str) -> Result<File, SandboxPathError> {
    open_file(directory, path, Links::Beneath)
}

/// Opens a regular file below `directory`. `links` selects which symbolic links are followed.
pub(super) fn open_file(
    directory: impl AsFd,
    path: &str,
    links: Links,
) -> Result<File, SandboxPathError> {
    match find_beneath(directory, path, links)? {
        OpenEntry::File(file) => Ok(file),
        OpenEntry::Directory(_) => Err(SandboxPathError::NotRegularFile("a directory")),
    }
}

/// Opens a regular file or a directory below `directory`.
pub(crate) fn find_beneath(
    directory: impl AsFd,
    path: &str,
    links: Links,
) -> Result<OpenEntry, SandboxPathError> {
    let path_file = File::from(open_path(directory.as_fd(), Path::new(path), links)?);
    let metadata = path_file.metadata()?;
    let kind = SFlag::from_bits_truncate(metadata.mode() & SFlag::S_IFMT.bits());
    let directory_flag = match kind {
        SFlag::S_IFREG => OFlag::empty(),
        SFlag::S_IFDIR => OFlag::O_DIRECTORY,
        kind => return Err(SandboxPathError::NotRegularFile(kind_name(kind))),
    };

    if kind == SFlag::S_IFREG && metadata.nlink() > 1 {
        // Refuse a hard-linked file that does not belong to the sandbox's owner, unless that owner
        // is root. If the sysctl `fs.protected_hardlinks` is off, a task can link any user's file
        // into its sandbox.
        let owner = nix::sys::stat::fstat(&directory)?.st_uid;
        if owner != 0 && owner != metadata.uid() {
            return Err(SandboxPathError::ForeignHardLink);
        }
    }

    // Reopen the same file, even if the path has changed.
    let proc_path = format!("/proc/self/fd/{}", path_file.as_raw_fd());
    let flags = OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_NOCTTY | OFlag::O_CLOEXEC;
    let opened = open(proc_path.as_str(), flags | directory_flag, Mode::empty())?;
    Ok(if kind == SFlag::S_IFDIR {
        OpenEntry::Directory(opened)
    } else {
        OpenEntry::File(opened.into())
    })
}

/// Lists a directory below `directory`, sorted by name. As in Mesos, a symbolic link shows its
/// target's metadata, unless the target is missing or outside the sandbox, or the listing has
/// already taken a second.
pub fn list_beneath(directory: impl AsFd, path: &str) -> Result<Vec<Entry>, SandboxPathError> {
    list(directory, path, Instant::now() + LINKS_TIMEOUT)
}

fn list(
    directory: impl AsFd,
    path: &str,
    links_deadline: Instant,
) -> Result<Vec<Entry>, SandboxPathError> {
    let OpenEntry::Directory(listed_directory) = find_beneath(&directory, path, Links::Beneath)?
    else {
        return Err(SandboxPathError::NotADirectory);
    };

    let mut entries = Vec::new();
    for entry in std::fs::read_dir(format!("/proc/self/fd/{}", listed_directory.as_raw_fd()))? {
        let name = entry?.file_name();
        if entries.len() == ENTRIES_MAX {
            return Err(SandboxPathError::TooMany);
        }

        // The entry may have been removed meanwhile.
        let flags = AtFlags::AT_SYMLINK_NOFOLLOW;
        let Ok(mut stat) = fstatat(&listed_directory, name.as_os_str(), flags) else { continue };
        if stat.st_mode & SFlag::S_IFMT.bits() == SFlag::S_IFLNK.bits()
            && Instant::now() < links_deadline
        {
            let target = open_path(directory.as_fd(), &Path::new(path).join(&name), Links::Beneath);
            stat = target.and_then(nix::sys::stat::fstat).unwrap_or(stat);
        }
        entries.push(Entry { name: name.to_string_lossy().into_owned(), stat });
    }

    entries.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(entries)
}

fn kind_name(kind: SFlag) -> &'static str {
    match kind {
        SFlag::S_IFIFO => "a pipe",
        SFlag::S_IFSOCK => "a socket",
        SFlag::S_IFBLK | SFlag::S_IFCHR => "a device",
        _ => "a special file",
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use nix::sys::stat::mknod;

    use super::*;

    #[test]
    fn rejects_escapes_and_special_files_with_reason() {
        let work = tempfile::tempdir().expect("tempdir");
        let sandbox = work.path().join("sandbox");
        std::fs::create_dir_all(sandbox.join("deep/er")).expect("directories");
        std::fs::write(work.path().join("secret"), "secret").expect("write");
        std::fs::write(sandbox.join("file"), "text").expect("write");
        symlink("/etc/passwd", sandbox.join("absolute")).expect("link");
        symlink("../secret", sandbox.join("up")).expect("link");
        symlink("..", sandbox.join("deep/er/parent")).expect("link");
        symlink("file", sandbox.join("inside")).expect("link");
        symlink("/proc/self/root", sandbox.join("magic")).expect("link");
        nix::unistd::mkfifo(&sandbox.join("pipe"), Mode::S_IRWXU).expect("fifo");
        let null = nix::sys::stat::makedev(1, 3);
        mknod(&sandbox.join("null"), SFlag::S_IFCHR, Mode::S_IRWXU, null).expect("a device");
        std::fs::hard_link(work.path().join("secret"), sandbox.join("hard")).expect("link");
        std::os::unix::fs::chown(&sandbox, Some(65534), Some(65534)).expect("chown");
        let directory = File::open(&sandbox).expect("opens");

        for path in ["file", "inside", "deep/../file"] {
            open_beneath(&directory, path).unwrap_or_else(|e| panic!("{path}: {e}"));
        }

        let error_message =
            |path: &str| open_beneath(&directory, path).expect_err(path).to_string();
        for path in ["absolute", "up", "magic/etc/passwd", "/etc/passwd", "../secret"] {
            assert_eq!(error_message(path), "the path leads out of the sandbox", "{path}");
        }
        assert_eq!(error_message("pipe"), "the path is a pipe, and only regular files can be read");
        assert_eq!(
            error_message("null"),
            "the path is a device, and only regular files can be read"
        );
        assert_eq!(
            error_message("deep"),
            "the path is a directory, and only regular files can be read"
        );
        assert_eq!(
            error_message("hard"),
            "the file is a hard link to a file of another user, and such links may not be read"
        );
        assert_eq!(error_message("none"), "no such file or directory");

        let names = |path: &str| {
            let entries = list_beneath(&directory, path).unwrap_or_else(|e| panic!("{path}: {e}"));
            entries.into_iter().map(|entry| entry.name).collect::<Vec<_>>()
        };
        assert_eq!(names("deep"), ["er"]);
        assert_eq!(names("deep/er/parent"), ["er"]);
        assert_eq!(names("").len(), 9);

        let kind = |path: &str, name: &str| {
            let entries = list_beneath(&directory, path).expect("lists");
            let entry = entries
                .into_iter()
                .find(|entry| entry.name == name)
                .expect("the entry should exist");
            SFlag::from_bits_truncate(entry.stat.st_mode & SFlag::S_IFMT.bits())
        };
        assert_eq!(kind("", "inside"), SFlag::S_IFREG);
        assert_eq!(kind("deep/er", "parent"), SFlag::S_IFDIR);
        assert_eq!(kind("", "up"), SFlag::S_IFLNK);

        assert!(matches!(list_beneath(&directory, "up"), Err(SandboxPathError::Outside)));
        assert!(matches!(list_beneath(&directory, "file"), Err(SandboxPathError::NotADirectory)));
    }

    #[test]
    fn rejects_link_with_too_many_components() {
        let sandbox = tempfile::tempdir().expect("tempdir");
        std::fs::create_dir(sandbox.path().join("a")).expect("directory");
        std::fs::write(sandbox.path().join("file"), "").expect("write");
        symlink(format!("{}file", "a/../".repeat(800)), sandbox.path().join("link")).expect("link");

        let opened = open_beneath(File::open(sandbox.path()).expect("opens"), "link");
        assert!(matches!(opened, Err(SandboxPathError::TooLong)), "{opened:?}");
    }

    #[test]
    fn listing_follows_no_links_after_deadline() {
        let sandbox = tempfile::tempdir().expect("tempdir");
        symlink(".", sandbox.path().join("link")).expect("link");

        let directory = File::open(sandbox.path()).expect("opens");
        let entries = list(directory, "", Instant::now()).expect("lists");
        assert_eq!(entries[0].stat.st_mode & SFlag::S_IFMT.bits(), SFlag::S_IFLNK.bits());
    }
}
