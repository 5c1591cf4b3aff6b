//! The dependencies and volumes with which an app or job has completed.

use mezzo_apps_model::PathId;
use serde::{Deserialize, Serialize};

use crate::VolumeId;

/// The app that has completed, and its direct and indirect dependencies.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct CompletionInputs {
    pub parts: Vec<AppInputs>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct AppInputs {
    pub app: PathId,
    pub code: String,
    /// The lineages of the volumes, which a move does not change.
    pub volumes: Vec<VolumeId>,
}
