//! The conditions of an app's newest release.
//!
//! A release waits for the dependencies that the same change updates or scales, for the run of a
//! dependency with `runOnDeploy`, for the end of a singleton or an app with data that the change
//! removes, for its promotion, or for a decision after a failure.
//!
//! New settings, a cancelled deployment, and the removal or rollback of a dependency end no wait. A
//! newer release takes over the waits for other apps.

use serde::{Deserialize, Serialize};

use crate::plan::Awaited;

/// The reasons why a release does not replace all instances yet. Only a promotion, a rollback or a
/// newer release overrides them.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Conditions {
    /// The releases that must be deployed first.
    pub after: Awaited,
    /// True if only the canaries may run.
    pub needs_promotion: bool,
    /// True if a run of the job must succeed.
    pub needs_run: bool,
    /// The reason why the release has failed, if it stays.
    pub failure: Option<String>,
}

impl Conditions {
    pub fn is_empty(&self) -> bool {
        *self == Conditions::default()
    }

    /// Returns whether the release may not start all its tasks.
    pub fn are_limiting(&self) -> bool {
        !self.after.is_empty() || self.needs_promotion || self.failure.is_some()
    }

    /// Returns whether the release may start its canaries, and no other instances.
    pub fn lack_only_promotion(&self) -> bool {
        self.needs_promotion && self.after.is_empty() && self.failure.is_none()
    }

    /// Ends the current wait. A release that has waited for other apps still starts with its
    /// canaries.
    pub fn promote(&mut self) {
        self.needs_promotion &= !self.after.is_empty();
        self.after.clear();
        self.failure = None;
    }
}
