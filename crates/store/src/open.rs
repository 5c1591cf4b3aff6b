//! Validates a store's directory and opens RocksDB.

use std::fs::{self, File};
use std::os::linux::fs::MetadataExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use rocksdb::{ColumnFamilyDescriptor, DB, DEFAULT_COLUMN_FAMILY_NAME, WriteOptions};

use crate::disk_space;
use crate::error::OpenError;
use crate::layout::{FORMAT_KEY, Layout, Marker};
use crate::tuning;
use crate::wal;

/// Opens or creates the database and checks its format marker. Rejects directories with other
/// content. On a full disk, deletes the reserve file and retries.
pub(crate) fn open(dir: &Path, layout: &Layout) -> Result<DB, OpenError> {
    match try_open(dir, layout) {
        Err(OpenError::OutOfSpace { .. }) if disk_space::release_reserve(dir) => {
            try_open(dir, layout)
        }
        outcome => outcome,
    }
}

/// Opens an existing database for reading only, which needs no disk space. Also returns the locked
/// file that keeps other processes out, because RocksDB takes no lock in this mode.
pub(crate) fn open_read_only(dir: &Path, layout: &Layout) -> Result<(DB, File), OpenError> {
    let lock = lock(dir)?;
    let engine_error = |error| OpenError::from_engine(dir.to_owned(), layout.kind, error);
    let options = tuning::database();
    let families = families(DB::list_cf(&options, dir).map_err(engine_error)?, layout);
    let db =
        DB::open_cf_descriptors_read_only(&options, dir, families, false).map_err(engine_error)?;
    check_marker(&db, dir, layout)?;
    Ok((db, lock))
}

/// Deletes the files of the store in `dir`, even if the store is damaged. The directory stays,
/// because it may be a mount point.
///
/// # Errors
/// Another process has opened the store, or a file cannot be deleted.
pub fn erase(dir: &Path) -> std::io::Result<()> {
    if !dir.try_exists()? {
        return Ok(());
    }

    let _lock = if dir.join("LOCK").exists() {
        Some(lock(dir).map_err(std::io::Error::other)?)
    } else {
        None
    };

    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if !entry.file_type()?.is_dir() {
            fs::remove_file(entry.path())?;
        }
    }
    File::open(dir)?.sync_all()
}

/// Takes the same lock as RocksDB: a POSIX write lock on the whole file `LOCK`.
fn lock(dir: &Path) -> Result<File, OpenError> {
    let io_error = |source| OpenError::from_io(dir.to_owned(), source);
    let file = File::options().write(true).open(dir.join("LOCK")).map_err(io_error)?;

    let whole_file = libc::flock {
        l_type: libc::F_WRLCK as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    match fcntl(&file, FcntlArg::F_SETLK(&whole_file)) {
        Ok(_) => Ok(file),
        Err(Errno::EAGAIN | Errno::EACCES) => {
            Err(OpenError::Locked { dir: dir.to_owned(), holder: lock_holder(dir) })
        }
        Err(errno) => Err(io_error(errno.into())),
    }
}

fn try_open(dir: &Path, layout: &Layout) -> Result<DB, OpenError> {
    let exists = prepare_directory(dir)?;
    let options = tuning::database();

    let mut names = Vec::new();
    if exists {
        let io_error = |error| OpenError::from_io(dir.to_owned(), error);
        if let Some(damage) = wal::check(dir).map_err(io_error)? {
            if damage.lost_synced_data {
                let dir = dir.to_owned();
                let kind = layout.kind;
                let log = damage.log();
                return Err(OpenError::DamagedLog { dir, kind, log, offset: damage.offset });
            }
            damage.end_log().map_err(io_error)?;
        }
        names = DB::list_cf(&options, dir)
            .map_err(|error| OpenError::from_engine(dir.to_owned(), layout.kind, error))?;
    }

    let db = DB::open_cf_descriptors(&options, dir, families(names, layout))
        .map_err(|error| OpenError::from_engine(dir.to_owned(), layout.kind, error))?;
    check_marker(&db, dir, layout)?;
    Ok(db)
}

/// Returns the column families to open: the existing families in `names`, and those of `layout`.
fn families(mut names: Vec<String>, layout: &Layout) -> Vec<ColumnFamilyDescriptor> {
    for family in std::iter::once(DEFAULT_COLUMN_FAMILY_NAME).chain(layout.families.iter().copied())
    {
        if !names.iter().any(|name| name == family) {
            names.push(family.to_owned());
        }
    }
    let cache = tuning::cache();
    let describe = |name| ColumnFamilyDescriptor::new(name, tuning::family(&cache));
    names.into_iter().map(describe).collect()
}

/// Ensures that `dir` is a directory that is empty or holds a database. Returns whether it holds a
/// database.
fn prepare_directory(dir: &Path) -> Result<bool, OpenError> {
    let io_error = |source| OpenError::from_io(dir.to_owned(), source);
    match fs::metadata(dir) {
        Ok(metadata) if !metadata.is_dir() => {
            return Err(OpenError::NotADirectory { dir: dir.to_owned() });
        }
        Ok(_) => {}
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(io_error)?;
            // Sync the parent, so that the new directory survives a power loss.
            if let Some(parent) = dir.canonicalize().map_err(io_error)?.parent() {
                File::open(parent).and_then(|parent| parent.sync_all()).map_err(io_error)?;
            }
        }
        Err(error) => return Err(io_error(error)),
    }

    let mut foreign = None;
    for entry in fs::read_dir(dir).map_err(io_error)? {
        let name = entry.map_err(io_error)?.file_name().to_string_lossy().into_owned();
        if name == "CURRENT" {
            return Ok(true);
        }
        if !is_left_by_creation(&name) {
            foreign = Some(name);
        }
    }
    match foreign {
        Some(found) => Err(OpenError::NotAStore { dir: dir.to_owned(), found }),
        None => Ok(false),
    }
}

