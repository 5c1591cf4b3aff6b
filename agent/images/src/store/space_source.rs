//! The store's view of the rest of the agent's disk.

use std::fmt::Debug;
use std::time::Duration;

/// The disk space that a store takes.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreUsage {
    /// The built images that the agent keeps for the cluster.
    pub kept_bytes: u64,
    /// The unpacked images and the cached files.
    pub unpacked_bytes: u64,
}

/// The owner of the other data on the disk of the store. The methods block.
pub trait SpaceSource: Debug + Send + Sync {
    /// Deletes the oldest build cache that no build has used for `idle_time`. Returns false if
    /// there is no such cache.
    fn delete_build_cache(&self, idle_time: Duration) -> bool;

    /// Notes that an image has not fit. Returns the largest users of the disk, with their remedies.
    fn report_lack_of_room(&self, store: StoreUsage) -> String;
}
