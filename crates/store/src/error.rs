//! Errors of the store, one type per kind of operation.

use std::path::{Path, PathBuf};
use std::sync::Arc;

/// RocksDB's error message. Kept as the source of the store's errors, for logging.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct EngineError(Arc<str>);

impl From<rocksdb::Error> for EngineError {
    fn from(error: rocksdb::Error) -> Self {
        Self(Arc::from(error.into_string()))
    }
}

#[cfg(any(test, feature = "simulated"))]
impl EngineError {
    pub(crate) fn simulated(text: &str) -> Self {
        Self(text.into())
    }
}

/// Failure to open a store. The messages name the directory and, where possible, the remedy.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(
        "store directory {dir} is a file, not a directory; specify a directory or move the file \
         away"
    )]
    NotADirectory { dir: PathBuf },

    #[error(
        "directory {dir} contains {found:?} but no Mezzo store; use an empty directory or a \
         directory that Mezzo created"
    )]
    NotAStore { dir: PathBuf, found: String },

    #[error("store {dir} is in use by {holder}; stop that process or use another directory")]
    Locked { dir: PathBuf, holder: String },

    #[error(
        "store directory {dir} is not writable by this user; correct its owner and mode (drwx for \
         this user), or remove its write protection (chattr -i)"
    )]
    Denied { dir: PathBuf },

    #[error(
        "store directory {dir} is on a file system that is mounted read-only; remount it writable \
         or use another directory"
    )]
    ReadOnly { dir: PathBuf },

    #[error(
        "no space left on the file system of store directory {dir}; free some space and start \
         this process again"
    )]
    OutOfSpace { dir: PathBuf },

    #[error(
        "store {dir} has format {found}, written by a newer Mezzo; this version reads formats up \
         to {supported}: use the newer binary"
    )]
    NewerFormat { dir: PathBuf, found: u32, supported: u32 },

    #[error(
        "store {dir} belongs to a Mezzo {found_daemon}, not to a Mezzo {expected_daemon}; use the \
         {expected_daemon}'s own directory"
    )]
    OtherKind { dir: PathBuf, found_daemon: String, expected_daemon: &'static str },

    #[error(
        "store {dir} belongs to the cluster or agent with id {found_owner:?}, not to \
         {expected_owner:?}; use the directory that belongs to {expected_owner:?}"
    )]
    OtherOwner { dir: PathBuf, found_owner: String, expected_owner: String },

    #[error(
        "store {dir} is damaged; run `mezzo {kind} repair` to see which records can be recovered, \
         or restore the store from a backup, which loses all later changes"
    )]
    Damaged {
        dir: PathBuf,
        kind: &'static str,
        #[source]
        source: EngineError,
    },

    #[error(
        "the write-ahead log of store {dir} is damaged at byte {offset} of {log}, which affects \
         records that were already synced; run `mezzo {kind} repair` to see which records can be \
         recovered, or restore the store from a backup, which loses all later changes"
    )]
    DamagedLog { dir: PathBuf, kind: &'static str, log: String, offset: u64 },

    #[error("store directory {dir} cannot be used")]
    Directory {
        dir: PathBuf,
        #[source]
        source: std::io::Error,
    },

    #[error("store {dir} cannot be opened")]
    Engine {
        dir: PathBuf,
        #[source]
        source: EngineError,
    },

    #[error("the sync thread of store {dir} cannot be started")]
    Thread {
        dir: PathBuf,
        #[source]
        source: std::io::Error,
    },
}

/// Failure to write a batch. Afterwards the store rejects all writes until it is reopened. A full
/// disk alone is not an error: writes wait for space.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    #[error(
        "too many writes to store {dir} are waiting in memory, because its file system is full, or \
         its disk is too slow; free some space there or repair the disk, and start this process \
         again"
    )]
    QueueOverflow { dir: PathBuf },

    #[error(
        "store directory {dir} was removed, replaced or unmounted while this process was using \
         it; restore the directory and start this process again"
    )]
    Gone { dir: PathBuf },

    #[error(
        "the file system of store {dir} became read-only, as happens after a disk failure; check the \
         kernel's log (dmesg), remount it writable and start this process again"
    )]
    ReadOnly {
        dir: PathBuf,
        #[source]
        source: EngineError,
    },

    #[error(
        "store {dir} could not be written; see the kernel's log (dmesg) for a disk failure, \
         repair the disk, and start this process again"
    )]
    Failed {
        dir: PathBuf,
        #[source]
        source: EngineError,
    },

    /// The disk has space again, but the store must be reopened. RocksDB usually recovers by itself
    /// from a full disk, but not from an exceeded quota or a lack of inodes.
    #[error(
        "store {dir} ran out of disk space or quota; space is available again, so start this \
         process again to reopen the store"
    )]
    Reopen { dir: PathBuf },

    /// An earlier write or sync failed.
    #[error(
        "store {dir} rejects writes because an earlier write failed; fix the cause of that \
         failure, then restart this process"
    )]
    Refusing {
        dir: PathBuf,
        #[source]
        first_error: Box<WriteError>,
    },
}

impl WriteError {
    /// Classifies an out-of-space error, which is temporary. Returns `None` for other errors.
    pub(crate) fn out_of_space(error: &rocksdb::Error) -> Option<OutOfSpace> {
        OutOfSpace::of(error.as_ref())
    }

