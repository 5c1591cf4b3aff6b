//! Recovers the readable records of a damaged store and builds a new store from them.
//!
//! The damaged data is never modified. [`Salvage::read`] only reads, and [`Salvage::replace`]
//! builds a new store and swaps the directories atomically. RocksDB's own repair loses column
//! families that exist only in the write-ahead log. That repair therefore runs only on a copy, to
//! find the SST files if RocksDB's manifest, which lists them, is damaged.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use nix::fcntl::{AT_FDCWD, FcntlArg, RenameFlags, fcntl, renameat2};
use rocksdb::{
    ColumnFamilyDescriptor, DB, DBRecoveryMode, DEFAULT_COLUMN_FAMILY_NAME, IteratorMode, Options,
};

use crate::batch::Batch;
use crate::error::{OpenError, WriteError};
use crate::layout::{FORMAT_KEY, Layout, Marker, OWNER_KEY};
use crate::wal::{self, Operation};
use crate::{Store, open, tuning};

/// Keys and values of one column family.
pub type FamilyContents = BTreeMap<Vec<u8>, Vec<u8>>;

/// Number of records per batch when filling the new store.
const BATCH_RECORDS: usize = 1000;

/// Failure to repair a store. The damaged store is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum SalvageError {
    #[error(
        "there is no store in {dir}; check the directory's name and whether its file system is mounted"
    )]
    NoStore { dir: PathBuf },

    #[error("store {dir} is in use by {holder}; stop that process first")]
    Locked { dir: PathBuf, holder: String },

    /// The store is not damaged, but has another kind or a newer format.
    #[error(transparent)]
    Incompatible(OpenError),

    #[error("the repair could not access {path}")]
    File {
        path: PathBuf,
        #[source]
        source: io::Error,
    },

    #[error("could not create the repaired store")]
    Open(#[source] OpenError),

    #[error("could not write the recovered records to the repaired store")]
    Write(#[source] WriteError),
}

/// The recovered records of a store and the damage found.
#[derive(Debug, Default)]
pub struct Salvage {
    families: BTreeMap<&'static str, FamilyContents>,
    owner: Option<Vec<u8>>,
    /// A description of each damaged part.
    damage: Vec<String>,
    /// Holds the lock of the damaged store.
    _lock: Option<File>,
}

impl Salvage {
    /// Reads all readable records of the closed store in `dir`. Temporary files go into a sibling
    /// directory.
    ///
    /// # Errors
    /// The store is missing, in use or of another kind, or it could not be copied.
    pub fn read(dir: &Path, layout: &Layout) -> Result<Self, SalvageError> {
        if !dir.is_dir() || !looks_like_a_store(dir) {
            return Err(SalvageError::NoStore { dir: dir.to_owned() });
        }

        let mut salvage = Self { _lock: Some(lock(dir)?), ..Self::default() };
        for family in &layout.families {
            salvage.families.insert(family, FamilyContents::new());
        }

        match wal::check(dir) {
            Ok(Some(damage)) if damage.lost_synced_data => {
                let log = damage.log();
                let offset = damage.offset;
                salvage
                    .damage
                    .push(format!("the write-ahead log {log} is damaged at byte {offset}"));
            }
            Ok(_) => {}
            Err(error) => {
                salvage.damage.push(format!("the write-ahead log cannot be read: {error}"));
            }
        }

        let is_complete = salvage.read_in_place(dir, layout)?;
        if !is_complete {
            salvage.recover_from_files(dir, layout)?;
        }
        Ok(salvage)
    }

    /// Returns a description of each damaged part; empty for an intact store.
    pub fn damage(&self) -> &[String] {
        &self.damage
    }

    /// Returns the recovered records of the column family `name`, for modification.
    pub fn family(&mut self, name: &str) -> Option<&mut FamilyContents> {
        self.families.get_mut(name)
    }

    /// Replaces the damaged store with a new store of the recovered records. Returns the new path
    /// of the damaged store.
    ///
    /// # Errors
    /// The new store could not be written. The damaged store then stays in place.
    pub fn replace(self, dir: &Path, layout: &Layout) -> Result<PathBuf, SalvageError> {
        self.replace_and_keep(dir, layout, "damaged")
    }

    /// Like [`Salvage::replace`], but the caller chooses the name under which the old store is
    /// kept: `<dir>.<suffix>-<number>` instead of `<dir>.damaged-<number>`.
    ///
    /// # Errors
    /// See [`Salvage::replace`].
    pub fn replace_and_keep(
        self,
        dir: &Path,
        layout: &Layout,
        suffix: &str,
    ) -> Result<PathBuf, SalvageError> {
        let new_dir = sibling_path(dir, "repaired");
        let file_error = |path: &Path| {
            let path = path.to_owned();
            move |source| SalvageError::File { path, source }
        };

        remove_leftover(&new_dir)?;
        let store = Store::open(&new_dir, layout).map_err(SalvageError::Open)?;
        let mut batch = Batch::new();
        if let Some(owner) = self.owner {
            batch.add_put(DEFAULT_COLUMN_FAMILY_NAME, OWNER_KEY, owner);
        }
        for (family, records) in self.families {
            for (key, value) in records {
                batch.add_put(family, key, value);
                if batch.len() >= BATCH_RECORDS {
                    store.write(std::mem::take(&mut batch)).map_err(SalvageError::Write)?;
                }
            }
        }
        store.write_and_sync(batch).map_err(SalvageError::Write)?;
        drop(store);

        let metadata = fs::metadata(dir).map_err(file_error(dir))?;
        fs::set_permissions(&new_dir, metadata.permissions()).map_err(file_error(&new_dir))?;
        // Swap the old and the new directory atomically. If a crash left no store at `dir`, the
        // daemon would assume that it is starting for the first time.
        renameat2(AT_FDCWD, &new_dir, AT_FDCWD, dir, RenameFlags::RENAME_EXCHANGE)
            .map_err(|errno| file_error(dir)(errno.into()))?;

        let mut number = 1;
        let backup_dir = loop {
            let candidate = sibling_path(dir, &format!("{suffix}-{number}"));
            if !candidate.exists() {
                break candidate;
            }
            number += 1;
        };
        fs::rename(&new_dir, &backup_dir).map_err(file_error(&new_dir))?;
        if let Some(parent) = dir.parent() {
            File::open(parent).and_then(|parent| parent.sync_all()).map_err(file_error(parent))?;
        }
        Ok(backup_dir)
    }

    /// Reads the store in place and skips damaged parts. Returns whether everything was readable.
    fn read_in_place(&mut self, dir: &Path, layout: &Layout) -> Result<bool, SalvageError> {
        let db = match open_for_reading(dir) {
            Ok(db) => db,
            Err(error) => {
                self.damage.push(format!("the database cannot be opened: {error}"));
                return Ok(false);
            }
        };
        check_marker(&db, dir, layout)?;
        let before = self.damage.len();
        self.read_records(&db, layout);
        Ok(self.damage.len() == before)
    }

    /// Recovers records by running RocksDB's repair on a copy of the SST files, and by replaying
    /// the write-ahead logs. Does not overwrite records that were recovered earlier.
    fn recover_from_files(&mut self, dir: &Path, layout: &Layout) -> Result<(), SalvageError> {
        let copy = sibling_path(dir, "salvage");
        remove_leftover(&copy)?;
        copy_tables(dir, &copy)
            .map_err(|source| SalvageError::File { path: copy.clone(), source })?;

        let mut recovered = Self::default();
        let repaired = DB::repair(&options(), &copy).and_then(|()| open_for_reading(&copy));
        match repaired {
            Ok(db) => {
                check_marker(&db, dir, layout)?;
                recovered.read_records(&db, layout);
            }
            Err(error) => self
                .damage
                .push(format!("none of the database's table (SST) files can be read: {error}")),
        }
        // Ignore a failure to remove the copy; a leftover copy only wastes space.
        let _ = fs::remove_dir_all(&copy);

        recovered.replay(dir, layout);
        self.damage.append(&mut recovered.damage);
        self.owner = self.owner.take().or(recovered.owner);
        for (family, records) in recovered.families {
            let existing = self.families.entry(family).or_default();
            for (key, value) in records {
                existing.entry(key).or_insert(value);
            }
        }
        Ok(())
    }

    fn read_records(&mut self, db: &DB, layout: &Layout) {
        if let Ok(Some(owner)) = db.get(OWNER_KEY) {
            self.owner = Some(owner);
        }

        for family in &layout.families {
            let Some(handle) = db.cf_handle(family) else { continue };
            let records = self.families.entry(family).or_default();

            // Scan forwards and backwards, each time up to the first damaged block. Only the
            // records between two damaged blocks are lost.
            let mut read_error = None;
            for mode in [IteratorMode::Start, IteratorMode::End] {
                for item in db.iterator_cf(handle, mode) {
                    match item {
                        Ok((key, value)) => {
                            records.insert(key.into_vec(), value.into_vec());
                        }
                        Err(error) => {
                            read_error = Some(error);
                            break;
                        }
                    }
                }
                if read_error.is_none() {
                    break;
                }
            }

            if let Some(error) = read_error {
                self.damage.push(format!(
                    "records of the column family '{family}' cannot be read: {error}"
                ));
            }
        }
    }

    /// Replays the write-ahead logs.
    fn replay(&mut self, dir: &Path, layout: &Layout) {
        // RocksDB numbers the column families from 1 in order of creation, which is their order in
        // the layout.
        let name = |number: u32| layout.families.get((number as usize).checked_sub(1)?).copied();

        for path in wal::files(dir).unwrap_or_default() {
            let Ok(bytes) = fs::read(&path) else {
                self.damage.push(format!("{} cannot be read", path.display()));
                continue;
            };
            for batch in wal::batches(&bytes).into_iter().flatten() {
                for operation in wal::operations(&batch) {
                    match operation {
                        Operation::Put { family: 0, key, value } if key == OWNER_KEY => {
                            self.owner = Some(value);
                        }
                        Operation::Put { family, key, value } => {
                            let Some(family) = name(family) else { continue };
                            self.families.entry(family).or_default().insert(key, value);
                        }
                        Operation::Delete { family, key } => {
                            let Some(family) = name(family) else { continue };
                            self.families.entry(family).or_default().remove(&key);
                        }
                        Operation::DeleteRange { family, from, to } => {
                            let Some(family) = name(family) else { continue };
                            let records = self.families.entry(family).or_default();
                            records.retain(|key, _| *key < from || *key >= to);
                        }
                    }
                }
            }
        }
    }
}

/// Returns RocksDB options for reading a damaged store. They tolerate corruption, and create no
/// missing database or column family.
fn options() -> Options {
    let mut options = tuning::database();
    options.create_if_missing(false);
    options.create_missing_column_families(false);
    options.set_wal_recovery_mode(DBRecoveryMode::SkipAnyCorruptedRecord);
    options.set_paranoid_checks(false);
    options
}

fn open_for_reading(dir: &Path) -> Result<DB, rocksdb::Error> {
    let options = options();
    let cache = tuning::cache();
    let families = DB::list_cf(&options, dir)?
        .into_iter()
        .map(|name| ColumnFamilyDescriptor::new(name, tuning::family(&cache)));
    DB::open_cf_descriptors_read_only(&options, dir, families, false)
}

/// Rejects a store of another kind or a newer format, which must not be treated as damaged.
fn check_marker(db: &DB, dir: &Path, layout: &Layout) -> Result<(), SalvageError> {
    let marker = db.get(FORMAT_KEY).ok().flatten().and_then(|value| Marker::decode(&value));
    match marker {
        Some(marker) => {
            open::check_compatible(marker, dir, layout).map_err(SalvageError::Incompatible)
        }
        None => Ok(()),
    }
}

fn looks_like_a_store(dir: &Path) -> bool {
    let names = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.file_name());
    names.map(|name| name.to_string_lossy().into_owned()).any(|name| {
        name == "CURRENT"
            || name.starts_with("MANIFEST-")
            || name.ends_with(".sst")
            || name.ends_with(".log")
    })
}

