//! Routes and aliases that a change moves or removes. Clients reach the old app until the change
//! has succeeded, so a failed change costs them nothing.
//!
//! The definitions have the new addresses at once. A *handover* is the difference between them and
//! the addresses that are served.
//!
//! A new path on another app's host waits too, and so does the removal of a pruned app. An app that
//! `/v2` removes loses its addresses at once. A promotion ends a handover early.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::{PathId, Route, Timestamp};
use serde::{Deserialize, Serialize};

use super::Catalog;
use crate::address::Address;
use crate::plan::Awaited;
use crate::round::Round;
use crate::store::{Snapshot, Store, Table};
use crate::{Claim, Plan};

type Addresses = BTreeMap<PathId, Vec<Address>>;

#[derive(Default, Serialize, Deserialize)]
struct Handover {
    /// The releases that have yet to be deployed.
    until: Awaited,
    /// The addresses that apps serve, but no longer define.
    kept: Addresses,
    /// The addresses that apps define, but do not serve yet.
    withheld: Addresses,
}

impl Handover {
    fn apps(&self) -> impl Iterator<Item = &PathId> {
        self.kept.keys().chain(self.withheld.keys())
    }
}

/// The open handovers, of which an app has at most one. Only unfinished changes have a handover, so
/// the list is short.
#[derive(Default)]
pub(crate) struct Handovers(Vec<Handover>);

impl Handovers {
    pub(super) fn restore(snapshot: &mut Snapshot) -> Handovers {
        Handovers(snapshot.read(Table::Handovers))
    }

    fn of(&self, id: &PathId) -> Option<&Handover> {
        self.0.iter().find(|open| open.kept.contains_key(id) || open.withheld.contains_key(id))
    }

    pub fn kept(&self, id: &PathId) -> &[Address] {
        self.of(id).and_then(|open| open.kept.get(id)).map_or(&[], Vec::as_slice)
    }

    pub fn withheld(&self, id: &PathId) -> &[Address] {
        self.of(id).and_then(|open| open.withheld.get(id)).map_or(&[], Vec::as_slice)
    }

    pub fn withholds_route(&self, id: &PathId, route: &Route) -> bool {
        self.withheld(id).iter().filter_map(Address::route).any(|other| other.key() == route.key())
    }

    pub fn kept_routes(&self) -> impl Iterator<Item = (&PathId, &Route)> {
        let kept = self.0.iter().flat_map(|open| &open.kept);
        kept.flat_map(|(id, list)| list.iter().filter_map(move |kept| Some((id, kept.route()?))))
    }

    /// Returns the apps that still serve a route of a host or TCP port.
    pub fn keepers(&self, claim: &Claim) -> impl Iterator<Item = &PathId> {
        self.kept_routes().filter(|(_, route)| Claim::of(route) == *claim).map(|(id, _)| id)
    }

    /// Returns the releases for which the addresses of an app wait.
    pub fn awaited_by(&self, id: &PathId) -> Option<&Awaited> {
        self.of(id).map(|open| &open.until)
    }

    /// Returns whether an app has a handover that involves no other app.
    pub fn concerns_only(&self, id: &PathId) -> bool {
        self.of(id).is_some_and(|open| open.apps().chain(open.until.keys()).all(|app| app == id))
    }
}

impl Catalog {
    /// Returns the apps whose addresses change together with those of an app.
    pub fn apps_of_handover(&self, id: &PathId) -> impl Iterator<Item = &PathId> {
        self.handovers.of(id).into_iter().flat_map(Handover::apps)
    }

    /// Returns the aliases under which an app is reached now.
    pub(crate) fn served_aliases(&self, id: &PathId) -> Vec<String> {
        let mut aliases = Vec::new();
        for address in self.served_addresses(id) {
            // A new app may have a former alias as its name.
            if let Address::Alias { group, name } = address
                && !group
                    .join(&name.replace('_', "."))
                    .is_ok_and(|other| self.app(&other).is_some())
            {
                aliases.push(name);
            }
        }
        aliases
    }

    fn defined_addresses(&self, id: &PathId) -> Vec<Address> {
        let routes = self.routes(id).iter().cloned().map(Address::Route);
        routes.chain(self.app(id).into_iter().flat_map(|app| Address::aliases_of(app))).collect()
    }

    fn served_addresses(&self, id: &PathId) -> Vec<Address> {
        let mut addresses = self.defined_addresses(id);
        addresses.retain(|address| !address.is_in(self.handovers.withheld(id)));
        addresses.extend_from_slice(self.handovers.kept(id));
        addresses
    }

    /// Returns the addresses that the apps of a plan define. Call this before the plan is stored.
    pub(super) fn addresses_before(&self, plan: &Plan) -> Addresses {
        plan.apps.keys().map(|id| (id.clone(), self.defined_addresses(id))).collect()
    }