    pub(crate) fn from_engine(dir: PathBuf, error: rocksdb::Error) -> Self {
        let cause = Cause::of(&error);
        let source = EngineError::from(error);
        match cause {
            Cause::ReadOnly => Self::ReadOnly { dir, source },
            // When the file system becomes read-only, writes in progress fail with EIO instead of
            // EROFS. Detect that case by trying to create a file.
            Cause::Other if turned_read_only(&dir) => Self::ReadOnly { dir, source },
            _ => Self::Failed { dir, source },
        }
    }
}

/// Returns whether creating a file in `dir` fails with EROFS. Checking the mount flags would not
/// work: when ext4 turns read-only after an error, it leaves those flags unchanged.
fn turned_read_only(dir: &Path) -> bool {
    let probe = dir.join("probe");
    match std::fs::File::create(&probe) {
        Ok(_) => {
            // Ignore a failure to remove the probe file; a leftover file is harmless.
            let _ = std::fs::remove_file(&probe);
            false
        }
        Err(error) => error.kind() == std::io::ErrorKind::ReadOnlyFilesystem,
    }
}

/// A read failed because of a disk error or a bad checksum.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("store {dir} could not be read")]
pub struct ReadError {
    pub dir: PathBuf,
    #[source]
    pub source: EngineError,
}

impl OpenError {
    pub(crate) fn from_engine(dir: PathBuf, kind: &'static str, error: rocksdb::Error) -> Self {
        match Cause::of(&error) {
            Cause::Locked => {
                let holder = crate::open::lock_holder(&dir);
                Self::Locked { dir, holder }
            }
            Cause::Denied => Self::Denied { dir },
            Cause::ReadOnly => Self::ReadOnly { dir },
            Cause::OutOfSpace => Self::OutOfSpace { dir },
            Cause::Damaged => Self::Damaged { dir, kind, source: error.into() },
            Cause::Other => Self::Engine { dir, source: error.into() },
        }
    }

    pub(crate) fn from_io(dir: PathBuf, source: std::io::Error) -> Self {
        use std::io::ErrorKind;
        match source.kind() {
            ErrorKind::PermissionDenied => Self::Denied { dir },
            ErrorKind::ReadOnlyFilesystem => Self::ReadOnly { dir },
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Self::OutOfSpace { dir },
            ErrorKind::NotADirectory => Self::NotADirectory { dir },
            _ => Self::Directory { dir, source },
        }
    }
}

/// The kind of an out-of-space error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OutOfSpace {
    /// The file system is full.
    Space,
    /// The quota of the user, project or subvolume is exceeded.
    Quota,
}

impl OutOfSpace {
    fn of(text: &str) -> Option<Self> {
        // The texts that `strerror` returns for ENOSPC and EDQUOT.
        let messages =
            [("No space left on device", Self::Space), ("Disk quota exceeded", Self::Quota)];
        messages
            .into_iter()
            .find_map(|(message, out_of_space)| text.contains(message).then_some(out_of_space))
    }

    /// Classifies the text of an error, and takes `suspected` if the text only refers to an earlier
    /// error.
    ///
    /// RocksDB repeats its first error for all later writes. If a sync overtakes the append that
    /// has hit the full disk, the first error is that of the sync, which names no cause.
    pub(crate) fn of_repeated(text: &str, suspected: Option<Self>) -> Option<Self> {
        if text.contains("Writer has previous error") { suspected } else { Self::of(text) }
    }
}

/// Causes of RocksDB errors that have a dedicated message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    Locked,
    Denied,
    ReadOnly,
    OutOfSpace,
    Damaged,
    Other,
}

impl Cause {
    /// Classifies an error by its text, which ends with `strerror`'s message. The text is the only
    /// source, because RocksDB's C interface does not pass on the detailed error code
    /// (`Status::SubCode`).
    fn of(error: &rocksdb::Error) -> Self {
        let text = error.as_ref();
        let has = |part: &str| text.contains(part);
        // RocksDB has two messages for a locked store: the first if this process holds the lock,
        // the second if another process does.
        if has("lock hold by current process")
            || has("While lock file") && has("temporarily unavailable")
        {
            Self::Locked
        } else if OutOfSpace::of(text).is_some() {
            Self::OutOfSpace
        } else if has("Permission denied") || has("Operation not permitted") {
            Self::Denied
        } else if has("Read-only file system") {
            Self::ReadOnly
        } else if error.kind() == rocksdb::ErrorKind::Corruption {
            Self::Damaged
        } else {
            Self::Other
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_full_disk_and_exceeded_quota_are_temporary() {
        let classify = |errno: nix::errno::Errno| {
            let error = std::io::Error::from(errno);
            OutOfSpace::of(&format!("IO error: While appending to file: /data/000004.log: {error}"))
        };
        use nix::errno::Errno;
        assert_eq!(classify(Errno::ENOSPC), Some(OutOfSpace::Space));
        assert_eq!(classify(Errno::EDQUOT), Some(OutOfSpace::Quota));
        for errno in [Errno::EIO, Errno::EROFS, Errno::ESTALE, Errno::EACCES] {
            assert_eq!(classify(errno), None, "{errno}");
        }
    }

    #[test]
    fn error_without_a_cause_is_temporary_only_on_a_full_disk() {
        let full = Some(OutOfSpace::Space);
        let without_cause = "IO error: Writer has previous error.";
        assert_eq!(OutOfSpace::of_repeated(without_cause, full), full);
        assert_eq!(OutOfSpace::of_repeated(without_cause, None), None);
        assert_eq!(OutOfSpace::of_repeated("IO error: Input/output error", full), None);
    }
}
