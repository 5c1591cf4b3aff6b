//! The offers that the framework asks for.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::{replace, take};

use mezzo_proto::v1::scheduler::{Call, Demand};
use mezzo_proto::v1::value::Scalar;
use mezzo_toolkit::{OfferPool, StatedDemands, WaitingTask, calls};
use mezzo_types::{AgentId, Now};

use crate::Effect;

/// The wish for any offer of one agent to one role.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Probe {
    pub agent: AgentId,
    pub role: String,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Origin<O> {
    Owner(O),
    /// The reservations that the owners in a group share in one role.
    Shared(O, String),
    Probe(Probe),
}

/// The framework's roles, and the demands of the owners in those roles.
///
/// Suppresses each role while nothing waits for its offers. A round ends with at most one SUPPRESS
/// and one REVIVE.
pub struct Demands<O> {
    /// Number of waiters by role.
    waiting: BTreeMap<String, usize>,
    /// Roles that the framework has even without a waiter.
    permanent: BTreeSet<String>,
    /// The roles that the master was told in this subscription.
    subscribed: BTreeSet<String>,
    /// True if the master must be told the roles again.
    needs_update: bool,
    /// Roles to suppress or revive at the end of the round.
    changed: BTreeSet<String>,
    stated: StatedDemands<Origin<O>>,
    /// The probes that have not got their offer.
    probes: Vec<Probe>,
}

impl<O: Ord + Clone> Demands<O> {
    pub(crate) fn new() -> Self {
        Demands {
            waiting: BTreeMap::new(),
            permanent: BTreeSet::new(),
            subscribed: BTreeSet::new(),
            needs_update: true,
            changed: BTreeSet::new(),
            stated: StatedDemands::default(),
            probes: Vec::new(),
        }
    }

    /// Replaces the roles that the framework has even if nothing waits for their offers.
    pub fn set_permanent_roles(&mut self, roles: BTreeSet<String>) {
        self.permanent = roles;
        self.needs_update = true;
    }

    /// Asks for the offers of a role until the matching [`remove_waiter`](Self::remove_waiter).
    pub fn add_waiter(&mut self, role: &str) {
        *self.waiting.entry(role.to_owned()).or_default() += 1;
        self.revive(role);
    }

    /// Suppresses the role if this was its last waiter.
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

    /// Does the same in each role in which something waits.
    pub fn revive_all(&mut self) {
        self.changed.extend(self.waiting.keys().cloned());
    }

    /// Replaces the demands of an owner. `needs_all_offers` says that the owner can use an offer
    /// that fits none of them.
    pub fn state(
        &mut self,
        now: Now,
        owner: &O,
        role: &str,
        demands: Vec<Demand>,
        needs_all_offers: bool,
    ) {
        self.stated.set(now, &Origin::Owner(owner.clone()), role, demands, needs_all_offers);
    }

    /// Withdraws the demands of an owner.
    pub fn withdraw(&mut self, owner: &O) {
        self.stated.remove(&Origin::Owner(owner.clone()));
    }

    /// Like [`state`](Self::state), for the reservations that the owners in a group share.
    pub fn state_shared(
        &mut self,
        now: Now,
        group: &O,
        role: &str,
        demands: Vec<Demand>,
        needs_all_offers: bool,
    ) {
        let origin = Origin::Shared(group.clone(), role.to_owned());
        self.stated.set(now, &origin, role, demands, needs_all_offers);
    }

    /// Withdraws the demands of a group in one role.
    pub fn withdraw_shared(&mut self, group: &O, role: &str) {
        self.stated.remove(&Origin::Shared(group.clone(), role.to_owned()));
    }

    /// Returns whether an owner has demands.
    pub fn contains(&self, owner: &O) -> bool {
        self.stated.contains(&Origin::Owner(owner.clone()))
    }

    /// Returns the tasks for which the owners wait.
    pub fn tasks(&self) -> impl Iterator<Item = (&O, WaitingTask)> {
        self.stated.tasks().filter_map(|(origin, task)| match origin {
            Origin::Owner(owner) => Some((owner, task)),
            Origin::Shared(..) | Origin::Probe(_) => None,
        })
    }

