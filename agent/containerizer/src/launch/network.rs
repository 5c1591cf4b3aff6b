//! Adds a container's network to its launch: the namespace, the host name, environment variables
//! and `/etc` files.
//!
//! In its own namespace, any user can listen on ports below 1024, and use ICMP sockets. A task in
//! an image cannot open raw sockets, so its `ping` must support ICMP sockets.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mezzo_agent_container::{ContainerSpec, Mount, MountSource, path_bytes};
use mezzo_agent_images::Image;
use mezzo_types::{ContainerId, DnsRequest};
use parking_lot::Mutex;

use super::executor::namespace_variables;
use super::network_files::{NetworkFiles, RESOLV_CONF};
use super::prepare::{Services, ValidatedLaunch};
use crate::ContainerizerConfig;
use crate::isolators::IsolationPlan;
use crate::networks::OwnNetwork;
use crate::provisioner::{NETWORK_FILES, ProvisionError, create_error};

/// Length of the default host name of a container with its own network. As in Docker, the host name
/// is the beginning of the container id.
const HOSTNAME_LENGTH: usize = 12;

/// Makes the container's process join `network`.
pub(super) fn join(
    config: &ContainerizerConfig,
    spec: &ContainerSpec,
    network: &OwnNetwork,
    plan: &mut IsolationPlan,
) {
    let id = spec.container_id.as_str();
    plan.network_namespace = Some(Arc::clone(&network.namespace));
    plan.grant.resolver = network.resolver();
    plan.process.join_network = true;
    plan.process.hostname.get_or_insert_with(|| id.chars().take(HOSTNAME_LENGTH).collect());

    let mut addresses =
        network.attachment.interfaces.iter().flat_map(|interface| &interface.addresses);
    let address = addresses.next().copied().unwrap_or([127, 0, 0, 1].into());
    let mut variables = vec![("MESOS_CONTAINER_IP", address.to_string())];
    if let Some((endpoint, settings)) = network.attachment.api.zip(config.networks.as_ref()) {
        variables.extend(namespace_variables(spec, endpoint, &settings.executor_key.tokens(id)));
    }
    plan.environment.extend(variables.into_iter().map(|(name, value)| (name.to_owned(), value)));
}

/// Writes the container's [`NETWORK_FILES`], and returns their mounts.
pub(super) fn file_mounts(
    Services { config, provisioner, .. }: &Services<'_>,
    id: &ContainerId,
    launch: &ValidatedLaunch,
    hostname: Option<&str>,
) -> Result<Vec<Mount>, ProvisionError> {
    let (image, _) = launch.split_images();
    let files = NetworkFiles {
        hostname,
        dns: &launch.request.dns,
        attachment: launch.network.as_ref().map(|network| &network.attachment),
        host_nameserver: config.host_nameserver,
        uses_musl: image.is_some_and(|image| uses_musl(&provisioner.images().layers_dir(), image)),
    };
    let is_common =
        files.attachment.is_none() && !files.uses_musl && *files.dns == DnsRequest::default();

    let mut mounts = Vec::new();
    for target in NETWORK_FILES {
        let source = match files.content(target) {
            Some(content) if is_common && target == RESOLV_CONF => {
                store(&config.runtime_dir, target, &content, write_shared)?.canonicalize().ok()
            }
            Some(content) => {
                Some(store(&provisioner.create_directory(id)?, target, &content, write)?)
            }
            None if image.is_some() => fs::canonicalize(target).ok(),
            None => None,
        };
        // If the host lacks the file, skip the mount. The container then sees the empty file that
        // is the mount point.
        if let Some(source) = source {
            mounts.push(Mount::new(target, MountSource::Path(path_bytes(source)), true));
        }
    }
    Ok(mounts)
}

fn uses_musl(layers_dir: &Path, image: &Image) -> bool {
    let loader = format!("ld-musl-{}.so.1", std::env::consts::ARCH);
    image.layers().iter().any(|layer| {
        // A link would lead to the host's files.
        let directory = layers_dir.join(format!("{layer}/lib"));
        !directory.is_symlink() && directory.join(&loader).symlink_metadata().is_ok()
    })
}

fn store(
    directory: &Path,
    target: &str,
    content: &str,
    write: fn(&Path, &str) -> io::Result<()>,
) -> Result<PathBuf, ProvisionError> {
    let path = directory.join(Path::new(target).file_name().unwrap_or_default());
    write(&path, content).map_err(create_error(&path))?;
    Ok(path)
}

fn write(path: &Path, content: &str) -> io::Result<()> {
    fs::write(path, content)?;
    fs::set_permissions(path, Permissions::from_mode(0o644))
}

/// Updates the file that most containers on the host's network share, which saves each launch a
/// directory and a file. The file is changed in place, so that running containers see the change
/// too.
fn write_shared(path: &Path, content: &str) -> io::Result<()> {
    static WRITING: Mutex<()> = Mutex::new(());
    let _guard = WRITING.lock();
    match fs::read_to_string(path) {
        Ok(current) if current == content => Ok(()),
        _ => write(path, content),
    }
}
