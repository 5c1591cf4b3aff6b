//! The disk of the cache. The agent cannot trim a cache that is in use, and stops a build that
//! takes the reserve. So the build itself lets the cache give way, before the agent has to act.

use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{io, thread};

use mezzo_builds::{BuilderSettings, cache_share, working_room};
use nix::sys::statvfs::statvfs;

const CHECK_INTERVAL: Duration = Duration::from_millis(50);

pub struct Disk<'a> {
    directory: &'a Path,
    reserve_bytes: u64,
    room_bytes: u64,
    /// The size that the cache may have on a disk with much free space.
    pub cache_bytes_max: u64,
}

impl<'a> Disk<'a> {
    pub fn of(directory: &'a Path, settings: &BuilderSettings) -> io::Result<Disk<'a>> {
        let disk = statvfs(directory)?;
        let disk_bytes = disk.blocks() * disk.fragment_size();

        Ok(Disk {
            directory,
            reserve_bytes: settings.disk_reserve_bytes,
            room_bytes: working_room(disk_bytes),
            cache_bytes_max: settings.cache_bytes_max.unwrap_or(cache_share(disk_bytes)),
        })
    }

    /// Returns the size to which the cache must shrink before a build, if the disk is getting full.
    /// The cache gives way earlier than the images of old releases, but keeps its latest steps.
    pub fn tighter_limit(&self, cache_bytes: impl FnOnce() -> u64) -> Option<u64> {
        let missing_bytes = self.missing_bytes(2 * self.room_bytes)?;
        Some(cache_bytes().saturating_sub(missing_bytes).max(self.room_bytes))
    }

    /// Runs `build`. Meanwhile calls `free` with the missing bytes whenever the reserve is near.
    pub fn watch<T>(&self, free: impl Fn(u64) + Send, build: impl FnOnce() -> T) -> T {
        thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    if let Some(bytes) = self.missing_bytes(self.room_bytes / 2) {
                        free(bytes);
                    }
                }
            });
            build()
        })
    }

    /// Returns the amount by which the free space falls short of the reserve and `room_bytes`.
    fn missing_bytes(&self, room_bytes: u64) -> Option<u64> {
        let disk = statvfs(self.directory).ok()?;
        let free_bytes = disk.blocks_available() * disk.fragment_size();
        self.reserve_bytes.saturating_add(room_bytes).checked_sub(free_bytes)
    }
}
