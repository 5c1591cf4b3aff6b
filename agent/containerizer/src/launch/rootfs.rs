//! Specifies the root file system of a container with an image, with the files and devices that it
//! gets from the host.
//!
//! Unlike in Docker, `/`, `/etc` and `/mnt` are always directories of root with the mode 0755, and
//! `/dev/mqueue` and `/dev/console` are missing. Message queues and terminals work without them. An
//! image's `LABEL` is not read, because a task's labels steer routing, and an image is untrusted.

use std::path::Path;

use mezzo_agent_accounting::Devices;
use mezzo_agent_container::{Mount, MountSource, Rootfs, SANDBOX_IN_IMAGE, path_bytes};
use mezzo_agent_images::Image;
use mezzo_types::{ContainerId, ContainerRequest};

use crate::host::device_node::nodes_of;
use crate::isolators::IsolationPlan;
use crate::provisioner::Provisioner;

/// Adds the root file system to `plan`.
pub(super) fn add(
    provisioner: &Provisioner,
    id: &ContainerId,
    request: &ContainerRequest,
    image: &Image,
    network_files: Vec<Mount>,
    plan: &mut IsolationPlan,
) {
    let process = &mut plan.process;
    let directory = request.overrides.working_dir.as_ref().unwrap_or(&image.config().working_dir);
    let directory =
        if directory.is_empty() && !request.is_docker { SANDBOX_IN_IMAGE } else { directory };
    process.rootfs = Some(Rootfs {
        overlay: provisioner.root_overlay(id, image),
        read_only: request.read_only_root,
        working_directory: path_bytes(Path::new("/").join(directory)),
        privileged: request.privileged,
        links: std::mem::take(&mut plan.driver.links),
        host_cgroups: request.host_cgroup_namespace,
    });

    // These mounts come first, so that the task's own volumes cover them.
    process.mounts.extend(declared_volumes(image));
    process.mounts.extend(network_files);
    process.mounts.append(&mut plan.driver.mounts);
    if let Devices::Only(devices) = &plan.grant.devices {
        for node in nodes_of(devices).into_iter().map(path_bytes) {
            if process.mounts.iter().all(|mount| mount.target != node) {
                process.mounts.push(Mount::new(node.clone(), MountSource::Device(node), false));
            }
        }
    }
}

/// Appends the task's `volumes`, which are sorted parents first. An anonymous volume shows only the
/// image, so the network files, driver files and devices below it are moved behind it.
pub(super) fn add_volumes(mounts: &mut Vec<Mount>, volumes: Vec<Mount>) {
    let is_anonymous = |mount: &Mount| matches!(mount.source, Some(MountSource::RootfsPath(_)));
    for volume in volumes {
        let mut covered = Vec::new();
        if is_anonymous(&volume) {
            covered.extend(mounts.extract_if(.., |mount| {
                let rest = mount.target.strip_prefix(&volume.target[..]);
                matches!(rest, Some([b'/', ..])) && !is_anonymous(mount)
            }));
        }
        mounts.push(volume);
        mounts.append(&mut covered);
    }
}

/// Returns the anonymous volumes of the image's `VOLUME` lines.
fn declared_volumes(image: &Image) -> impl Iterator<Item = Mount> {
    let paths = image.config().volumes.iter().map(|path| Path::new("/").join(path));
    paths.map(path_bytes).map(|path| Mount::new(path.clone(), MountSource::RootfsPath(path), false))
}
