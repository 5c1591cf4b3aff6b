//! Containers, images and resource providers of an agent.

use super::Agent;
use crate::error::OperatorError;
use crate::v1;
use crate::v1::agent::{Call, call, response};

/// Commands of the v1 operator API. For a task's input and output, see [`Agent::session`].
///
/// # Errors
/// All methods return [`OperatorError`] if the connection is lost or the agent refuses the call.
/// Status 501 means that the agent does not implement the call.
impl Agent {
    /// Launches a standalone container, or a nested container if the id has a parent.
    pub async fn launch_container(
        &self,
        launch: call::LaunchContainer,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::LaunchContainer as i32),
            launch_container: Some(launch),
            ..Default::default()
        })
        .await
    }

    /// Sends a signal to a container. The default is SIGKILL.
    pub async fn kill_container(
        &self,
        container_id: v1::ContainerId,
        signal: Option<i32>,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::KillContainer as i32),
            kill_container: Some(call::KillContainer { container_id, signal }),
            ..Default::default()
        })
        .await
    }

    /// Removes the files and state of a terminated container.
    pub async fn remove_container(
        &self,
        container_id: v1::ContainerId,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::RemoveContainer as i32),
            remove_container: Some(call::RemoveContainer { container_id }),
            ..Default::default()
        })
        .await
    }

    /// Starts a local resource provider on the agent.
    pub async fn add_resource_provider(
        &self,
        info: v1::ResourceProviderInfo,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::AddResourceProviderConfig as i32),
            add_resource_provider_config: Some(call::AddResourceProviderConfig { info }),
            ..Default::default()
        })
        .await
    }

    /// Restarts a resource provider with a new configuration.
    pub async fn update_resource_provider(
        &self,
        info: v1::ResourceProviderInfo,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::UpdateResourceProviderConfig as i32),
            update_resource_provider_config: Some(call::UpdateResourceProviderConfig { info }),
            ..Default::default()
        })
        .await
    }

    /// Marks a resource provider as permanently gone.
    pub async fn mark_resource_provider_gone(
        &self,
        resource_provider_id: v1::ResourceProviderId,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::MarkResourceProviderGone as i32),
            mark_resource_provider_gone: Some(call::MarkResourceProviderGone {
                resource_provider_id,
            }),
            ..Default::default()
        })
        .await
    }

    /// Removes the cached images that no container uses, except the given images.
    pub async fn prune_images(
        &self,
        except: impl IntoIterator<Item = v1::Image>,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::PruneImages as i32),
            prune_images: Some(call::PruneImages { excluded_images: except.into_iter().collect() }),
            ..Default::default()
        })
        .await
    }

    /// Stops the resource provider of this type and name.
    pub async fn remove_resource_provider(
        &self,
        kind: impl Into<String>,
        name: impl Into<String>,
    ) -> Result<(), OperatorError> {
        let remove = call::RemoveResourceProviderConfig { r#type: kind.into(), name: name.into() };
        self.execute(Call {
            r#type: Some(call::Type::RemoveResourceProviderConfig as i32),
            remove_resource_provider_config: Some(remove),
            ..Default::default()
        })
        .await
    }

    /// Waits for a container to terminate and returns its exit status.
    pub async fn wait_container(
        &self,
        container_id: v1::ContainerId,
    ) -> Result<response::WaitContainer, OperatorError> {
        let answer = self
            .invoke(Call {
                r#type: Some(call::Type::WaitContainer as i32),
                wait_container: Some(call::WaitContainer { container_id }),
                ..Default::default()
            })
            .await?;
        self.required_field("WAIT_CONTAINER", "wait_container", answer.wait_container)
    }

    pub(super) async fn execute(&self, call: Call) -> Result<(), OperatorError> {
        self.invoke(call).await.map(drop)
    }
}
