//! The roles that own hosts and TCP ports, while routes use them and for a week afterwards.
//!
//! A claim is stored and counted from its first route on. Removing the route therefore needs no
//! room, and neither does the rollback that brings the route back.
//!
//! Groups that share the scheduler's default role are not protected from each other.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use mezzo_apps_model::routing::PortRanges;
use mezzo_apps_model::{App, PathId, Timestamp};
use mezzo_limits::{Budget, Shares};
use mezzo_types::top_level_role;
use serde::{Deserialize, Serialize};

use super::RouteError;
use crate::catalog::usage::DIVIDED_PORTS_MIN;
use crate::round::Round;
use crate::store::{Snapshot, Table};
use crate::timers::Timer;
use crate::{Claim, tenant};

/// Time for which a role keeps a claim without a route. It suffices to notice a mistake after a
/// long weekend, and to change DNS records.
const CLAIM_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// The right of one role to a claim. A claim has several owners if apps of one group have used it
/// in different roles.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Ownership {
    pub claim: Claim,
    pub role: String,
    /// The top-level group of the apps that used the claim last.
    pub tenant: PathId,
    /// `None` while an app of the role has a route for the claim.
    pub expires_at: Option<Timestamp>,
}

impl Ownership {
    /// Returns whether `app` belongs to the owner. The group counts too, so that an app can change
    /// its role and return to its earlier role.
    pub fn admits(&self, app: &App) -> bool {
        top_level_role(&app.role) == top_level_role(&self.role)
            || tenant::of_app(&app.id) == self.tenant
    }

    /// Returns the error for an app that is not [admitted](Self::admits).
    pub fn refusal(&self) -> RouteError {
        let role = self.role.clone();
        match (self.expires_at, &self.claim) {
            (Some(until), claim) => RouteError::Retained { claim: claim.clone(), role, until },
            (None, Claim::Host(_)) => RouteError::OtherGroup { role },
            (None, Claim::Port(_)) => RouteError::PortInUse { role },
        }
    }

    fn record_name(&self) -> String {
        format!("{}@{}", self.claim, self.role)
    }

    fn timer(&self) -> Timer {
        Timer::Claim(self.claim.clone(), self.role.clone())
    }
}

/// All ownerships, and the shares that they use.
pub(crate) struct Ledger {
    /// The ownerships by claim and role.
    entries: BTreeMap<(Claim, String), Ownership>,
    /// Number of hosts by top-level role.
    hosts: Shares<String>,
    /// Number of `allowed_ports` by top-level role.
    ports: Shares<String>,
    allowed_ports: PortRanges,
}

impl Ledger {
    pub fn new(hosts_max: usize, allowed_ports: &PortRanges) -> Ledger {
        Ledger {
            entries: BTreeMap::new(),
            hosts: Shares::new(hosts_max),
            ports: shares_of_ports(allowed_ports),
            allowed_ports: allowed_ports.clone(),
        }
    }

    pub fn restore(&mut self, snapshot: &mut Snapshot, round: &mut Round) {
        for ownership in snapshot.read(Table::Claims) {
            self.insert(ownership, round);
        }
    }

    /// Divides another set of ports among the roles.
    pub fn set_allowed_ports(&mut self, allowed: &PortRanges) {
        self.ports = shares_of_ports(allowed);
        self.allowed_ports = allowed.clone();
        for (claim, role) in self.entries.keys() {
            if matches!(claim, Claim::Port(port) if allowed.contains(*port)) {
                self.ports.take(&team_of(role), 1);
            }
        }
    }

    /// Returns all ownerships, ordered by claim.
    pub fn iter(&self) -> impl Iterator<Item = &Ownership> {
        self.entries.values()
    }

    pub fn owners(&self, claim: &Claim) -> impl Iterator<Item = &Ownership> {
        self.starting_at(claim.clone()).take_while(move |owner| owner.claim == *claim)
    }

    /// Returns the ports of `range` that a tenant keeps without a route.
    pub fn retained_ports(&self, tenant: &PathId, range: &RangeInclusive<u16>) -> BTreeSet<u16> {
        let mut ports = BTreeSet::new();
        for owner in self.starting_at(Claim::Port(*range.start())) {
            if let Claim::Port(port) = owner.claim
                && range.contains(&port)
                && owner.expires_at.is_some()
                && owner.tenant == *tenant
            {
                ports.insert(port);
            }
        }
        ports
    }

