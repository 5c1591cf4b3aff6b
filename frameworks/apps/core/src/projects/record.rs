//! One numbered release.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::project::{Origin, Outcome, Release, ReleaseId, ReleaseKind};
use mezzo_apps_model::{PathId, Timestamp};
use serde::{Deserialize, Serialize};

use super::Undo;
use crate::plan::Reaction;
use crate::store::{Store, Table};
use crate::tenant;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ReleaseRecord {
    pub project: PathId,
    pub release: Release,
    /// The way back to the previous stored release.
    pub undo: BTreeMap<PathId, Undo>,
    /// The time at which the author's command began, if that was before the release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began_at: Option<Timestamp>,
    /// The place from which the project was last applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    pub reaction: Reaction,
    /// True if none of the apps had worked before, so that the release has nothing to return to.
    pub is_first: bool,
    /// For the rollback of a single app, the version to which that app returns.
    pub restores: Option<Timestamp>,
    /// True until the release succeeds, returns or is replaced. A failure alone does not end it.
    pub is_open: bool,
    /// The apps that are removed after the success.
    pub pruned: BTreeSet<PathId>,
    /// The apps that have not reached their definitions under this leader.
    #[serde(skip)]
    pub pending: BTreeSet<PathId>,
}

impl ReleaseRecord {
    pub fn id(&self) -> ReleaseId {
        ReleaseId { project: self.project.clone(), number: self.release.number }
    }

    pub fn has_succeeded(&self) -> bool {
        self.release.outcome == Outcome::Succeeded
    }

    pub fn is_return(&self) -> bool {
        self.release.kind == ReleaseKind::Return
    }

    /// Returns whether a return has left more than migrations alone.
    pub fn is_partial(&self) -> bool {
        self.release.stayed.values().any(|stay| stay.needs_attention)
    }

    /// Returns whether a failure makes the release return as a whole.
    pub fn can_return(&self) -> bool {
        self.reaction == Reaction::Return && !self.is_first && !self.is_return()
    }

    pub fn save(&self, store: &mut Store) {
        store.put(Table::Projects, self.key(), self);
        self.charge(store);
    }

    pub fn charge(&self, store: &mut Store) {
        store.assign(Table::Projects, self.key(), tenant::of_group(&self.project));
    }

    pub fn delete(&self, store: &mut Store) {
        store.delete(Table::Projects, self.key());
    }

    fn key(&self) -> String {
        format!("{}@{}", self.project, self.release.number)
    }
}
