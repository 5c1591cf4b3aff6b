//! Validation of pods: executors of type DEFAULT.

use mezzo_proto::v1;
use mezzo_types::{ContainerRequest, NetworkMode};

use crate::refusal::{Refusal, invalid};

/// Validates the command and the container of a pod. Returns the pod's network, whose host ports
/// the caller must check.
pub(super) fn check(executor: &v1::ExecutorInfo) -> Result<NetworkMode, Refusal> {
    let id = &executor.executor_id.value;
    if executor.command.is_some() {
        return Err(invalid!(
            "executor '{id}' has type DEFAULT and a 'command': remove the command to run a pod, or set type to CUSTOM"
        ));
    }

    let request = ContainerRequest::parse(executor.container.as_ref())
        .map_err(|error| invalid!("pod '{id}': {error}"))?;
    let setting = if request.image.is_some() {
        "an image"
    } else if !request.volumes.is_empty() {
        "container.volumes"
    } else if request.is_root_equivalent() {
        "a setting that is equivalent to root"
    } else {
        return Ok(request.network);
    };
    Err(invalid!(
        "pod '{id}' has {setting}, but a pod has no process: set this in the containers of its tasks"
    ))
}
