//! The id of a deployment.

use std::fmt;

use mezzo_types::Uuid16;
use serde::{Deserialize, Serialize};

/// The id of a deployment, written as a UUID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DeploymentId(pub(crate) [u8; 16]);

impl DeploymentId {
    /// Parses a UUID.
    pub fn parse(text: &str) -> Option<DeploymentId> {
        Uuid16::parse(text).map(|uuid| DeploymentId(uuid.0))
    }
}

impl fmt::Display for DeploymentId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        Uuid16(self.0).fmt(formatter)
    }
}
