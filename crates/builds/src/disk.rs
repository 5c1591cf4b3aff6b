//! The shares of an agent's disk on which the builder, the agent and the app scheduler agree.

use std::time::Duration;

/// Time for which an agent may remove the images that the app scheduler has called expendable. A
/// scheduler that cannot reach the agent cannot report a rollback to such an image.
pub const EXPENDABLE_LEASE: Duration = Duration::from_secs(120);

/// Number of expendable images that the scheduler names at once. It names more as they give way.
pub const EXPENDABLE_IMAGES_MAX: usize = 256;
/// Number of different images of current definitions that the scheduler names with them.
pub const NEEDED_IMAGES_MAX: usize = 4096;

/// Enough for the context, the steps and the compressed layers of a large build.
const WORKING_ROOM_MAX: u64 = 10 << 30;

/// Returns the space beyond the agent's reserve that old releases leave free for the next build or
/// pull. Larger work makes the agent free more, but can write faster than the agent deletes.
pub fn working_room(disk_bytes: u64) -> u64 {
    (disk_bytes / 10).min(WORKING_ROOM_MAX)
}

/// Returns the default size of a role's build cache.
pub fn cache_share(disk_bytes: u64) -> u64 {
    disk_bytes / 5
}

/// Returns the default size of a team's built images. Those that run take at least as much again.
pub fn image_share(disk_bytes: u64) -> u64 {
    disk_bytes / 2
}
