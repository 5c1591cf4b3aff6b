//! The roles for which the master sends offers.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{replace, take};

use mezzo_marathon_model::PathId;
use mezzo_proto::v1::OfferFilters;
use mezzo_proto::v1::offer_filters::{MinAllocatableResources, ResourceQuantities};

use crate::{Effect, calls};

/// Maximum number of alternatives in a role's minimum offer. The master checks each alternative for each agent.
const SIZES_MAX: usize = 16;

/// Suppresses each role while nothing waits for its offers. A round sends at most one SUPPRESS and one REVIVE.
#[derive(Default)]
pub(crate) struct Roles {
    /// Number of apps and releases that wait for offers, by role.
    waiting: BTreeMap<String, usize>,
    /// The framework's roles. Empty until they are sent in this subscription.
    subscribed: BTreeSet<String>,
    /// Roles to suppress or revive at the end of the round.
    changed: BTreeSet<String>,
    /// The instance sizes of the waiting apps that may preempt, by role.
    sizes: BTreeMap<String, BTreeMap<PathId, ResourceQuantities>>,
    offer_filters: BTreeMap<String, OfferFilters>,
    are_filters_stale: bool,
}

impl Roles {
    pub fn add_waiter(&mut self, role: &str) {
        *self.waiting.entry(role.to_owned()).or_default() += 1;
        self.are_filters_stale = true;
        self.revive(role);
    }

    pub fn remove_waiter(&mut self, role: &str) {
        self.are_filters_stale = true;
        match self.waiting.get_mut(role) {
            Some(count @ 2..) => *count -= 1,
            _ => self.changed.extend(self.waiting.remove_entry(role).map(|(role, _)| role)),
        }
    }

    /// Sets or removes the size for which a waiting app may preempt.
    pub fn set_size(&mut self, role: &str, app: &PathId, size: Option<ResourceQuantities>) {
        if let Some(size) = size {
            self.sizes.entry(role.to_owned()).or_default().insert(app.clone(), size);
        } else if let Some(apps) = self.sizes.get_mut(role) {
            apps.remove(app);
            if apps.is_empty() {
                self.sizes.remove(role);
            }
        }
    }

    /// Returns an update if the minimum offers have changed. It must precede the round's launches, because the master
    /// preempts again as soon as an offer is used.
    pub fn poll_filters(&mut self) -> Option<Effect> {
        if !take(&mut self.are_filters_stale) {
            return None;
        }
        // A minimum would withhold offers from the waiters without a size.
        let complete =
            self.sizes.iter().filter(|(role, apps)| self.waiting.get(*role) == Some(&apps.len()));
        let filters =
            complete.filter_map(|(role, apps)| Some((role.clone(), filters_for(apps)?))).collect();
        let before = replace(&mut self.offer_filters, filters);
        (before != self.offer_filters && !self.subscribed.is_empty()).then(|| self.update())
    }

    fn update(&self) -> Effect {
        let roles = || self.subscribed.iter().cloned();
        Effect::Roles {
            roles: roles().collect(),
            suppressed: roles().filter(|role| !self.waiting.contains_key(role)).collect(),
            offer_filters: self.offer_filters.clone(),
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
            self.subscribed.insert(default_role.to_owned());
            effects.extend([self.update()]);
        }
        suppressed.retain(|role| self.subscribed.contains(role));
        effects.extend((!suppressed.is_empty()).then(|| Effect::Call(calls::suppress(suppressed))));
        effects.extend((!revived.is_empty()).then(|| Effect::Call(calls::revive(revived))));
    }
}

/// Returns filters with the distinct sizes of `apps`, or `None` if there are too many sizes.
fn filters_for(apps: &BTreeMap<PathId, ResourceQuantities>) -> Option<OfferFilters> {
    let mut quantities = Vec::new();
    for size in apps.values() {
        if !quantities.contains(size) {
            quantities.push(size.clone());
        }
        if quantities.len() > SIZES_MAX {
            return None;
        }
    }
    Some(OfferFilters { min_allocatable_resources: Some(MinAllocatableResources { quantities }) })
}
