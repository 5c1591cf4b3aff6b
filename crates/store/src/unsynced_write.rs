//! An unsynced write whose writer chooses the thread that syncs it.

use std::fmt;

use crate::error::WriteError;
use crate::group_commit::Callback;
use crate::store::Store;
use crate::ticket::Ticket;

/// A handle to a batch that [`Store::write_unsynced`](crate::Store::write_unsynced) has written but
/// not synced. If the handle is dropped, the batch becomes durable with the store's next sync.
#[must_use = "the write is durable only after `wait` has returned `Ok`"]
pub struct UnsyncedWrite {
    backend: Backend,
}

enum Backend {
    Rocks {
        store: Store,
        ticket: Ticket,
        /// The callback that completes `ticket` after the sync. `None` once a sync has been
        /// requested.
        callback: Option<Callback>,
    },
    #[cfg(any(test, feature = "simulated"))]
    Simulated(crate::simulated::Disk),
}

impl UnsyncedWrite {
    pub(crate) fn new(store: Store, ticket: Ticket, callback: Option<Callback>) -> Self {
        Self { backend: Backend::Rocks { store, ticket, callback } }
    }

    #[cfg(any(test, feature = "simulated"))]
    pub(crate) fn simulated(disk: crate::simulated::Disk) -> Self {
        Self { backend: Backend::Simulated(disk) }
    }

    /// Starts syncing the batch on the store's sync thread and returns `true`. That thread calls
    /// `on_synced` after the sync; `on_synced` must not block or panic. Returns `false` and does
    /// nothing if the batch is still queued in memory because the disk is full or slow.
    pub fn begin(&mut self, on_synced: impl FnOnce() + Send + 'static) -> bool {
        match &mut self.backend {
            Backend::Rocks { store, callback, .. } => {
                let Some(callback) = callback.take() else { return false };
                store.group().schedule_sync(Box::new(move |outcome| {
                    callback(outcome);
                    on_synced();
                }));
                true
            }
            #[cfg(any(test, feature = "simulated"))]
            Backend::Simulated(_) => false,
        }
    }

    /// Waits until the write is durable. Unless [`begin`](Self::begin) was called, the calling
    /// thread syncs for all waiters, which saves two context switches. On a full disk, blocks until
    /// there is space.
    pub fn wait(self) -> Result<(), WriteError> {
        match self.backend {
            Backend::Rocks { store, ticket, callback } => {
                if let Some(callback) = callback {
                    store.group().sync_on_this_thread(callback);
                }
                ticket.wait()
            }
            #[cfg(any(test, feature = "simulated"))]
            Backend::Simulated(disk) => disk.sync(),
        }
    }
}

impl fmt::Debug for UnsyncedWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UnsyncedWrite").finish_non_exhaustive()
    }
}
