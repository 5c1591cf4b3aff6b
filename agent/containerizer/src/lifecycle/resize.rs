//! Resizes the container of a running task. Unlike the update of an executor, a resize never
//! succeeds in part.

use std::sync::Arc;

use mezzo_agent_container::{Resize, Size};
use mezzo_telemetry::chain;
use mezzo_types::ContainerId;

use super::update::UpdateError;
use crate::Container;
use crate::isolators::{BoxError, ContainerDemand};
use crate::shared::Shared;

/// Applies the new size, or restores the old size and fails. Idempotent.
pub(super) async fn resize(
    shared: Arc<Shared>,
    id: ContainerId,
    Resize { from, to }: Resize,
) -> Result<(), BoxError> {
    tracing::info!(resources = %to.resources, "resizing a container");
    let container = shared.containers.get(&id).ok_or(UpdateError::Removed)?;
    let old = with_size(&container, from)?;
    let new = with_size(&container, to)?;

    let result = apply(&shared, &new).await;
    if result.is_ok() {
        mezzo_fault_points::hit!("agent.resize.applied");
        shared.containers.insert(new);
    } else {
        restore(&shared, &old).await;
    }
    result
}

async fn apply(shared: &Shared, container: &Container) -> Result<(), BoxError> {
    // Plugins come first here: memory that the task takes while a plugin hangs could not be taken
    // back.
    shared.config.plugins.update(container.id.as_str(), &container.demand.resources).await?;
    shared.isolators.shrink(container)?;
    mezzo_fault_points::hit!("agent.resize.shrunk");
    Ok(shared.isolators.update(container).await?)
}

/// Goes on after a failure, so that as much as possible is restored.
async fn restore(shared: &Shared, container: &Container) {
    let shrunk = shared.isolators.shrink(container);
    let updated = shared.isolators.update(container).await.map_err(BoxError::from);
    // After a failure, the plugin learns the size from `Synchronize`.
    let _ = shared.config.plugins.update(container.id.as_str(), &container.demand.resources).await;
    if let Err(error) = shrunk.and(updated) {
        tracing::warn!(
            error = chain(&*error).to_string(),
            "could not restore the size of a container"
        );
    }
}

fn with_size(container: &Container, size: Size) -> Result<Container, BoxError> {
    let ContainerDemand { resources, cpus, mem, .. } =
        ContainerDemand::new(size.resources, &size.limits)?;
    let demand = ContainerDemand { resources, cpus, mem, ..container.demand.clone() };
    Ok(Container { demand, ..container.clone() })
}
