//! The image store. It consists of files on disk (layers, downloads and cached files), a database
//! with their records, and an index in memory.
//!
//! A *lease* is a clone of an item's `Arc`, and protects the item from garbage collection. The
//! index holds one `Arc` of each item and hands out clones only under its lock. An item with a
//! reference count of one is therefore unused, and stays unused until the lock is released.
//!
//! Records are written under the same lock, so that they change in the same order as the index.
//! They are synced only after the lock is released, so no thread waits for the disk while it holds
//! the lock.

mod blobs;
mod catalog;
mod collection;
mod directories;
mod error;
mod files;
mod index;
mod layers;
mod leases;
mod paths;
mod records;
mod recovery;
mod removal;
mod retention;
mod room;
mod space_guard;
mod space_source;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use mezzo_store::Store;
use parking_lot::{Condvar, Mutex};

pub(crate) use blobs::{Blob, BlobFile, Origin};
pub use catalog::ImageSummary;
pub(crate) use catalog::{Access, Reader};
pub use collection::PruneSummary;
pub(crate) use error::is_disk_full;
pub use error::{CacheError, RemoveError, StoreError};
pub use files::CachedFile;
pub(crate) use layers::Layer;
pub(crate) use paths::{KEPT_DIR, LAYERS_DIR, Space, delete, list_directory, sync_directory};
pub use retention::Recent;
pub(crate) use space_guard::SpaceGuard;
pub use space_source::{SpaceSource, StoreUsage};

use crate::kept::KeptStore;
use crate::reference::Reference;
use index::Index;
use paths::Paths;
use retention::Retention;

pub(crate) struct ImageStore {
    /// The built images. They share the disk, and the lock that keeps other processes out.
    pub(crate) kept: KeptStore,
    paths: Paths,
    records: Store,
    index: Mutex<Index>,
    /// Signals that a key was removed from [`Index::filling`].
    filled: Condvar,
    /// Allows only one garbage collection at a time. Two concurrent collections would each try to
    /// free the full amount of missing space, and so remove too much.
    collecting: Mutex<()>,
    /// Generates the directory names of layers. Layers have their own counter to keep these names
    /// short, because the options of an overlay mount list them all.
    layer_numbers: Counter,
    /// Generates the numbers in the file names of blobs and cached files.
    file_numbers: Counter,
    retention: Retention,
    /// See [`ImagesConfig::disk_reserve_bytes`](crate::ImagesConfig::disk_reserve_bytes).
    disk_reserve_bytes: u64,
    space_source: Option<Arc<dyn SpaceSource>>,
    opened_at: Instant,
    excluded: Vec<Reference>,
}

/// Generates numbers that serve as file and directory names. A number is not reused while the store
/// is open, because a power loss can undo the deletion of a layer's database record. If the number
/// had been reused, the restored record would point to the directory of a different layer.
#[derive(Default)]
struct Counter {
    highest: AtomicU64,
}

impl Counter {
    fn next(&self) -> u64 {
        self.highest.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn advance_past(&self, used: u64) {
        self.highest.fetch_max(used, Ordering::Relaxed);
    }
}
