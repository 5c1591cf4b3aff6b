//! The lock that an import or an export holds on a volume.

use mezzo_apps_model::{App, Direction, PathId, VolumeKey};

/// Keeps tasks away from a volume: all tasks during an import, and the writers during an export.
/// A lock follows from its job, and is not stored.
#[derive(Clone, Debug)]
pub(crate) struct Lock {
    pub job: PathId,
    pub direction: Direction,
    pub key: VolumeKey,
}

impl Lock {
    /// Returns `None` unless `job` transfers a volume.
    pub fn of(job: &App) -> Option<Lock> {
        let (direction, key) = job.transfer()?;
        Some(Lock { job: job.id.clone(), direction, key })
    }

    /// Returns whether the instance of `app` with this index must have no task.
    pub fn excludes(&self, app: &App, index: u32) -> bool {
        // The task of a transfer never changes the current volume.
        app.transfer().is_none()
            && app.mounts().iter().any(|mount| {
                (self.direction == Direction::Import || !mount.read_only)
                    && app.volume_key(mount, index) == self.key
            })
    }
}
