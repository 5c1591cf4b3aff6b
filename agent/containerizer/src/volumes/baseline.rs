//! Finds the changes in a directory tree since a point in time.
//!
//! The kernel sets a file's ctime at each write, also through `mmap`, and at each rename and each
//! change of its owner, mode or times. No process can set it back. So a baseline is mainly a time,
//! and costs the same for a tree of any size.
//!
//! A deleted file shows only in the ctime of its directory. To name such files, and to excuse a
//! temporary file, a baseline also lists the first few directories.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::OsString;
use std::fs::{self, File, Metadata, ReadDir};
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use nix::errno::Errno;

use crate::host::path_lookup::{Links, open_path};

/// Limits on the listings of one launch: about 1,000 entries, also on a slow disk.
const LISTING_BYTES_MAX: usize = 96 << 10;
const LISTING_TIME_MAX: Duration = Duration::from_millis(20);
/// Memory that a path takes besides its characters.
const PATH_OVERHEAD_BYTES: usize = 64;
/// Limit on the paths that an examination has yet to visit: about 500,000 directories.
const PENDING_BYTES_MAX: usize = 48 << 20;
/// Number of changed paths after which an examination ends. They must fit into a message.
const PATHS_MAX: usize = 5;

/// The reason why the changes of a volume are unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Doubt {
    #[error("it has restarted, or has forgotten the task")]
    UnknownTask,
    #[error("the volume's file system may not record all writes; ext4, XFS, Btrfs and F2FS do")]
    FileSystem,
    #[error("its clock was set back")]
    Clock,
    #[error("the volume has too many files")]
    TooLarge,
    #[error("it could not read the volume: {0}")]
    Unreadable(io::ErrorKind),
}

impl From<io::Error> for Doubt {
    fn from(error: io::Error) -> Self {
        Doubt::Unreadable(error.kind())
    }
}

/// The part of a volume that a task mounts.
#[derive(Debug)]
pub(super) struct Tree {
    /// The volume's directory, whose path no task can change.
    pub(super) volume: PathBuf,
    /// A file or directory in the volume.
    pub(super) subpath: PathBuf,
    /// The path under which the task sees the tree.
    pub(super) target: PathBuf,
}

impl Tree {
    /// Opens an entry without following links. Returns `None` if the path has become invalid.
    fn open(&self, volume: &File, path: &Path) -> io::Result<Option<File>> {
        match open_path(volume.as_fd(), &self.subpath.join(path), Links::Never) {
            Ok(opened) => Ok(Some(opened.into())),
            Err(Errno::ENOENT | Errno::ELOOP | Errno::ENOTDIR) => Ok(None),
            Err(errno) => Err(errno.into()),
        }
    }
}

/// The remaining memory and time for the listings of a launch.
pub(super) struct Allowance {
    bytes: usize,
    deadline: Instant,
}

impl Allowance {
    pub(super) fn new() -> Self {
        Allowance { bytes: LISTING_BYTES_MAX, deadline: Instant::now() + LISTING_TIME_MAX }
    }

    fn take(&mut self, path: &Path) -> bool {
        self.bytes = self.bytes.saturating_sub(size_of_path(path));
        self.bytes > 0 && Instant::now() < self.deadline
    }
}

/// The changed paths that an examination has found, as tasks name them.
#[derive(Debug, Default)]
pub(super) struct Changes {
    pub(super) paths: BTreeSet<String>,
    pub(super) has_more: bool,
}

impl Changes {
    fn add(&mut self, tree: &Tree, path: &Path, is_directory: bool) {
        let path = PathBuf::from_iter(tree.target.join(path).components());
        let path = format!("{}{}", path.display(), if is_directory { "/" } else { "" });
        if self.paths.len() < PATHS_MAX {
            self.paths.insert(path);
        } else {
            self.has_more |= !self.paths.contains(&path);
        }
    }
}

/// All entries of a directory.
#[derive(Debug)]
struct Listing {
    identity: Identity,
    names: BTreeSet<OsString>,
}

/// The inode number, the mode, the owner and the group.
type Identity = (u64, u32, u32, u32);

/// The state of a tree at one time.
#[derive(Debug)]
pub(super) struct Baseline {
    pub(super) tree: Tree,
    /// Changes are found from the moment at which [`mezzo_agent_sys::file_time`] has reached this
    /// time.
    pub(super) time: SystemTime,
    pub(super) instant: Instant,
    listings: BTreeMap<PathBuf, Listing>,
}

