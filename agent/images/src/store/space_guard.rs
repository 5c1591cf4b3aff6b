//! Frees disk space for a pull while its data arrives.
//!
//! Space is freed only for bytes that have really arrived, because an untrusted registry can
//! declare any size in manifests and tar headers. Otherwise a pull of a few bytes could evict the
//! images of all other frameworks.

use std::io::{self, ErrorKind};

use super::ImageStore;

/// Number of bytes that may be written between two checks of the free disk space.
const STEP_BYTES: u64 = 1 << 20;

/// Checks the free disk space during one download, or while one layer is unpacked. Runs garbage
/// collection when the free space falls below the configured `disk_headroom`.
pub(crate) struct SpaceGuard<'a> {
    store: &'a ImageStore,
    /// Number of bytes that may be written before the free disk space is checked again.
    granted_bytes: u64,
    /// Space to leave free in addition to the reserve of pulls.
    spared_bytes: u64,
}

impl<'a> SpaceGuard<'a> {
    pub(crate) fn new(store: &'a ImageStore) -> Self {
        SpaceGuard { store, granted_bytes: 0, spared_bytes: 0 }
    }

    /// Returns a guard for data that garbage collection cannot remove, and that must therefore
    /// leave the agent's reserve free.
    pub(crate) fn for_kept_data(store: &'a ImageStore) -> Self {
        SpaceGuard { store, granted_bytes: 0, spared_bytes: store.disk_reserve_bytes }
    }

    /// Makes room for `bytes`, by removing unused images if necessary. Fails with
    /// [`ErrorKind::StorageFull`] if that is not enough.
    pub(crate) fn take(&mut self, bytes: u64) -> io::Result<()> {
        if bytes > self.granted_bytes {
            self.granted_bytes = bytes.max(STEP_BYTES);
            let fits = self.store.ensure_free_space(self.granted_bytes, self.spared_bytes);
            if !fits.map_err(io::Error::other)? {
                return Err(ErrorKind::StorageFull.into());
            }
        }
        self.granted_bytes -= bytes;
        Ok(())
    }
}
