//! The error of all launch steps.

use std::error::Error;

use mezzo_agent_container::{ContainerEvent, LaunchStage};
use mezzo_telemetry::chain;
use mezzo_types::ContainerId;
use tokio::task::JoinError;

/// A failed launch, with a message for the framework.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LaunchError {
    pub(crate) stage: LaunchStage,
    pub(crate) message: String,
}

impl LaunchError {
    /// Logs the failure in the caller's span, and returns its event.
    pub(crate) fn report(self, container: &ContainerId) -> ContainerEvent {
        let LaunchError { stage, message } = self;
        tracing::warn!(%stage, error = message, "could not launch a container");
        ContainerEvent::LaunchFailed { container: container.clone(), stage, message }
    }

    pub(crate) fn at_stage<E: Error>(stage: LaunchStage) -> impl Fn(E) -> LaunchError {
        move |error| LaunchError { stage, message: chain(&error).to_string() }
    }

    pub(super) fn cancelled() -> LaunchError {
        LaunchError { stage: LaunchStage::Launch, message: "the launch was cancelled".to_owned() }
    }
}

impl From<JoinError> for LaunchError {
    fn from(error: JoinError) -> Self {
        LaunchError {
            stage: LaunchStage::Task,
            message: format!("internal error of the agent during the launch: {error}"),
        }
    }
}
