//! Fills a volume from the images of all its users, in any order.
//!
//! Only a volume that was empty at its first use has these records. So the agent knows each path
//! that an image has brought, and can tell a file that the volume has yet to get from a file that
//! a task has deleted.

use std::collections::{BTreeSet, HashSet};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use mezzo_agent_images::DirectoryCopy;
use mezzo_atomic_file::Draft;
use mezzo_format::Format;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use nix::unistd::syncfs;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::ViewError;
use super::inode::{Inode, Lookup, Ownership};
use super::manifest::sha256;
use super::staging::{FileKind, Staging};
use crate::sandbox::FileOwner;

const USERS: &str = "users.json";
const USERS_FORMAT: Format = Format::new(&[]);
/// The hashes of the paths below `_data` that the images have had so far.
const PATHS: &str = "image-paths";
/// The directory of the copy in progress. It has the entries below, and the next [`PATHS`].
const DRAFTS: &str = "filling";
const PARTIAL: &str = "partial";
const COMPLETE: &str = "complete";
const SUBPATH: &str = "subpath";

/// Limits on the records, which a launch reads into memory. A volume that has reached a limit gets
/// no files from further images.
const MOUNTS_MAX: usize = 1024;
const PATHS_MAX: usize = 2 << 20;

type PathHash = [u8; 8];

/// The directory of an image at which one user mounts the volume.
pub(crate) struct Seed<'a> {
    pub(crate) user: &'a str,
    pub(crate) subpath: &'a str,
    pub(crate) files: DirectoryCopy<'a>,
}

/// Identifies the mount of a user across its releases, so that an update adds no files.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct MountKey(String);

impl MountKey {
    pub(super) fn new(user: &str, target: &Path, subpath: &str) -> Self {
        let parts = [user.as_bytes(), target.as_os_str().as_bytes(), subpath.as_bytes()];
        MountKey(sha256(&parts.join(&0)))
    }
}

/// The content of [`USERS`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Users {
    /// The mounts whose files were copied.
    copied: BTreeSet<MountKey>,
    /// The mounts with which a task was launched.
    launched: BTreeSet<MountKey>,
}

/// The records of one volume, during one launch.
pub(super) struct Filling<'a> {
    staging: &'a Staging,
    data: &'a Inode,
    /// The container's root.
    root: FileOwner,
    users: Users,
    has_news: bool,
}

impl<'a> Filling<'a> {
    /// Reads the records, and finishes an interrupted copy. With `may_begin`, an empty volume gets
    /// new records. Returns `None` if the volume has no records.
    pub(super) fn open(
        staging: &'a Staging,
        data: &'a Inode,
        root: FileOwner,
        may_begin: bool,
    ) -> Result<Option<Self>, ViewError> {
        let stored = read(&staging.path(USERS))?.unwrap_or_default();
        let users = USERS_FORMAT.read_if_intact(&stored).map_err(io::Error::from)?;
        let is_new = users.is_none();
        if is_new && !(may_begin && data.is_empty_directory()?) {
            return Ok(None);
        }

        let users = users.unwrap_or_default();
        let filling = Filling { staging, data, root, users, has_news: false };
        if is_new {
            filling.store()?;
        }
        filling.finish_copy()?;
        Ok(Some(filling))
    }

    /// Copies the files of a mount, unless that has happened before.
    pub(super) fn sow(&mut self, seed: &Seed<'_>) -> Result<(), ViewError> {
        let key = MountKey::new(seed.user, seed.files.source, seed.subpath);
        if is_new(&self.users.copied, &key) {
            self.copy(&seed.files, Path::new(seed.subpath))?;
            self.has_news |= self.users.copied.insert(key);
        }
        Ok(())
    }

    /// Notes the launch of a mount. Returns true the first time.
    pub(super) fn note_launch(&mut self, key: MountKey) -> bool {
        let is_first = is_new(&self.users.launched, &key) && self.users.launched.insert(key);
        self.has_news |= is_first;
        is_first
    }

    /// Stores the new mounts. A task must be able to start on a full volume, and a repeated copy
    /// adds nothing, so a failure is only logged.
    pub(super) fn close(self) {
        if self.has_news
            && let Err(error) = self.store()
        {
            tracing::warn!(%error, "could not record the users of a volume");
        }
    }

    /// Adds the entries that the volume lacks, and has never had from an image. As in Docker, an
    /// empty directory gets all entries again.
    pub(super) fn copy(&self, files: &DirectoryCopy<'_>, subpath: &Path) -> Result<(), ViewError> {
        let has_directory = files.ownership()?.is_some();
        if !has_directory || !self.is_free_for_directory(subpath)? {
            return Ok(());
        }
        let known = self.known_paths()?;
        if known.len() >= PATHS_MAX {
            return Ok(());
        }

        let drafts = self.staging.path(DRAFTS);
        let written = self.write_drafts(files, subpath, &known);
        if written.is_err() {
            // Free the space at once. If that fails too, the next launch tries again.
            let _ = fs::remove_dir_all(drafts);
        }
        written?;
        self.finish_copy()
    }

