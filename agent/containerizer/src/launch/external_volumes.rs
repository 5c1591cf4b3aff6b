//! The launch step that lets plugins mount a container's external volumes on the host.

use std::path::PathBuf;
use std::sync::Arc;

use mezzo_agent_container::{ContainerSpec, LaunchStage};
use mezzo_telemetry::chain;
use mezzo_types::ContainerRequest;

use super::LaunchError;
use crate::volumes::ExternalVolumes;

/// Returns the volumes' paths on the host, in the order of [`ContainerRequest::external_volumes`].
pub(super) async fn attach(
    volumes: &Arc<ExternalVolumes>,
    spec: &ContainerSpec,
    request: &ContainerRequest,
) -> Result<Vec<PathBuf>, LaunchError> {
    let mut paths = Vec::new();
    for (_, volume) in request.external_volumes() {
        let attached = volumes.attach(&spec.container_id, paths.len(), &spec.role(), volume).await;
        paths.push(attached.map_err(|error| LaunchError {
            stage: LaunchStage::Sandbox,
            message: format!(
                "could not mount the volume '{}' of the driver '{}': {}",
                volume.name,
                volume.driver,
                chain(&error)
            ),
        })?);
    }
    Ok(paths)
}
