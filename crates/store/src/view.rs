//! Scans and snapshots.

use std::path::Path;

use rocksdb::{ColumnFamily, DB, DBIterator, IteratorMode, ReadOptions, SnapshotWithThreadMode};

use crate::batch::prefix_end;
use crate::error::ReadError;

/// An iterator over keys and values in key order. It sees the store as it was when the scan began.
pub struct Scan<'a> {
    records: ScanBackend<'a>,
}

enum ScanBackend<'a> {
    Rocks {
        inner: DBIterator<'a>,
        dir: &'a Path,
    },
    #[cfg(any(test, feature = "simulated"))]
    Simulated(std::vec::IntoIter<crate::simulated::Record>),
}

impl Iterator for Scan<'_> {
    type Item = Result<(Box<[u8]>, Box<[u8]>), ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        match &mut self.records {
            ScanBackend::Rocks { inner, dir } => {
                inner.next().map(|item| item.map_err(|error| read_error(dir, error)))
            }
            #[cfg(any(test, feature = "simulated"))]
            ScanBackend::Simulated(records) => records.next().map(Ok),
        }
    }
}

/// A consistent point-in-time view. It prevents compaction of old versions, so drop it promptly.
pub struct Snapshot<'a> {
    backend: SnapshotBackend<'a>,
}

enum SnapshotBackend<'a> {
    Rocks {
        inner: SnapshotWithThreadMode<'a, DB>,
        db: &'a DB,
        dir: &'a Path,
    },
    #[cfg(any(test, feature = "simulated"))]
    Simulated(std::sync::Arc<crate::simulated::Tables>),
}

impl<'a> Snapshot<'a> {
    pub(crate) fn of(db: &'a DB, dir: &'a Path) -> Self {
        Self { backend: SnapshotBackend::Rocks { inner: db.snapshot(), db, dir } }
    }

    /// Like [`Store::get`](crate::Store::get), at the time of the snapshot.
    pub fn get(&self, family: &str, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, ReadError> {
        match &self.backend {
            SnapshotBackend::Rocks { inner, db, dir } => {
                inner.get_cf(handle(db, family), key).map_err(|error| read_error(dir, error))
            }
            #[cfg(any(test, feature = "simulated"))]
            SnapshotBackend::Simulated(tables) => Ok(tables.get(family, key.as_ref())),
        }
    }

    /// Like [`Store::scan`](crate::Store::scan), at the time of the snapshot.
    pub fn scan(&self, family: &str, prefix: impl AsRef<[u8]>) -> Scan<'_> {
        match &self.backend {
            SnapshotBackend::Rocks { inner, db, dir } => {
                let mut options = bounds_of_prefix(prefix.as_ref());
                options.set_snapshot(inner);
                scan(db, dir, family, options)
            }
            #[cfg(any(test, feature = "simulated"))]
            SnapshotBackend::Simulated(tables) => tables.scan(family, prefix.as_ref()).into(),
        }
    }
}

#[cfg(any(test, feature = "simulated"))]
impl From<Vec<crate::simulated::Record>> for Scan<'_> {
    fn from(records: Vec<crate::simulated::Record>) -> Self {
        Self { records: ScanBackend::Simulated(records.into_iter()) }
    }
}

#[cfg(any(test, feature = "simulated"))]
impl From<std::sync::Arc<crate::simulated::Tables>> for Snapshot<'_> {
    fn from(tables: std::sync::Arc<crate::simulated::Tables>) -> Self {
        Self { backend: SnapshotBackend::Simulated(tables) }
    }
}

/// Returns a column family's handle. Panics on an unknown family, which is a bug because family
/// names are constants.
pub(crate) fn handle<'a>(db: &'a DB, family: &str) -> &'a ColumnFamily {
    match db.cf_handle(family) {
        Some(handle) => handle,
        None => {
            panic!("column family {family:?} is not in the layout that the store was opened with")
        }
    }
}

pub(crate) fn bounds_of_prefix(prefix: &[u8]) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_lower_bound(prefix);
    if let Some(end) = prefix_end(prefix) {
        options.set_iterate_upper_bound(end);
    }
    options
}

pub(crate) fn bounds_of_range(from: &[u8], to: &[u8]) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_lower_bound(from);
    options.set_iterate_upper_bound(to);
    options
}

pub(crate) fn scan<'a>(db: &'a DB, dir: &'a Path, family: &str, options: ReadOptions) -> Scan<'a> {
    let inner = db.iterator_cf_opt(handle(db, family), options, IteratorMode::Start);
    Scan { records: ScanBackend::Rocks { inner, dir } }
}

/// Returns the last key of a column family, or `None` if the family is empty.
pub(crate) fn last_key(db: &DB, dir: &Path, family: &str) -> Result<Option<Box<[u8]>>, ReadError> {
    let mut keys = db.iterator_cf(handle(db, family), IteratorMode::End);
    let last = keys.next().transpose().map_err(|error| read_error(dir, error))?;
    Ok(last.map(|(key, _)| key))
}

pub(crate) fn read_error(dir: &Path, error: rocksdb::Error) -> ReadError {
    ReadError { dir: dir.to_owned(), source: error.into() }
}
