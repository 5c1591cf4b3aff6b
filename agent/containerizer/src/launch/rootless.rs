//! Refuses the containers that an agent without root cannot create.

use mezzo_agent_container::ContainerSpec;
use mezzo_types::{ContainerError, ContainerRequest, NetworkMode};

const NEEDS_ROOT: &str = "it needs an agent that runs as root; start `mezzo dev` with sudo";

/// Accepts only a plain command. Call it before any image is pulled.
pub(super) fn check(
    spec: &ContainerSpec,
    request: &ContainerRequest,
) -> Result<(), ContainerError> {
    let settings = [
        ("an image", request.image.is_some()),
        ("a pod", spec.is_pod()),
        ("a mounted volume or secret file", !request.volumes.is_empty()),
        ("a shared URI", spec.has_shared_uris()),
        ("a network of its own", request.network != NetworkMode::Host),
        ("a host name", request.hostname.is_some()),
        ("a limit on disk I/O", !request.io_limits.is_unlimited()),
        ("a privileged container", request.privileged),
    ];
    match settings.into_iter().find(|(_, is_requested)| *is_requested) {
        Some((setting, _)) => Err(ContainerError::new(setting, NEEDS_ROOT)),
        None => Ok(()),
    }
}
