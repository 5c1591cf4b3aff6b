//! The error of all launch steps.

use std::error::Error;

use mezzo_agent_container::LaunchStage;
use mezzo_telemetry::chain;
use tokio::task::JoinError;

/// A failed launch, with a message for the framework.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LaunchError {
    pub(crate) stage: LaunchStage,
    pub(crate) message: String,
}

impl LaunchError {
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
