//! The result of an inspection.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::PathId;
use mezzo_proto::v1::agent::VolumeChanges;

/// Limits on the parts of an agent's answer, which become part of a stored message.
const PATHS_MAX: usize = 5;
const TEXT_CHARS_MAX: usize = 120;

/// The reason why the volumes of an app do not count as unchanged.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum InspectionObstacle {
    #[error("changed since it started: {0}")]
    Changes(String),
    #[error("the agent cannot tell what has changed, because {0}")]
    Doubt(String),
    #[error("the agent did not tell in time what has changed")]
    Silence,
    #[error("changes in external volumes and host paths are unknown")]
    Unmanaged,
    #[error("not all of its tasks were watched for changes")]
    UnknownTasks,
    #[error("{0} shares a volume, and may have changed it for an earlier attempt")]
    Partner(PathId),
    #[error("it keeps running, and may still write")]
    Running,
    #[error("its tasks did not stop in time")]
    NoStop,
}

impl InspectionObstacle {
    /// Returns `None` if the agent has found the volumes unchanged.
    pub(super) fn of(changes: &VolumeChanges) -> Option<InspectionObstacle> {
        let VolumeChanges { paths, has_more, doubt, .. } = changes;
        if paths.is_empty() {
            return (!doubt.is_empty()).then(|| InspectionObstacle::Doubt(printable(doubt)));
        }

        let list = Vec::from_iter(paths.iter().take(PATHS_MAX).map(|path| printable(path)));
        let rest = if *has_more || paths.len() > PATHS_MAX { " and more" } else { "" };
        Some(InspectionObstacle::Changes(list.join(", ") + rest))
    }
}

/// The apps whose volumes are unchanged, and the reasons against other apps. Without an inspection,
/// both are empty.
#[derive(Default)]
pub(crate) struct InspectionFindings {
    unchanged: BTreeSet<PathId>,
    reasons: BTreeMap<PathId, String>,
}

impl InspectionFindings {
    /// Adds an app, with the obstacle of that app or of an app that shares its volumes.
    pub(super) fn insert(&mut self, id: &PathId, obstacle: Option<(&PathId, &InspectionObstacle)>) {
        let Some((origin, obstacle)) = obstacle else {
            self.unchanged.insert(id.clone());
            return;
        };

        let prefix = if origin == id { String::new() } else { format!("shared with {origin}; ") };
        self.reasons.insert(id.clone(), format!("{prefix}{obstacle}"));
    }

    pub fn is_unchanged(&self, id: &PathId) -> bool {
        self.unchanged.contains(id)
    }

    pub fn unchanged(&self) -> impl Iterator<Item = &PathId> {
        self.unchanged.iter()
    }

    /// Returns the reason against an app in parentheses, after a space, or else nothing.
    pub fn suffix(&self, id: &PathId) -> String {
        self.reasons.get(id).map(|reason| format!(" ({reason})")).unwrap_or_default()
    }
}

/// Shortens a text, and replaces its control characters. A task chooses the names of its files.
fn printable(text: &str) -> String {
    let shown = text.chars().take(TEXT_CHARS_MAX);
    let rest = text.chars().nth(TEXT_CHARS_MAX).map(|_| '…');
    shown
        .map(|character| if character.is_control() { '?' } else { character })
        .chain(rest)
        .collect()
}
