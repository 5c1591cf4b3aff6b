//! The entries that deliveries have moved out of `_data`.
//!
//! A running task may have opened or mounted such a file, and may write to it at any later time. So
//! an unchanged file waits in `.staging/displaced/NUMBER` until those tasks have ended. A changed
//! entry moves on to `_replaced/NUMBER/PATH`, where only tasks delete it. Each entry has its own
//! number, so that no path leads through an earlier entry, which may be a link.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use mezzo_format::Format;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use serde::{Deserialize, Serialize};

use super::inode::{Inode, Lookup, Ownership};
use super::manifest::Version;
use super::staging::{Staging, split};

/// Number of waiting and replaced entries at which a volume gets no more deliveries. Its tasks then
/// start with a warning.
pub(super) const DISPLACED_MAX: usize = 1024;

const DISPLACED: &str = "displaced";
const RECORD: &str = "record.json";
const FORMAT: Format = Format::new(&[]);
const FILES: &str = "files";

/// The conditions for deleting an entry. An entry without a readable record counts as changed.
#[derive(Serialize, Deserialize)]
struct Record {
    path: String,
    delivered: BTreeSet<Version>,
    writers: BTreeSet<String>,
}

/// The displaced entries of one volume.
pub(super) struct Displaced<'a> {
    pub(super) staging: &'a Staging,
    /// The directory `_replaced`.
    pub(super) replaced: Inode,
    /// The other containers that can write to the volume. The lock holds back later containers.
    pub(super) writers: BTreeSet<String>,
}

impl Displaced<'_> {
    pub(super) fn has_replaced_files(&self) -> io::Result<bool> {
        Ok(!self.replaced.is_empty_directory()?)
    }

    pub(super) fn is_full(&self) -> io::Result<bool> {
        let replaced = fs::read_dir(self.replaced.path())?.take(DISPLACED_MAX).count();
        Ok(replaced + self.waiting()?.len() >= DISPLACED_MAX)
    }

    /// Lets `move_to` move the entry at `path` out of `_data`.
    pub(super) fn add(
        &self,
        path: &str,
        delivered: BTreeSet<Version>,
        move_to: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let entry = free_number(&self.staging.path(DISPLACED));
        let files = entry.join(FILES);
        let (parent, _) = split(Path::new(path))?;
        fs::create_dir_all(files.join(parent))?;

        let ownership = Ownership { mode: 0o700, ..Ownership::of(&self.replaced.metadata()?) };
        for directory in parent.ancestors() {
            ownership.apply(&files.join(directory))?;
        }
        let record = Record { path: path.to_owned(), delivered, writers: self.writers.clone() };
        fs::write(entry.join(RECORD), serde_json::to_vec(&FORMAT.numbered(record))?)?;

        let target = files.join(path);
        let top = self.staging.path("");
        let parents = target.ancestors().skip(1).take_while(|parent| parent.starts_with(&top));
        let parents = parents.map(Inode::of_trusted).collect::<io::Result<Vec<_>>>()?;
        move_to(&target)?;
        for parent in parents {
            parent.sync()?;
        }
        self.settle(&entry)
    }

    /// Passes on the entries that have changed, and deletes those that can no longer change.
    pub(super) fn settle_all(&self) -> io::Result<()> {
        for entry in self.waiting()? {
            self.settle(&entry)?;
        }
        Ok(())
    }

    fn waiting(&self) -> io::Result<Vec<PathBuf>> {
        match fs::read_dir(self.staging.path(DISPLACED)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            entries => entries?.map(|entry| Ok(entry?.path())).collect(),
        }
    }

    fn settle(&self, entry: &Path) -> io::Result<()> {
        let Lookup::Found(files) = Inode::of_trusted(entry)?.find(FILES)? else {
            return fs::remove_dir_all(entry);
        };
        let bytes = fs::read(entry.join(RECORD)).unwrap_or_default();
        let Ok(record) = FORMAT.read::<Record>(&bytes) else { return self.keep(entry) };

        match files.find(&record.path)? {
            Lookup::Missing => fs::remove_dir_all(entry),
            lookup if !Version::any_matches(&record.delivered, &lookup)? => self.keep(entry),
            _ if record.writers.is_disjoint(&self.writers) => fs::remove_dir_all(entry),
            _ => Ok(()),
        }
    }

    fn keep(&self, entry: &Path) -> io::Result<()> {
        let target = free_number(&self.replaced.path());
        renameat2(AT_FDCWD, &entry.join(FILES), AT_FDCWD, &target, RenameFlags::RENAME_NOREPLACE)?;
        self.replaced.sync()?;
        fs::remove_dir_all(entry)
    }
}

/// Returns the path of the lowest number that `directory` lacks.
fn free_number(directory: &Path) -> PathBuf {
    let mut number = 1_u64;
    while directory.join(number.to_string()).symlink_metadata().is_ok() {
        number += 1;
    }
    directory.join(number.to_string())
}
