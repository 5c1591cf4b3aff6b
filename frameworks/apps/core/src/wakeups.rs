//! The waits that a change may have ended.

use std::collections::BTreeSet;

use mezzo_apps_model::PathId;

/// A part only names whom to wake. The scheduler acts on that before the round ends.
#[derive(Default)]
pub(crate) struct Wakeups {
    /// The apps to examine again.
    pub apps: BTreeSet<PathId>,
    /// The roles that may now have a use for offers that they have declined.
    pub roles: BTreeSet<String>,
    /// True if that holds for the role of each waiting app.
    pub all_waiting: bool,
}

impl Wakeups {
    pub fn add_app(&mut self, app: &PathId) {
        self.apps.insert(app.clone());
    }

    pub fn add_role(&mut self, role: &str) {
        self.roles.insert(role.to_owned());
    }

    pub fn is_empty(&self) -> bool {
        self.apps.is_empty() && self.roles.is_empty() && !self.all_waiting
    }
}
