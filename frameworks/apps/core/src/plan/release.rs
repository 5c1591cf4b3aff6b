//! The part of a plan that becomes a numbered release.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::project::{Origin, ReleaseKind, Stay};
use mezzo_apps_model::{PathId, Timestamp};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default)]
pub(crate) struct ReleasePlan {
    pub kind: ReleaseKind,
    pub author: Option<String>,
    pub message: Option<String>,
    pub began_at: Option<Timestamp>,
    /// See [`Request::waits`].
    pub waits: bool,
    pub origin: Option<Origin>,
    pub reaction: Reaction,
    /// True if the apps get new releases only to replace their instances.
    pub is_restart: bool,
    /// The project of a file or a return. In other changes, each app counts for its own project.
    pub project: Option<PathId>,
    /// The apps of that file or return, including the unchanged apps.
    pub named: BTreeSet<PathId>,
    /// The apps that are removed when the release has succeeded.
    pub pruned: BTreeSet<PathId>,
    /// True if the plan adds or withdraws such a removal.
    pub changes_pruning: bool,
    pub returns_to: Option<u64>,
    pub stayed: BTreeMap<PathId, Stay>,
    pub warnings: Vec<String>,
}

/// The effect of an app's failure on its release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) enum Reaction {
    /// The app follows its own `onFailure`, and the other apps continue.
    #[default]
    Alone,
    Return,
    Pause,
}