impl Baseline {
    /// Notes the state of a tree. A task can make this call block for hours.
    pub(super) fn take(tree: Tree, allowance: &mut Allowance) -> io::Result<Self> {
        let time = SystemTime::now();
        let instant = Instant::now();
        let listings = list(&tree, allowance)?;
        Ok(Baseline { tree, time, instant, listings })
    }

    /// Adds the changes since the baseline. A task can make this call block for hours.
    pub(super) fn examine(&self, deadline: Instant, changes: &mut Changes) -> Result<(), Doubt> {
        let elapsed = self.instant.elapsed();
        if SystemTime::now() < self.time + elapsed {
            return Err(Doubt::Clock);
        }

        let volume = File::open(&self.tree.volume)?;
        let mut pending = Pending::default();
        pending.push(PathBuf::new())?;
        while !changes.has_more
            && let Some(path) = pending.pop()
        {
            match self.tree.open(&volume, &path)? {
                Some(opened) if opened.metadata()?.is_dir() => {
                    self.examine_directory(&opened, &path, deadline, &mut pending, changes)?;
                }
                Some(opened) if !self.is_later(&opened.metadata()?) => {}
                _ => changes.add(&self.tree, &path, false),
            }
        }
        Ok(())
    }

    fn examine_directory(
        &self,
        directory: &File,
        path: &Path,
        deadline: Instant,
        pending: &mut Pending,
        changes: &mut Changes,
    ) -> Result<(), Doubt> {
        let listing = self.listings.get(path);
        let mut missing = listing.map(|listing| listing.names.clone());
        for entry in entries(directory)? {
            if changes.has_more {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(Doubt::TooLarge);
            }

            let entry = entry?;
            let name = entry.file_name();
            let is_added = missing.as_mut().is_some_and(|names| !names.remove(&name));
            let is_directory = entry.file_type()?.is_dir();
            if is_added || (!is_directory && self.is_changed(entry.metadata())?) {
                changes.add(&self.tree, &path.join(name), is_directory);
            } else if is_directory {
                pending.push(path.join(name))?;
            }
        }

        for name in missing.unwrap_or_default() {
            changes.add(&self.tree, &path.join(name), false);
        }

        // This check comes last, so that it notices an entry that has moved away meanwhile.
        let metadata = directory.metadata()?;
        let differs = listing.map(|listing| listing.identity != identity(&metadata));
        if differs.unwrap_or_else(|| self.is_later(&metadata)) {
            changes.add(&self.tree, path, true);
        }
        Ok(())
    }

    fn is_changed(&self, metadata: io::Result<Metadata>) -> io::Result<bool> {
        match metadata {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
            metadata => Ok(self.is_later(&metadata?)),
        }
    }

    /// Returns whether a file's last change may be later than the baseline.
    fn is_later(&self, metadata: &Metadata) -> bool {
        let seconds = metadata.ctime().try_into().unwrap_or(0);
        // ext4 with small inodes stores only whole seconds.
        let nanoseconds = match metadata.ctime_nsec() {
            0 => 999_999_999,
            exact => exact.try_into().unwrap_or(0),
        };
        let baseline = self.time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Duration::new(seconds, nanoseconds) >= baseline
    }
}

/// The paths that an examination has yet to visit, the shortest first.
#[derive(Default)]
struct Pending {
    paths: VecDeque<PathBuf>,
    bytes: usize,
}

impl Pending {
    fn push(&mut self, path: PathBuf) -> Result<(), Doubt> {
        self.bytes += size_of_path(&path);
        self.paths.push_back(path);
        if self.bytes > PENDING_BYTES_MAX { Err(Doubt::TooLarge) } else { Ok(()) }
    }

    fn pop(&mut self) -> Option<PathBuf> {
        self.paths.pop_front().inspect(|path| self.bytes -= size_of_path(path))
    }
}

/// Lists the directories from the top down, as far as they fit into the allowance.
fn list(tree: &Tree, allowance: &mut Allowance) -> io::Result<BTreeMap<PathBuf, Listing>> {
    let volume = File::open(&tree.volume)?;
    let mut listings = BTreeMap::new();
    let mut pending = VecDeque::from([PathBuf::new()]);

    while let Some(path) = pending.pop_front() {
        let Some(directory) = tree.open(&volume, &path)? else { continue };
        let metadata = directory.metadata()?;
        if !metadata.is_dir() {
            continue;
        }

        let mut names = BTreeSet::new();
        for entry in entries(&directory)? {
            let entry = entry?;
            let child = path.join(entry.file_name());
            if !allowance.take(&child) {
                return Ok(listings);
            }
            if entry.file_type()?.is_dir() {
                pending.push_back(child);
            }
            names.insert(entry.file_name());
        }
        listings.insert(path, Listing { identity: identity(&metadata), names });
    }
    Ok(listings)
}

