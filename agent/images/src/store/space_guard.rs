//! Frees disk space for a pull while its data arrives.
//!
//! The sizes in manifests and tar headers are claims of an untrusted registry. If they decided, a pull of a few bytes could
//! evict the images of all other frameworks.

use std::io::{self, BufRead, ErrorKind, Read};

use super::ImageStore;

/// Bytes that may be written between two looks at the free space.
const STEP_BYTES: u64 = 1 << 20;

/// Keeps the disk's headroom free during one download, or while one layer is unpacked.
pub(crate) struct SpaceGuard<'a> {
    store: &'a ImageStore,
    /// Bytes that may be written before the next look at the free space.
    granted_bytes: u64,
}

/// An archive that fails with [`ErrorKind::StorageFull`] when there is no space left to unpack it.
pub(crate) struct GuardedArchive<'a> {
    guard: SpaceGuard<'a>,
    archive: &'a mut dyn BufRead,
    /// Bytes that were consumed since the last call of the guard.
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