/// Returns whether a file of this name may come from `mkfs`, or from an interrupted creation of the
/// database. RocksDB writes the file `CURRENT` last, so an interrupted creation does not leave that
/// file.
fn is_left_by_creation(name: &str) -> bool {
    matches!(name, "LOCK" | "LOG" | "IDENTITY" | "lost+found" | disk_space::RESERVE_NAME)
        || ["LOG.old.", "MANIFEST-", "OPTIONS-"].iter().any(|prefix| name.starts_with(prefix))
        || name.ends_with(".dbtmp")
        || name.ends_with(".log")
}

fn check_marker(db: &DB, dir: &Path, layout: &Layout) -> Result<(), OpenError> {
    let engine_error = |error| OpenError::from_engine(dir.to_owned(), layout.kind, error);
    let Some(value) = db.get(FORMAT_KEY).map_err(engine_error)? else {
        // A database without a format marker is accepted only if it is empty, as after an
        // interrupted creation.
        if db.latest_sequence_number() != 0 {
            return Err(OpenError::NotAStore {
                dir: dir.to_owned(),
                found: "a RocksDB database".to_owned(),
            });
        }

        let mut sync_options = WriteOptions::default();
        sync_options.set_sync(true);
        return db
            .put_opt(FORMAT_KEY, Marker::of(layout).encode(), &sync_options)
            .map_err(engine_error);
    };

    let Some(marker) = Marker::decode(&value) else {
        let found = String::from_utf8_lossy(&value).into_owned();
        return Err(OpenError::NotAStore { dir: dir.to_owned(), found });
    };
    check_compatible(marker, dir, layout)
}

/// Checks the store's format marker against `layout`. Fails if the store belongs to another kind of
/// daemon, or has a newer format than this binary supports.
pub(crate) fn check_compatible(
    marker: Marker,
    dir: &Path,
    layout: &Layout,
) -> Result<(), OpenError> {
    if marker.kind != layout.kind {
        return Err(OpenError::OtherKind {
            dir: dir.to_owned(),
            found_daemon: marker.kind,
            expected_daemon: layout.kind,
        });
    }
    if marker.version > layout.version {
        return Err(OpenError::NewerFormat {
            dir: dir.to_owned(),
            found: marker.version,
            supported: layout.version,
        });
    }
    Ok(())
}

/// Describes the process that holds the lock on `dir`. Reads `/proc/locks` instead of the lock
/// file, because closing that file would release a POSIX record lock held by this process.
pub(crate) fn lock_holder(dir: &Path) -> String {
    let holder = fs::metadata(dir.join("LOCK"))
        .ok()
        .and_then(|lock| holder_of_inode(&fs::read_to_string("/proc/locks").ok()?, lock.st_ino()));
    match holder {
        Some(pid) if pid == std::process::id() => format!("this process (pid {pid})"),
        Some(pid) => match fs::read_to_string(format!("/proc/{pid}/comm")) {
            Ok(name) => format!("process {pid} ({})", name.trim_end()),
            Err(_) => format!("process {pid}"),
        },
        None => "another process".to_owned(),
    }
}

/// Returns the pid that holds a POSIX write lock on `inode`. `locks` is the text of `/proc/locks`,
/// whose lines look like `1: POSIX  ADVISORY  WRITE 4711 fe:00:1048602 0 EOF`. Lines of processes
/// that only wait for a lock have `->` after the first field, and are skipped.
fn holder_of_inode(locks: &str, inode: u64) -> Option<u32> {
    let inode = inode.to_string();
    locks.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [_, "POSIX", _, "WRITE", pid, file, ..] = fields.as_slice() else { return None };
        if file.rsplit(':').next() != Some(inode.as_str()) {
            return None;
        }
        pid.parse().ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_holder_is_found_by_inode() {
        let locks = "1: FLOCK  ADVISORY  WRITE 10 fe:00:77 0 EOF\n\
                     2: POSIX  ADVISORY  READ 11 fe:00:77 0 EOF\n\
                     3: -> POSIX  ADVISORY  WRITE 12 fe:00:77 0 EOF\n\
                     3: POSIX  ADVISORY  WRITE 13 fe:00:77 0 EOF\n";
        assert_eq!(holder_of_inode(locks, 77), Some(13));
        assert_eq!(holder_of_inode(locks, 7), None);
    }

    #[test]
    fn recognises_files_of_interrupted_creation() {
        for name in [
            "LOCK",
            "MANIFEST-000001",
            "000001.dbtmp",
            "LOG.old.17",
            "OPTIONS-000007",
            "000004.log",
        ] {
            assert!(is_left_by_creation(name), "{name}");
        }
        for name in ["notes.txt", "etc", "CURRENTLY"] {
            assert!(!is_left_by_creation(name), "{name}");
        }
    }
}
