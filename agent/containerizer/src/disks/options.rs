//! Settings of disk isolation.

use std::time::Duration;

use mezzo_agent_disk::Reserve;

/// Settings of [`Disks`](super::Disks).
#[derive(Clone, Copy, Debug)]
pub struct DiskOptions {
    /// Limit containers and persistent volumes to their `disk`. Usage is measured in any case.
    pub enforce: bool,
    /// Time between two measurements of a container that is not idle.
    pub interval: Duration,
    /// Space to keep free on the file systems of the work directory.
    pub reserve: Reserve,
}

impl Default for DiskOptions {
    fn default() -> Self {
        DiskOptions { enforce: true, interval: Duration::from_secs(5), reserve: Reserve::Automatic }
    }
}
