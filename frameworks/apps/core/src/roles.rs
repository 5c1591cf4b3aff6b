//! The roles for which the master sends offers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::{replace, take};

use mezzo_apps_model::PathId;
use mezzo_proto::v1::scheduler::Call;
use mezzo_toolkit::StatedDemands;
use mezzo_types::Now;

use crate::{Effect, InstanceId, calls};

/// The origin of a demand.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Waiter {
    App(PathId),
    VolumeDeletion(InstanceId),
}

/// Suppresses each role while nothing waits for its offers. A round ends with at most one SUPPRESS
/// and one REVIVE.
#[derive(Default)]
pub(crate) struct Roles {
    /// Number of apps and volume deletions that wait for offers, by role.
    waiting: BTreeMap<String, usize>,
    /// The framework's roles. Empty until they are sent in this subscription.
    subscribed: BTreeSet<String>,
    /// Roles to suppress or revive at the end of the round.
    changed: BTreeSet<String>,
    pub demands: StatedDemands<Waiter>,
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

    /// Returns the next changed list of demands. The list of a new role follows the update that
    /// adds the role.
    pub fn poll_demands(&mut self, now: Now) -> Option<Call> {
        while let Some(call) = self.demands.poll_call(now) {
            if call.demand.as_ref().is_some_and(|list| self.subscribed.contains(&list.role)) {
                return Some(call);
            }
        }
        None
    }

    /// A role that is not among the `former` roles starts suppressed. It would otherwise get the
    /// offers of all agents before its demands arrive.
    fn update(&self, former: &BTreeSet<String>) -> Effect {
        let is_active = |role: &String| self.waiting.contains_key(role) && former.contains(role);
        let roles = || self.subscribed.iter().cloned();
        Effect::Roles {
            roles: roles().collect(),
            suppressed: roles().filter(|role| !is_active(role)).collect(),
        }
    }

    /// Asks again for the resources that were declined.
    pub fn revive(&mut self, role: &str) {
        self.changed.insert(role.to_owned());
    }

    pub fn revive_all(&mut self) {
        self.changed.extend(self.waiting.keys().cloned());
    }

    /// Returns the pending REVIVE ahead of [`flush`](Self::flush), for the roles that the framework
    /// already has.
    pub fn take_revive(&mut self) -> Option<Call> {
        let is_due =
            |role: &String| self.waiting.contains_key(role) && self.subscribed.contains(role);
        let roles = Vec::from_iter(self.changed.extract_if(.., is_due));
        if roles.is_empty() { None } else { Some(calls::revive(roles)) }
    }

    /// Forgets the roles that the master was told.
    pub fn resubscribe(&mut self) {
        self.subscribed.clear();
        self.revive_all();
    }

    pub fn flush(&mut self, now: Now, default_role: &str, effects: &mut VecDeque<Effect>) {
        let (revived, mut suppressed): (Vec<_>, _) =
            take(&mut self.changed).into_iter().partition(|role| self.waiting.contains_key(role));

        if self.subscribed.is_empty() || revived.iter().any(|role| !self.subscribed.contains(role))
        {
            // Dropping the idle roles keeps the list short. Tasks keep running when their role is
            // dropped.
            let former = replace(&mut self.subscribed, self.waiting.keys().cloned().collect());
            self.subscribed.insert(default_role.to_owned());
            effects.push_back(self.update(&former));
            self.demands.restate();
            effects.extend(std::iter::from_fn(|| self.poll_demands(now)).map(Effect::Call));
        }

        suppressed.retain(|role| self.subscribed.contains(role));
        if !suppressed.is_empty() {
            effects.push_back(Effect::Call(calls::suppress(suppressed)));
        }
        if !revived.is_empty() {
            effects.push_back(Effect::Call(calls::revive(revived)));
        }
    }
}
