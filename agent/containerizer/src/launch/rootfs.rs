//! Specifies the root file system of a container with an image, with the files and devices that it gets from the host.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use mezzo_agent_accounting::Devices;
use mezzo_agent_container::{Mount, MountSource, Rootfs, SANDBOX_IN_IMAGE, path_bytes};
use mezzo_agent_images::Image;
use mezzo_types::{ContainerId, ContainerRequest, NetworkMode};

use super::network_files::generated_content;
use crate::host::device_node::nodes_of;
use crate::isolators::IsolationPlan;
use crate::provisioner::{NETWORK_FILES, ProvisionError, Provisioner, create_error};

/// Length of the default host name of a container with its own network. As in Docker, the host name is the beginning of
/// the container id.
const HOSTNAME_LENGTH: usize = 12;

/// Adds the root file system to `plan`.
pub(super) fn add(
    provisioner: &Provisioner,
    id: &ContainerId,
    request: &ContainerRequest,
    image: &Image,
    plan: &mut IsolationPlan,
) -> Result<(), ProvisionError> {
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

    if request.network != NetworkMode::Host {
        process.hostname.get_or_insert_with(|| id.as_str().chars().take(HOSTNAME_LENGTH).collect());
    }
    for target in NETWORK_FILES {
        let source = match generated_content(target, process.hostname.as_deref(), request) {
            Some(content) => write(&provisioner.create_directory(id)?, target, &content)?,
            None => target.into(),
        };
        // If the host lacks the file, skip the mount. The container then sees the empty file that is the mount point.
        if let Ok(source) = source.canonicalize() {
            process.mounts.push(Mount::new(target, MountSource::Path(path_bytes(source)), true));
        }
    }

    process.mounts.append(&mut plan.driver.mounts);
    if let Devices::Only(devices) = &plan.grant.devices {
        for node in nodes_of(devices).into_iter().map(path_bytes) {
            if process.mounts.iter().all(|mount| mount.target != node) {
                process.mounts.push(Mount::new(node.clone(), MountSource::Device(node), false));
            }
        }
    }
    Ok(())
}

/// Appends the task's `volumes`, which are sorted parents first. An anonymous volume shows only the image, so the network
/// files, driver files and devices below it are moved behind it.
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

fn write(directory: &Path, target: &str, content: &str) -> Result<PathBuf, ProvisionError> {
    let path = directory.join(Path::new(target).file_name().unwrap_or_default());
    fs::write(&path, content)
        .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o644)))
        .map_err(create_error(&path))?;
    Ok(path)
}