    fn is_free_for_directory(&self, path: &Path) -> io::Result<bool> {
        Ok(match self.data.find(path)? {
            Lookup::Found(found) => found.metadata()?.is_dir(),
            Lookup::Missing => true,
            Lookup::Obstructed => false,
        })
    }

    /// Prepares a copy out of the reach of tasks. Its last step commits the copy.
    fn write_drafts(
        &self,
        files: &DirectoryCopy<'_>,
        subpath: &Path,
        known: &HashSet<PathHash>,
    ) -> io::Result<()> {
        let drafts = self.staging.path(DRAFTS);
        fs::create_dir(&drafts)?;

        let is_empty = match self.data.find(subpath)? {
            Lookup::Found(found) => found.is_empty_directory()?,
            Lookup::Missing | Lookup::Obstructed => true,
        };

        let mut added = Vec::new();
        let mut has_drafts = false;
        files.write_selection_to(&drafts.join(PARTIAL), |path, is_directory| {
            let path = subpath.join(path);
            let is_new = is_empty || !known.contains(&hash(&path));
            added.extend(is_new.then(|| hash(&path)));
            let is_selected = match self.data.find(&path)? {
                Lookup::Missing => is_new,
                Lookup::Found(found) => is_directory && found.metadata()?.is_dir(),
                Lookup::Obstructed => false,
            };
            has_drafts |= is_selected;
            Ok(is_selected)
        })?;
        if added.is_empty() && !has_drafts {
            return Ok(());
        }

        added.extend(known);
        fs::write(drafts.join(PATHS), added.as_flattened())?;
        fs::write(drafts.join(SUBPATH), subpath.as_os_str().as_bytes())?;
        syncfs(File::open(&drafts)?)?;
        fs::rename(drafts.join(PARTIAL), drafts.join(COMPLETE))
    }

    /// Moves a committed copy into the volume, and discards any other copy. Each entry moves only
    /// once, even if the agent is killed meanwhile.
    fn finish_copy(&self) -> Result<(), ViewError> {
        let drafts = self.staging.path(DRAFTS);
        if !drafts.try_exists()? {
            return Ok(());
        }

        if drafts.join(COMPLETE).try_exists()? && drafts.join(PATHS).try_exists()? {
            let subpath = fs::read(drafts.join(SUBPATH))?;
            let subpath = Path::new(OsStr::from_bytes(&subpath));
            if self.is_free_for_directory(subpath)? {
                let target =
                    self.staging.open_or_create(self.data, subpath, FileKind::Directory)?;
                self.merge(&drafts.join(COMPLETE), &target)?;
            }
            fs::rename(drafts.join(PATHS), self.staging.path(PATHS))?;
        }
        Ok(fs::remove_dir_all(drafts)?)
    }

    /// Moves the entries of `from` to the directory `to`. Keeps all that tasks have created.
    fn merge(&self, from: &Path, to: &Inode) -> io::Result<()> {
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            let name = entry.file_name();
            let target = to.path().join(&name);
            let flags = RenameFlags::RENAME_NOREPLACE;
            match renameat2(AT_FDCWD, &entry.path(), AT_FDCWD, &target, flags) {
                Ok(()) => {
                    mezzo_fault_points::hit!("agent.view.file_copied");
                    continue;
                }
                Err(Errno::EEXIST) => {}
                Err(errno) => return Err(errno.into()),
            }

            let Lookup::Found(existing) = to.find(&name)? else { continue };
            let copy = entry.metadata()?;
            let original = existing.metadata()?;
            if !copy.is_dir() || !original.is_dir() {
                continue;
            }

            // An earlier task or image has made a directory that this image's user writes to.
            if Ownership::of(&original).is_default(self.root) {
                Ownership::of(&copy).apply(&existing.path())?;
            }
            self.merge(&entry.path(), &existing)?;
        }
        Ok(())
    }

    fn known_paths(&self) -> io::Result<HashSet<PathHash>> {
        let bytes = read(&self.staging.path(PATHS))?.unwrap_or_default();
        Ok(bytes.as_chunks().0.iter().copied().collect())
    }

    fn store(&self) -> io::Result<()> {
        let path = self.staging.path(USERS);
        let mut draft = Draft::at(&path.with_extension("draft"), 0o600)?;
        draft.write_all(&serde_json::to_vec(&USERS_FORMAT.numbered(&self.users))?)?;
        draft.commit(&path)
    }
}

fn is_new(mounts: &BTreeSet<MountKey>, key: &MountKey) -> bool {
    mounts.len() < MOUNTS_MAX && !mounts.contains(key)
}

fn hash(path: &Path) -> PathHash {
    Sha256::digest(path.as_os_str().as_bytes()).first_chunk().copied().unwrap_or_default()
}

/// Returns `None` for a missing file.
fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        bytes => bytes.map(Some),
    }
}
