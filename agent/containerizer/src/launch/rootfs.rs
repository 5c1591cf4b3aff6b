//! Specifies the root file system of a container with an image, with the files and devices that it gets from the host.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use mezzo_agent_accounting::Devices;
use mezzo_agent_container::{Mount, MountSource, Rootfs, SANDBOX_IN_IMAGE, path_bytes};
use mezzo_agent_images::Image;
use mezzo_types::{ContainerId, ContainerRequest};

use crate::host::device_node::nodes_of;
use crate::isolators::IsolationPlan;
use crate::provisioner::{NETWORK_FILES, ProvisionError, Provisioner, create_error};

/// Length of the default host name of a container with its own network. As in Docker, the host name is the beginning of
/// the container id.
const HOSTNAME_LENGTH: usize = 12;

const LOOPBACK_HOSTS: &str = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n";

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
    let directory = if directory.is_empty() { SANDBOX_IN_IMAGE } else { directory };
    process.rootfs = Some(Rootfs {
        overlay: provisioner.root_overlay(id, image),
        read_only: request.read_only_root,
        working_directory: path_bytes(Path::new("/").join(directory)),
        privileged: request.privileged,
    });

    if request.no_network {
        process.hostname.get_or_insert_with(|| id.as_str().chars().take(HOSTNAME_LENGTH).collect());
    }
    for target in NETWORK_FILES {
        let source =
            match generated_content(target, process.hostname.as_deref(), request.no_network) {
                Some(content) => write(&provisioner.create_directory(id)?, target, &content)?,
                None => target.into(),
            };
        // If the host lacks the file, skip the mount. The container then sees the empty file that is the mount point.
        if let Ok(source) = source.canonicalize() {
            let source = Some(MountSource::Path(path_bytes(source)));
            process.mounts.push(Mount {
                target: target.into(),
                read_only: true,
                source,
                source_inode: 0,
            });
        }
    }

    if let Devices::Only(devices) = &plan.grant.devices {
        process.mounts.extend(nodes_of(devices).into_iter().map(path_bytes).map(|node| Mount {
            target: node.clone(),
            read_only: false,
            source: Some(MountSource::Device(node)),
            source_inode: 0,
        }));
    }
    Ok(())
}

/// Returns the content of one of the [`NETWORK_FILES`], or `None` if the host's file is right for the container.
fn generated_content(path: &str, hostname: Option<&str>, has_own_network: bool) -> Option<String> {
    let hostname = hostname?;
    match path {
        "/etc/hostname" => Some(format!("{hostname}\n")),
        "/etc/hosts" => {
            let host_file = (!has_own_network).then(|| fs::read_to_string(path).ok()).flatten();
            let entries = host_file.as_deref().unwrap_or(LOOPBACK_HOSTS).trim_end();
            Some(format!("{entries}\n127.0.0.1\t{hostname}\n"))
        }
        // The remaining file is `/etc/resolv.conf`. Leave it empty for a container with its own network, which has only
        // a loopback interface and can reach no name server.
        _ => has_own_network.then(String::new),
    }
}

fn write(directory: &Path, target: &str, content: &str) -> Result<PathBuf, ProvisionError> {
    let path = directory.join(Path::new(target).file_name().unwrap_or_default());
    fs::write(&path, content)
        .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o644)))
        .map_err(create_error(&path))?;
    Ok(path)
}
