//! The roles for which the master sends offers.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use crate::{Effect, calls};

/// Suppresses each role while nothing waits for its offers. A round sends at most one SUPPRESS and one REVIVE.
#[derive(Default)]
pub(crate) struct Roles {
    /// Number of apps and releases that wait for offers, by role.
    waiting: BTreeMap<String, usize>,
    /// The framework's roles. Empty until they are sent in this subscription.
    subscribed: BTreeSet<String>,
    /// Roles to suppress or revive at the end of the round.
    changed: BTreeSet<String>,
}

impl Roles {
    pub fn add_waiter(&mut self, role: &str) {
        *self.waiting.entry(role.to_owned()).or_default() += 1;
        self.revive(role);
    }

    pub fn remove_waiter(&mut self, role: &str) {
        match self.waiting.get_mut(role) {
            Some(count @ 2..) => *count -= 1,
            _ => self.changed.extend(self.waiting.remove_entry(role).map(|(role, _)| role)),
        }
    }

    /// Asks again for the resources that were declined.
    pub fn revive(&mut self, role: &str) {
        self.changed.insert(role.to_owned());
    }

    /// Forgets the roles that the master was told.
    pub fn resubscribe(&mut self) {
        self.subscribed.clear();
        self.changed.extend(self.waiting.keys().cloned());
    }

    pub fn flush(&mut self, default_role: &str, effects: &mut impl Extend<Effect>) {
        let (revived, mut suppressed): (Vec<_>, _) =
            take(&mut self.changed).into_iter().partition(|role| self.waiting.contains_key(role));
        if self.subscribed.is_empty() || revived.iter().any(|role| !self.subscribed.contains(role))
        {
            // Dropping the idle roles keeps the list short. Tasks keep running when their role is dropped.
            self.subscribed = self.waiting.keys().cloned().collect();
            let is_default_idle = self.subscribed.insert(default_role.to_owned());
            effects.extend([Effect::Roles {
                roles: self.subscribed.iter().cloned().collect(),
                suppressed: Vec::from_iter(is_default_idle.then(|| default_role.to_owned())),
            }]);
        }
        suppressed.retain(|role| self.subscribed.contains(role));
        effects.extend((!suppressed.is_empty()).then(|| Effect::Call(calls::suppress(suppressed))));
        effects.extend((!revived.is_empty()).then(|| Effect::Call(calls::revive(revived))));
    }
}