fn entries(directory: &File) -> io::Result<ReadDir> {
    fs::read_dir(format!("/proc/self/fd/{}", directory.as_raw_fd()))
}

fn identity(metadata: &Metadata) -> Identity {
    (metadata.ino(), metadata.mode(), metadata.uid(), metadata.gid())
}

fn size_of_path(path: &Path) -> usize {
    path.as_os_str().len() + PATH_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use tempfile::TempDir;

    use super::*;

    const HOUR: Duration = Duration::from_hours(1);
    const WRITE_THROUGH_MMAP: &str =
        "python3 -c 'import mmap, os; mmap.mmap(os.open(\"a\", os.O_RDWR), 0)[0] = 0'";

    fn shell(directory: &TempDir, script: &str) {
        let status = Command::new("sh").args(["-ec", script]).current_dir(directory).status();
        assert!(status.unwrap().success(), "{script}");
    }

    /// Takes a baseline of the directory `data` with listings of this size, and runs a script.
    fn after(script: &str, bytes: usize) -> (TempDir, Baseline) {
        let volume = TempDir::new().unwrap();
        shell(&volume, "mkdir -p data/d other; echo 1 >data/a; echo 2 >data/d/b; ln -s .. data/up");

        let tree =
            Tree { volume: volume.path().into(), subpath: "data".into(), target: "/m".into() };
        let mut allowance = Allowance { bytes, deadline: Instant::now() + HOUR };
        let baseline = Baseline::take(tree, &mut allowance).unwrap();
        while mezzo_agent_sys::file_time() < baseline.time {
            std::thread::yield_now();
        }

        shell(&volume, &format!("cd data; {script}"));
        (volume, baseline)
    }

    fn changes(script: &str, bytes: usize) -> String {
        let (_volume, baseline) = after(script, bytes);
        let mut changes = Changes::default();
        baseline.examine(Instant::now() + HOUR, &mut changes).unwrap();
        Vec::from_iter(changes.paths).join(" ")
    }

    #[test]
    fn finds_each_kind_of_change_with_and_without_listings() {
        for (script, listed, unlisted) in [
            ("cat a d/b >/dev/null; mkdir -p d; touch ../other/x", "", ""),
            ("cp -p a ../copy; echo 3 >a; touch -r ../copy a", "/m/a", "/m/a"),
            (WRITE_THROUGH_MMAP, "/m/a", "/m/a"),
            ("chmod 600 d/b", "/m/d/b", "/m/d/b"),
            ("chmod 711 d", "/m/d/", "/m/d/"),
            ("rm d/b", "/m/d/b", "/m/d/"),
            ("mv a d/c", "/m/a /m/d/c", "/m/ /m/d/ /m/d/c"),
            ("mkdir e", "/m/e/", "/m/ /m/e/"),
            ("touch probe; rm probe", "", "/m/"),
            ("cd ..; mv data moved", "/m", "/m"),
        ] {
            assert_eq!(changes(script, LISTING_BYTES_MAX), listed, "{script}");
            assert_eq!(changes(script, 0), unlisted, "{script}");
        }
    }

    #[test]
    fn ends_after_a_few_changes() {
        let (_volume, baseline) = after("touch $(seq 20)", LISTING_BYTES_MAX);
        let mut changes = Changes::default();
        baseline.examine(Instant::now() + HOUR, &mut changes).unwrap();
        assert_eq!((changes.paths.len(), changes.has_more), (PATHS_MAX, true));
    }

    #[test]
    fn doubts_after_its_deadline_and_after_a_step_of_the_clock() {
        let (_volume, mut baseline) = after(":", 0);
        let outcome = baseline.examine(baseline.instant, &mut Changes::default());
        assert_eq!(outcome, Err(Doubt::TooLarge));

        baseline.time += Duration::from_secs(60);
        let outcome = baseline.examine(Instant::now() + HOUR, &mut Changes::default());
        assert_eq!(outcome, Err(Doubt::Clock));
    }
}
