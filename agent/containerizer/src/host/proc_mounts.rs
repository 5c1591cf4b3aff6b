//! Finds the host's mounts of procfs outside of `/proc`, such as the one in a chroot.
//!
//! These mounts show the processes of all containers. Through `PID/cwd` and `PID/environ`, a task
//! could read the sandboxes and secrets of other tasks of the same user, so the agent hides the
//! mounts from tasks.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use parking_lot::Mutex;

use super::mount_table::{MOUNT_TABLE, mounts};

/// The additional mounts of procfs. Reads the mount table again only after it has changed.
#[derive(Debug)]
pub(crate) struct ProcMounts {
    table: File,
    /// The mount points, or `None` if the table must be read again.
    cache: Mutex<Option<Vec<PathBuf>>>,
}

impl ProcMounts {
    pub(crate) fn open() -> io::Result<ProcMounts> {
        Ok(ProcMounts { table: File::open(MOUNT_TABLE)?, cache: Mutex::default() })
    }

    /// Returns the current mount points. Blocks briefly.
    pub(crate) fn mount_points(&self) -> io::Result<Vec<PathBuf>> {
        let mut cache = self.cache.lock();
        // The kernel reports `POLLPRI` once after each change of the table.
        let mut poll_fds = [PollFd::new(self.table.as_fd(), PollFlags::POLLPRI)];
        let is_unchanged = poll(&mut poll_fds, PollTimeout::ZERO) == Ok(0);
        let mount_points = match cache.take() {
            Some(mount_points) if is_unchanged => mount_points,
            _ => self.read()?,
        };
        Ok(cache.insert(mount_points).clone())
    }

    /// Returns whether a recursive bind mount of `path`, which has no symbolic links, would show
    /// processes of the host. Other parts of procfs, such as `/proc/sys`, do not.
    pub(crate) fn shows_processes(&self, path: &Path) -> io::Result<bool> {
        let is_pid = |name: &OsStr| name.as_encoded_bytes().iter().all(u8::is_ascii_digit);
        let mut mount_points = self.mount_points()?.into_iter().chain(["/proc".into()]);
        Ok(mount_points.any(|mount_point| {
            let first_name =
                path.strip_prefix(&mount_point).ok().and_then(|rest| rest.iter().next());
            mount_point.starts_with(path) || first_name.is_some_and(is_pid)
        }))
    }

    fn read(&self) -> io::Result<Vec<PathBuf>> {
        let mut file = &self.table;
        let mut table = Vec::new();
        file.rewind()?;
        file.read_to_end(&mut table)?;
        let procfs_mounts = mounts(&table).filter(|mount| mount.kind == "proc");
        let mount_points = procfs_mounts.map(|mount| mount.mount_point);
        Ok(mount_points.filter(|path| !path.starts_with("/proc")).collect())
    }
}