    /// Returns the resources for which the groups wait, described as tasks.
    pub fn shared_tasks(&self) -> impl Iterator<Item = (&O, WaitingTask)> {
        self.stated.tasks().filter_map(|(origin, task)| match origin {
            Origin::Shared(group, _) => Some((group, task)),
            Origin::Owner(_) | Origin::Probe(_) => None,
        })
    }

    /// Returns the next changed list of demands. Send the lists before the round's launches,
    /// because the master may preempt again as soon as an offer is used.
    pub fn poll_list(&mut self, now: Now) -> Option<Call> {
        // The list of a new role is stated again after the update that adds the role.
        while let Some(call) = self.stated.poll_call(now) {
            if call.demand.as_ref().is_some_and(|list| self.subscribed.contains(&list.role)) {
                return Some(call);
            }
        }
        None
    }

    /// Returns the pending REVIVE before the end of the round, for the roles that the framework
    /// already has.
    pub fn take_revive(&mut self) -> Option<Call> {
        let is_due =
            |role: &String| self.waiting.contains_key(role) && self.subscribed.contains(role);
        let roles = Vec::from_iter(self.changed.extract_if(.., is_due));
        if roles.is_empty() { None } else { Some(calls::revive(roles)) }
    }

    /// Replaces the probes.
    pub(crate) fn set_probes(&mut self, now: Now, probes: Vec<Probe>) {
        for probe in replace(&mut self.probes, probes) {
            self.stated.remove(&Origin::Probe(probe));
        }

        for probe in &self.probes {
            // The master refuses a demand without resources.
            let demand = Demand {
                quantities: BTreeMap::from([("mem".to_owned(), Scalar { value: 1.0 })]),
                agent_id: Some(probe.agent.to_proto()),
                ..Demand::default()
            };
            self.stated.set(now, &Origin::Probe(probe.clone()), &probe.role, vec![demand], false);
        }
    }

    /// Ends the probe that an offer answers.
    pub(crate) fn end_probe(&mut self, offer: &OfferPool) {
        let is_answered =
            |probe: &mut Probe| probe.agent == offer.agent().id && probe.role == offer.role();
        for probe in self.probes.extract_if(.., is_answered) {
            self.stated.remove(&Origin::Probe(probe));
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.stated.poll_timeout()
    }

    /// Forgets the roles that the master was told.
    pub(crate) fn resubscribe(&mut self) {
        self.subscribed.clear();
        self.needs_update = true;
        self.revive_all();
    }

    pub(crate) fn flush(&mut self, now: Now, effects: &mut VecDeque<impl From<Effect>>) {
        let (revived, mut suppressed): (Vec<_>, _) =
            take(&mut self.changed).into_iter().partition(|role| self.waiting.contains_key(role));

        if take(&mut self.needs_update)
            || revived.iter().any(|role| !self.subscribed.contains(role))
        {
            effects.push_back(self.update_roles().into());
            self.stated.restate();
            while let Some(list) = self.poll_list(now) {
                effects.push_back(Effect::Call(list).into());
            }
        }

        suppressed.retain(|role| self.subscribed.contains(role));
        if !suppressed.is_empty() {
            effects.push_back(Effect::Call(calls::suppress(suppressed)).into());
        }
        if !revived.is_empty() {
            effects.push_back(Effect::Call(calls::revive(revived)).into());
        }
    }

    fn update_roles(&mut self) -> Effect {
        // Dropping the idle roles keeps the list short. Tasks keep running when their role is
        // dropped.
        let needed = self.waiting.keys().chain(&self.permanent).cloned().collect();
        let former = replace(&mut self.subscribed, needed);

        // A new role starts suppressed. It would otherwise get the offers of all agents before its
        // demands arrive.
        let is_active = |role: &String| self.waiting.contains_key(role) && former.contains(role);
        let roles = || self.subscribed.iter().cloned();
        Effect::Roles {
            roles: roles().collect(),
            suppressed: roles().filter(|role| !is_active(role)).collect(),
        }
    }
}