    /// Begins the handover of a stored plan, and merges the open handovers that the plan touches.
    pub(super) fn begin_handover(&mut self, plan: &Plan, before: &Addresses, round: &mut Round) {
        let mut new = self.changed_addresses(plan, before);
        let names = BTreeSet::from_iter(new.withheld.values().flatten().map(Address::name));
        let removed = plan.apps.keys().filter(|id| self.app(id).is_none());
        let changed = BTreeSet::from_iter(new.apps().chain(removed).cloned());

        // Without a release, only an address that moves has something to wait for.
        if plan.apps.values().all(|app| app.keeps_release() || app.new.is_none()) {
            retain(&mut new.kept, |_, address| names.contains(&address.name()));
        }

        let is_touched = |open: &Handover| {
            open.apps().any(|id| changed.contains(id))
                || open.kept.values().flatten().any(|kept| names.contains(&kept.name()))
        };
        for mut open in self.take_handovers(is_touched, round) {
            // The return of a kept address, or the removal of a withheld address, changes nothing
            // for clients.
            retain(&mut new.withheld, |id, address| !contains(&open.kept, id, address));
            retain(&mut new.kept, |id, address| !contains(&open.withheld, id, address));
            retain(&mut open.kept, |id, address| !address.is_in(&self.defined_addresses(id)));
            retain(&mut open.withheld, |id, address| address.is_in(&self.defined_addresses(id)));

            // A change that takes over the kept addresses takes the place of a removed app.
            let takes_over = open.kept.values().flatten().all(|kept| names.contains(&kept.name()));
            if takes_over && !new.until.is_empty() {
                open.until.retain(|id, _| self.app(id).is_some());
            }

            for (from, to) in [(open.kept, &mut new.kept), (open.withheld, &mut new.withheld)] {
                for (id, addresses) in from {
                    to.entry(id).or_default().extend(addresses);
                }
            }
            open.until.append(&mut new.until);
            new.until = open.until;
        }

        retain(&mut new.kept, |id, _| self.app(id).is_some());
        self.serve_unused_addresses(&mut new);
        self.put_handover(new, &mut round.store);
    }

    /// Returns a handover with all addresses that a plan removes or adds.
    fn changed_addresses(&self, plan: &Plan, before: &Addresses) -> Handover {
        let mut handover = Handover::default();
        for (id, old) in before {
            let Some(app) = self.app(id) else { continue };
            let new = self.defined_addresses(id);
            for address in old.iter().filter(|address| !address.is_in(&new)) {
                handover.kept.entry(id.clone()).or_default().push(address.clone());
            }
            for address in new.iter().filter(|address| !address.is_in(old)) {
                handover.withheld.entry(id.clone()).or_default().push(address.clone());
            }

            let runs = app.instances > 0 || app.mezzo.job.is_some();
            if runs && (!plan.apps[id].keeps_release() || handover.withheld.contains_key(id)) {
                handover.until.insert(id.clone(), Some(app.config_version()));
            }
        }
        handover
    }

    /// Withholds only the new addresses that would take requests away from another app.
    fn serve_unused_addresses(&self, handover: &mut Handover) {
        let added = handover.withheld.clone();
        let kept = BTreeSet::from_iter(handover.kept.values().flatten().map(Address::name));
        retain(&mut handover.withheld, |id, address| {
            if kept.contains(&address.name()) {
                return true;
            }
            let Some(claim) = address.route().map(Claim::of) else { return false };

            let mut served = Vec::new();
            for other in self.apps_with_claim(&claim).filter(|other| other.id != *id) {
                let mut old = self.defined_addresses(&other.id);
                old.retain(|old| old.name() == address.name() && !contains(&added, &other.id, old));
                served.extend(old);
            }
            // Apps that share a route share its requests, and a failing app gets no share.
            !served.is_empty() && !address.is_in(&served)
        });
    }

    /// Notes that an app is complete, and ends the handovers that have waited only for it.
    pub(crate) fn advance_handovers(
        &mut self,
        id: &PathId,
        fulfils: impl Fn(Option<Timestamp>) -> bool,
        round: &mut Round,
    ) {
        let is_waiting =
            |open: &Handover| open.until.get(id).is_some_and(|release| fulfils(*release));
        for mut open in self.take_handovers(is_waiting, round) {
            open.until.remove(id);
            self.put_handover(open, &mut round.store);
        }
        self.update_ledger(round);
    }

    /// Lets an app, and the other apps of its handover, serve the addresses that they define.
    pub(crate) fn end_handover(&mut self, id: &PathId, round: &mut Round) {
        self.take_handovers(|open| open.apps().any(|app| app == id), round);
        self.update_ledger(round);
    }

    fn take_handovers(
        &mut self,
        matches: impl Fn(&Handover) -> bool,
        round: &mut Round,
    ) -> Vec<Handover> {
        let taken = Vec::from_iter(self.handovers.0.extract_if(.., |open| matches(open)));
        for open in &taken {
            if let Some(name) = open.apps().next() {
                round.store.delete(Table::Handovers, name);
            }
            round.changed_endpoints.extend(open.apps().cloned());
            let routes = open.kept.values().flatten().filter_map(Address::route);
            self.routes.changed_claims.extend(routes.map(Claim::of));
        }
        taken
    }

    /// Stores a handover, unless it is over.
    fn put_handover(&mut self, handover: Handover, store: &mut Store) {
        let Some(name) = handover.apps().next() else { return };
        if !handover.until.is_empty() {
            store.put(Table::Handovers, name, &handover);
            self.handovers.0.push(handover);
        }
    }
}

fn contains(addresses: &Addresses, id: &PathId, address: &Address) -> bool {
    addresses.get(id).is_some_and(|list| address.is_in(list))
}

fn retain(addresses: &mut Addresses, stays: impl Fn(&PathId, &Address) -> bool) {
    addresses.retain(|id, list| {
        list.retain(|address| stays(id, address));
        !list.is_empty()
    });
}
