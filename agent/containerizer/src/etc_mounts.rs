//! Keeps the [`NETWORK_FILES`] of containers without an image in place.
//!
//! Such a container sees the host's `/etc`, with its own files mounted over the host's. When a
//! program such as a DHCP client replaces or deletes a host file, the kernel drops the mounts on
//! that file in all namespaces. The agent then mounts the files again. A private `/etc` would need
//! no repair, but would hide new users and certificates from tasks.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mezzo_agent_sys::{
    MountRestriction, PidFd, attach_mount_at, copy_mount, forbid_at, in_mount_namespace,
    is_rootless, seal_read_only,
};
use mezzo_types::ContainerId;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat2};
use nix::sys::inotify::{AddWatchFlags, InotifyEvent};
use nix::sys::stat::{fstat, lstat};
use tokio::task;

use crate::Process;
use crate::provisioner::NETWORK_FILES;
use crate::sandbox::changes::AsyncInotify;
use crate::shared::Shared;

/// Restores the mounts that were lost while the agent was down, and then after each replacement of
/// a host file.
pub(crate) async fn keep(shared: Arc<Shared>) {
    // A rootless agent mounts nothing.
    if !is_rootless()
        && let Err(error) = watch(&shared).await
    {
        tracing::warn!(
            %error,
            "could not watch /etc, so tasks without an image lose the cluster's DNS if the host \
             replaces /etc/resolv.conf; raise the limits in fs.inotify, and restart the agent"
        );
    }
}

async fn watch(shared: &Arc<Shared>) -> io::Result<()> {
    let inotify = AsyncInotify::open()?;
    inotify.add(&File::open("/etc")?, AddWatchFlags::IN_CREATE | AddWatchFlags::IN_MOVED_TO)?;

    let mut pending = shared.containers.ids();
    loop {
        if !pending.is_empty() {
            let shared = Arc::clone(shared);
            pending = task::spawn_blocking(move || restore_all(&shared, pending)).await?;
        }
        tokio::select! {
            replaced = next_replacement(&inotify) => {
                replaced?;
                pending = shared.containers.ids();
            }
            () = shared.containers.next_start(), if !pending.is_empty() => {}
        }
    }
}

/// Waits until one of the host's files may be new. Cancel-safe.
async fn next_replacement(inotify: &AsyncInotify) -> io::Result<()> {
    let is_relevant = |event: &InotifyEvent| match &event.name {
        Some(name) => NETWORK_FILES.iter().any(|file| Path::new(file).ends_with(name)),
        // The queue has overflowed.
        None => true,
    };

    let mut is_replaced = false;
    while !is_replaced {
        let mut events = inotify.next().await?;
        while !events.is_empty() {
            is_replaced |= events.iter().any(is_relevant);
            events = inotify.read_pending()?;
        }
    }
    Ok(())
}

/// Restores the files of the running containers among `ids`. Returns the containers that have no
/// process, because a container that is still starting may have lost its mounts too.
fn restore_all(shared: &Shared, ids: Vec<ContainerId>) -> Vec<ContainerId> {
    let mut starting = Vec::new();
    for id in ids {
        let Some(container) = shared.containers.get(&id) else { continue };
        if container.has_image() || container.demand.is_pod {
            continue;
        }
        let Some(process) = container.process else {
            starting.push(id);
            continue;
        };

        if let Err(error) = restore(shared, &id, process) {
            tracing::warn!(container = %id, %error, "could not restore a container's files in /etc");
        }
    }
    starting
}

fn restore(shared: &Shared, id: &ContainerId, process: Process) -> io::Result<()> {
    let Some(pidfd) = process.open()? else { return Ok(()) };
    if !has_own_mounts(process) {
        return Ok(());
    }

    let mut outcome = Ok(());
    for target in NETWORK_FILES.map(Path::new) {
        let Some(source) = source_of(shared, id, target) else { continue };
        if is_covered(process, &source, target) {
            continue;
        }
        match cover(&pidfd, &source, target) {
            // The host's file is gone, and its return is another event.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) if error.raw_os_error() == Some(Errno::ESRCH as i32) => break,
            result => outcome = outcome.and(result),
        }
    }
    outcome
}

/// Returns whether a mount in the namespace of `process` stays invisible to the agent and the host.
/// The agent may have been restarted in another namespace than the host's.
fn has_own_mounts(process: Process) -> bool {
    let namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/mnt")).ok();
    let own = namespace(&process.pid.to_string());
    own.is_some() && own != namespace("thread-self") && own != namespace("1")
}

/// Returns the file that the launch has written for `target`: the container's own, or else the
/// shared file.
fn source_of(shared: &Shared, id: &ContainerId, target: &Path) -> Option<PathBuf> {
    let name = target.file_name()?;
    let own = shared.provisioner.directory_of(id).join(name);
    let common = shared.config.host_nameserver.map(|_| shared.config.runtime_dir.join(name));
    [own].into_iter().chain(common).find(|path| path.exists())
}

/// Returns whether `process` certainly sees `source` at `target`. Unlike [`cover`], this needs no
/// thread in the container's namespace.
fn is_covered(process: Process, source: &Path, target: &Path) -> bool {
    let identity = |path: &Path| lstat(path).map(|status| (status.st_dev, status.st_ino));
    let inside = format!("/proc/{}/root{}", process.pid, target.display());
    identity(Path::new(&inside)).is_ok_and(|seen| identity(source) == Ok(seen))
}

/// Mounts `source` read-only at `target`, if the container sees the host's file there. So mounts
/// never pile up, and a task cannot direct the mount to another file.
fn cover(process: &PidFd, source: &Path, target: &Path) -> io::Result<()> {
    let mount_point = in_mount_namespace(process.as_fd(), || Ok(open_path(target)?))?;
    let seen = fstat(&mount_point)?;
    let host_file = lstat(target)?;
    if (seen.st_dev, seen.st_ino) != (host_file.st_dev, host_file.st_ino) {
        return Ok(());
    }
    let mount = copy_mount(open_path(source)?.as_fd())?;
    forbid_at(mount.as_fd(), MountRestriction::Privileges)?;
    seal_read_only(mount.as_fd())?;
    in_mount_namespace(process.as_fd(), || attach_mount_at(mount.as_fd(), mount_point.as_fd()))
}

/// Opens a file, or a symbolic link itself.
fn open_path(path: &Path) -> Result<OwnedFd, Errno> {
    let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC);
    openat2(AT_FDCWD, path, how.resolve(ResolveFlag::RESOLVE_NO_MAGICLINKS))
}
