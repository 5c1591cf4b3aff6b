//! Sets up all file systems of a container, in its mount namespace.

use std::fmt::Display;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use mezzo_agent_container::{HOST_ID_OF_ROOT, ProcessSpec};
use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::unistd::write;

use crate::child::errno_of;
use crate::confinement::protect_proc;
use crate::failure::{Failure, Step};
use crate::launch::ExecPlan;
use crate::mounts::{OpenMount, Owners, create_link, path};
use crate::overlay::Overlays;
use crate::rootfs::NewRoot;

/// Mounts the image, the volumes and the kernel's file systems, and hides what the container must
/// not see.
///
/// The working directory must be the sandbox. Afterwards it is the working directory of the
/// command.
pub(crate) fn set_up(plan: &ExecPlan) -> Result<(), Failure> {
    let ExecPlan { spec, files, confinement, .. } = plan;
    let user_namespace = files.user_namespace.as_ref().map(AsFd::as_fd);
    let root = if spec.user_namespace { HOST_ID_OF_ROOT } else { 0 };
    let owners = Owners { user: (spec.uid, spec.gid), root };

    let mut overlays = Overlays::new(user_namespace);
    let mut volumes = Vec::new();
    for mount in &spec.mounts {
        let opened = OpenMount::new(mount, &mut overlays, user_namespace, owners);
        volumes.push(opened.map_err(|error| volume_failure(plan, path(&mount.target), &error))?);
    }
    let attach_volumes = |volumes: &[OpenMount<'_>]| -> Result<(), Failure> {
        for volume in volumes {
            volume.attach(owners).map_err(|error| volume_failure(plan, volume.target(), &error))?;
        }
        for volume in volumes {
            volume.finish().map_err(|error| volume_failure(plan, volume.target(), &error))?;
        }
        Ok(())
    };

    let Some(rootfs) = &spec.rootfs else {
        for mount in &spec.replaced_files {
            OpenMount::new(mount, &mut overlays, None, owners)
                .and_then(|file| file.cover_host_file())
                .map_err(|error| volume_failure(plan, path(&mount.target), &error))?;
        }
        if spec.pid_namespace {
            mount_proc(spec)?;
        }
        mount_shared_memory(spec)?;
        if let Some(confinement) = confinement {
            confinement.apply().map_err(failed_at(Step::Confinement))?;
        }
        return attach_volumes(&volumes);
    };

    let new_root = NewRoot::open(rootfs, &mut overlays, !spec.ipc_namespace)
        .map_err(failed_at(Step::Image))?;
    new_root.enter(plan.devices.as_ref(), owners).map_err(failed_at(Step::Rootfs))?;
    mount_shared_memory(spec)?;
    for link in &rootfs.links {
        create_link(link, owners).map_err(|errno| {
            print_error(plan, format_args!("cannot create {:?}: {errno}", path(&link.path)));
            Failure::new(Step::Rootfs, errno)
        })?;
    }

    for volume in &mut volumes {
        volume
            .open_in_rootfs(owners)
            .map_err(|error| volume_failure(plan, volume.target(), &error))?;
    }
    attach_volumes(&volumes)?;

    // A nested pid namespace gets its `/proc` later. A mount of init's `/proc` must not exist below
    // it, because the command could reach init through a working directory in that mount.
    if !spec.has_separate_init() {
        mount_proc(spec)?;
    }
    new_root
        .enter_working_directory(owners)
        .map_err(|errno| Failure::new(Step::Directory, errno))?;
    new_root.finish().map_err(|errno| Failure::new(Step::Rootfs, errno))
}

/// Mounts the `/proc` of this process's pid namespace. In an unprivileged image, its host-wide
/// parts are read-only.
pub(crate) fn mount_proc(spec: &ProcessSpec) -> Result<(), Failure> {
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some("proc"), "/proc", Some("proc"), flags, None::<&str>)
        .map_err(|errno| Failure::new(Step::Proc, errno))?;
    if spec.rootfs.as_ref().is_some_and(|rootfs| !rootfs.privileged) {
        protect_proc().map_err(failed_at(Step::Confinement))?;
    }
    Ok(())
}

/// Mounts a private `/dev/shm`. Files in the host's `/dev/shm` would keep using memory after the
/// container ends.
fn mount_shared_memory(spec: &ProcessSpec) -> Result<(), Failure> {
    if !spec.ipc_namespace {
        return Ok(());
    }

    let options = match spec.shm_bytes {
        0 => "mode=1777".to_owned(),
        bytes => format!("mode=1777,size={bytes}"),
    };
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    match mount(Some("shm"), "/dev/shm", Some("tmpfs"), flags, Some(options.as_str())) {
        // The host has no `/dev/shm`, so there is no shared directory to replace with a private
        // one.
        Err(Errno::ENOENT) => Ok(()),
        mounted => mounted.map_err(|errno| Failure::new(Step::SharedMemory, errno)),
    }
}

/// Returns the [`Failure`] for a volume that could not be mounted. Also writes the volume's path
/// and the error to the command's stderr, because a [`Failure`] cannot hold a path.
fn volume_failure(plan: &ExecPlan, target: &Path, error: &io::Error) -> Failure {
    let hint = match errno_of(error) {
        Errno::EINVAL => "; if the volume is a file, its path must not be a directory",
        _ => "",
    };
    print_error(plan, format_args!("cannot mount the volume at {target:?}: {error}{hint}"));
    Failure::new(Step::Volume, errno_of(error))
}

/// Writes a line to the command's stderr.
pub(crate) fn print_error(plan: &ExecPlan, message: impl Display) {
    let [_, _, stderr] = &plan.files.stdio;
    // Ignore a write error: the launch failure still reaches the launcher through the status pipe.
    let _ = write(stderr, format!("mezzo: {message}\n").as_bytes());
}

fn failed_at(step: Step) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::new(step, errno_of(&error))
}
