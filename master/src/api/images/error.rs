//! The failures of a call.

use mezzo_master_core::Refusal;
use mezzo_proto::v1::master::PrepareImageResponse;
use mezzo_proto::v1::master::prepare_image_response::Outcome;

use super::link::{VOLUMES_BYTES_MAX, VOLUMES_MAX};

#[derive(Debug, thiserror::Error)]
pub(super) enum PrepareError {
    #[error(
        "role '{role}' already waits for {count} images; try again when these calls have ended"
    )]
    Busy { role: String, count: usize },
    #[error("no agent is connected; check the agents with `mezzo status`")]
    NoAgent,
    #[error("agent {0} is disconnected; check it with `mezzo status`")]
    NotConnected(String),
    #[error(transparent)]
    Login(Refusal),
    #[error("no agent answered in time; check the agents with `mezzo status`")]
    Silent,
    #[error("agent {0} stopped answering during the download; try again")]
    Interrupted(String),
    #[error("an agent answered with a malformed digest; check the agents' logs")]
    MalformedDigest,
    #[error(
        "the image declares more than {VOLUMES_MAX} volumes, or their paths have more than \
         {VOLUMES_BYTES_MAX} bytes; use an image with fewer VOLUME lines"
    )]
    TooManyVolumes,
    /// A failure that an agent has reported.
    #[error("{message}")]
    Reported { outcome: Outcome, message: String },
}

impl PrepareError {
    pub(super) fn outcome(&self) -> Outcome {
        match self {
            Self::NoAgent | Self::Silent | Self::MalformedDigest => Outcome::NoAnswer,
            Self::Busy { .. } | Self::Login(_) | Self::NotConnected(_) | Self::Interrupted(_) => {
                Outcome::Unavailable
            }
            Self::TooManyVolumes => Outcome::Refused,
            Self::Reported { outcome, .. } => *outcome,
        }
    }
}

impl From<PrepareError> for PrepareImageResponse {
    fn from(error: PrepareError) -> Self {
        Self { outcome: error.outcome().into(), message: error.to_string(), ..Self::default() }
    }
}
