//! The reasons for which an operation does not succeed.

use mezzo_proto::v1::OperationState;
use mezzo_types::{ConversionError, OperationFault, Resource, Resources};

use crate::checks::PENDING_UPDATES_MAX;

/// The failure of an operation. Its message becomes the message of the operation's status.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OperationError {
    #[error("the agent is leaving the cluster")]
    Leaving,
    #[error(transparent)]
    Invalid(#[from] OperationFault),
    #[error("the operation cannot be applied to the agent's resources: {0}")]
    NotApplicable(ConversionError),
    #[error("the persistence id '{id}' is in use by another volume of role '{role}'")]
    VolumeExists { id: String, role: String },
    #[error("task '{task}' uses the persistent volume {volume}")]
    VolumeInUse { task: String, volume: Box<Resource> },
    #[error(
        "could not create the volume: too many messages from the master are waiting for this \
         operation; try again later"
    )]
    TooManyDeferred,
    #[error("the task is not running")]
    NotRunning,
    #[error("another resize of the task is pending")]
    ResizePending,
    #[error(
        "the task has {PENDING_UPDATES_MAX} unacknowledged status updates; try again when its framework has caught up"
    )]
    Backlog,
    #[error("the agent does not have {0}")]
    UnknownResources(Resources),
    /// An input has reported a full disk or failed I/O, with this message for the framework.
    #[error("{message}")]
    Host { message: String },
}

impl OperationError {
    pub(super) fn state(&self) -> OperationState {
        match self {
            Self::Leaving | Self::NotApplicable(_) => OperationState::OperationDropped,
            Self::Invalid(_) => OperationState::OperationError,
            _ => OperationState::OperationFailed,
        }
    }
}
