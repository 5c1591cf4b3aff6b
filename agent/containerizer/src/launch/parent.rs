//! Finds the parent of a nested container, and the network that the container joins.

use std::sync::Arc;

use mezzo_agent_container::{ContainerSpec, LaunchStage, limit_owner};
use mezzo_types::{ContainerId, ContainerRequest};

use super::LaunchError;
use super::inheritance::Inheritance;
use super::prepare::invalid_task;
use crate::Container;
use crate::networks::OwnNetwork;
use crate::shared::Shared;

/// The container in which a new container is nested.
pub(super) struct Parent {
    pub(super) container: Arc<Container>,
    /// `None` if the parent is a pod. The master has authorized the settings of its tasks.
    pub(super) inheritance: Option<Inheritance>,
}

/// Creates the network of a top-level container. For a nested container, waits for the parent
/// instead, and copies its network and host name to `request`. Cancel-safe.
pub(super) async fn join(
    shared: &Shared,
    spec: &ContainerSpec,
    request: &mut ContainerRequest,
) -> Result<(Option<Parent>, Option<OwnNetwork>), LaunchError> {
    let Some(id) = spec.container_id.parent() else {
        request.check_top_level().map_err(invalid_task)?;
        return Ok((None, shared.networks.attach(&shared.config, spec, request).await?));
    };

    let parent = match limit_owner(spec.container_id.as_str()) {
        Some(_) => running(shared, &id, request).await?,
        None => pod(shared, &id, request).await?,
    };
    let network = shared.networks.join(&shared.config, &parent.container);
    let network = network.map_err(LaunchError::at_stage(LaunchStage::Network))?;
    request.network = network.as_ref().map(OwnNetwork::mode).unwrap_or_default();
    Ok((Some(parent), network))
}

async fn pod(
    shared: &Shared,
    id: &ContainerId,
    request: &mut ContainerRequest,
) -> Result<Parent, LaunchError> {
    request.check_in_pod().map_err(invalid_task)?;
    let pod = shared.pods.wait(id).await;
    let (pod, container) = pod.zip(shared.containers.get(id)).ok_or_else(|| not_running(id))?;
    request.hostname = request.hostname.take().or(pod.hostname);
    Ok(Parent { container, inheritance: None })
}

async fn running(
    shared: &Shared,
    id: &ContainerId,
    request: &mut ContainerRequest,
) -> Result<Parent, LaunchError> {
    let container = shared.containers.get(id).ok_or_else(|| not_running(id))?;
    let process = container.process.ok_or_else(|| not_running(id))?;
    let context = shared.read_context(id).await.map_err(|error| LaunchError {
        stage: LaunchStage::Task,
        message: format!(
            "could not read the user and restrictions of the parent container: {error}; \
             launch its task again"
        ),
    })?;
    let inheritance =
        Inheritance::new(&container, process, context, request).map_err(invalid_task)?;
    Ok(Parent { container, inheritance: Some(inheritance) })
}

fn not_running(id: &ContainerId) -> LaunchError {
    let message = format!("the parent container '{id}' could not start, or has ended");
    LaunchError { stage: LaunchStage::Task, message }
}