/// Takes RocksDB's lock on `dir`. Closing the file releases it.
fn lock(dir: &Path) -> Result<File, SalvageError> {
    let path = dir.join("LOCK");
    let file_error = |source| SalvageError::File { path: path.clone(), source };
    let file = File::options().write(true).create(true).truncate(false).open(&path);
    let file = file.map_err(file_error)?;

    // A length of 0 locks the whole file.
    let whole_file = nix::libc::flock {
        l_type: nix::libc::F_WRLCK as nix::libc::c_short,
        l_whence: nix::libc::SEEK_SET as nix::libc::c_short,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    match fcntl(&file, FcntlArg::F_SETLK(&whole_file)) {
        Ok(_) => Ok(file),
        Err(nix::errno::Errno::EAGAIN | nix::errno::Errno::EACCES) => {
            Err(SalvageError::Locked { dir: dir.to_owned(), holder: open::lock_holder(dir) })
        }
        Err(errno) => Err(file_error(errno.into())),
    }
}

/// Returns the sibling path `<dir>.<suffix>`.
fn sibling_path(dir: &Path, suffix: &str) -> PathBuf {
    let mut name = dir.file_name().unwrap_or_default().to_owned();
    name.push(".");
    name.push(suffix);
    dir.with_file_name(name)
}

/// Removes a temporary directory that an interrupted repair may have left. This is safe because
/// only a repair creates directories with such a name (`<store>.salvage`, `<store>.repaired`).
fn remove_leftover(dir: &Path) -> Result<(), SalvageError> {
    match fs::remove_dir_all(dir) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(SalvageError::File { path: dir.to_owned(), source })
        }
        _ => Ok(()),
    }
}

/// Copies the SST files of a store, but not its write-ahead logs. The logs are replayed separately,
/// because RocksDB's repair drops column families that have no SST file.
fn copy_tables(from: &Path, to: &Path) -> io::Result<()> {
    fs::DirBuilder::new().mode(0o700).create(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.ends_with(".sst") {
            fs::copy(entry.path(), to.join(name))?;
        }
    }
    Ok(())
}
