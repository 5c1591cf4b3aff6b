//! Frees disk space for a pull while its data arrives.
//!
//! Space is freed only for bytes that have really arrived, because an untrusted registry can declare any size in
//! manifests and tar headers. Otherwise a pull of a few bytes could evict the images of all other frameworks.

use std::io::{self, BufRead, ErrorKind, Read};

use super::ImageStore;

/// Number of bytes that may be written between two checks of the free disk space.
const STEP_BYTES: u64 = 1 << 20;

/// Checks the free disk space during one download, or while one layer is unpacked. Runs garbage collection when the
/// free space falls below the configured `disk_headroom`.
pub(crate) struct SpaceGuard<'a> {
    store: &'a ImageStore,
    /// Number of bytes that may be written before the free disk space is checked again.
    granted_bytes: u64,
}

/// An archive that fails with [`ErrorKind::StorageFull`] when there is no space left to unpack it.
pub(crate) struct GuardedArchive<'a> {
    guard: SpaceGuard<'a>,
    archive: &'a mut dyn BufRead,
    /// Number of bytes read from `archive` that have not been passed to `SpaceGuard::take` yet.
    consumed_bytes: u64,
}

impl<'a> SpaceGuard<'a> {
    pub(crate) fn new(store: &'a ImageStore) -> Self {
        SpaceGuard { store, granted_bytes: 0 }
    }

    /// Makes room for `bytes`, by removing unused images if necessary. Fails with [`ErrorKind::StorageFull`] if that is not
    /// enough.
    pub(crate) fn take(&mut self, bytes: u64) -> io::Result<()> {
        if bytes > self.granted_bytes {
            self.granted_bytes = bytes.max(STEP_BYTES);
            if !self.store.make_room(self.granted_bytes).map_err(io::Error::other)? {
                return Err(ErrorKind::StorageFull.into());
            }
        }
        self.granted_bytes -= bytes;
        Ok(())
    }

    pub(crate) fn guard(self, archive: &'a mut dyn BufRead) -> GuardedArchive<'a> {
        GuardedArchive { guard: self, archive, consumed_bytes: 0 }
    }
}

impl BufRead for GuardedArchive<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.guard.take(std::mem::take(&mut self.consumed_bytes))?;
        self.archive.fill_buf()
    }

    fn consume(&mut self, bytes: usize) {
        self.consumed_bytes += bytes as u64;
        self.archive.consume(bytes);
    }
}

impl Read for GuardedArchive<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.fill_buf()?.read(buffer)?;
        self.consume(bytes);
        Ok(bytes)
    }
}