    /// Records that exactly `users` have routes for `claim`. Each other owner keeps the claim for
    /// [`CLAIM_RETENTION`], provided that `may_return` is true for its role.
    pub fn update(
        &mut self,
        claim: &Claim,
        users: &[&App],
        may_return: impl Fn(&str) -> bool,
        round: &mut Round,
    ) {
        let former =
            self.owners(claim).filter(|owner| users.iter().all(|app| app.role != owner.role));
        for owner in Vec::from_iter(former.cloned()) {
            // Stored definitions outrank the ledger, which may be older.
            let is_lost = users.iter().any(|app| !owner.admits(app));
            // Labels ask for all service ports, but routers publish only the allowed ports.
            let was_unpublished = owner.expires_at.is_none() && self.is_closed_port(claim);

            if is_lost || was_unpublished || !may_return(&owner.role) {
                self.remove(claim, &owner.role, round);
            } else if owner.expires_at.is_none() {
                let expires_at = Some(round.time().plus(CLAIM_RETENTION));
                self.put(Ownership { expires_at, ..owner }, round);
            }
        }

        for app in users {
            let role = app.role.clone();
            let tenant = tenant::of_app(&app.id);
            self.put(Ownership { claim: claim.clone(), role, tenant, expires_at: None }, round);
        }
    }

    /// Ends the ownership of a role that has no route for `claim`.
    pub fn remove(&mut self, claim: &Claim, role: &str, round: &mut Round) {
        let Some(owner) = self.entries.remove(&(claim.clone(), role.to_owned())) else { return };
        round.store.delete(Table::Claims, owner.record_name());
        round.set_timer(owner.timer(), None);
        if let Some(shares) = self.shares_mut(claim) {
            shares.release(&team_of(role), 1);
        }
    }

    fn put(&mut self, owner: Ownership, round: &mut Round) {
        if self.owners(&owner.claim).all(|stored| *stored != owner) {
            round.store.put(Table::Claims, owner.record_name(), &owner);
            self.insert(owner, round);
        }
    }

    fn insert(&mut self, owner: Ownership, round: &mut Round) {
        round.store.assign(Table::Claims, owner.record_name(), owner.tenant.clone());

        // Timers are monotonic, so a jump of the leader's wall clock frees nothing.
        let remaining = owner.expires_at.map(|end| end.since(round.time()).min(CLAIM_RETENTION));
        round.set_timer(owner.timer(), remaining);

        let key = (owner.claim.clone(), owner.role.clone());
        if !self.entries.contains_key(&key)
            && let Some(shares) = self.shares_mut(&owner.claim)
        {
            shares.take(&team_of(&owner.role), 1);
        }
        self.entries.insert(key, owner);
    }

    fn starting_at(&self, first: Claim) -> impl Iterator<Item = &Ownership> {
        self.entries.range((first, String::new())..).map(|(_, owner)| owner)
    }

    fn is_closed_port(&self, claim: &Claim) -> bool {
        matches!(claim, Claim::Port(port) if !self.allowed_ports.contains(*port))
    }

    fn shares_mut(&mut self, claim: &Claim) -> Option<&mut Shares<String>> {
        match claim {
            _ if self.is_closed_port(claim) => None,
            Claim::Host(_) => Some(&mut self.hosts),
            Claim::Port(_) => Some(&mut self.ports),
        }
    }
}

/// The ownerships that one plan would add to the [`Ledger`].
#[derive(Default)]
pub(super) struct Additions {
    entries: BTreeSet<(Claim, String)>,
    hosts: Budget<String>,
    ports: Budget<String>,
}

impl Additions {
    /// Counts a claim for `role`, unless the role already owns the claim. Fails beyond the role's
    /// share.
    pub fn add(&mut self, ledger: &Ledger, claim: &Claim, role: &str) -> Result<(), RouteError> {
        let key = (claim.clone(), role.to_owned());
        let is_owned = ledger.entries.contains_key(&key) || self.entries.contains(&key);
        if is_owned || ledger.is_closed_port(claim) {
            return Ok(());
        }

        let team = team_of(role);
        let (shares, added) = match claim {
            Claim::Host(_) => (&ledger.hosts, &mut self.hosts),
            Claim::Port(_) => (&ledger.ports, &mut self.ports),
        };
        let share = shares.check(&team, added.usage(&team) + 1);
        share.and(shares.check_total(added.total() + 1)).map_err(|excess| match claim {
            Claim::Host(_) => RouteError::TooManyHosts(excess),
            Claim::Port(_) => RouteError::TooManyPorts(excess),
        })?;

        added.take(&team, 1);
        self.entries.insert(key);
        Ok(())
    }
}

fn shares_of_ports(allowed: &PortRanges) -> Shares<String> {
    Shares::new(allowed.count().max(DIVIDED_PORTS_MIN))
}

fn team_of(role: &str) -> String {
    top_level_role(role).to_owned()
}
