//! The domains, hosts and TCP ports of roles, and the names of the masters.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::api::{ClaimStatus, Domain, ForeignRoute};
use mezzo_apps_model::routing::RouterSettings;

use super::Scheduler;
use crate::catalog::Domains;
use crate::{Claim, DomainError};

impl Scheduler {
    /// Sets the host names and addresses of the masters, in lower case. No app can add a route for
    /// these hosts.
    pub fn set_master_hosts(&mut self, hosts: BTreeSet<String>) {
        self.catalog.domains.set_masters(hosts);
    }

    /// Returns the assigned domains and ports, ordered by name.
    pub fn domains(&self) -> Vec<Domain> {
        let mut foreign: BTreeMap<String, Vec<ForeignRoute>> = BTreeMap::new();
        let mut seen = BTreeSet::new();
        for (app, route) in self.catalog.all_routes() {
            let claim = Claim::of(route);
            if let Some((domain, _)) = self.catalog.domains.foreign_assignment(&claim, &app.role)
                && seen.insert((&app.id, claim.clone()))
            {
                let route = ForeignRoute { host: claim.to_string(), app: app.id.clone() };
                foreign.entry(domain).or_default().push(route);
            }
        }

        let mut domains = Vec::new();
        for (name, role) in self.catalog.domains.assignments() {
            let foreign_routes = foreign.remove(name.as_str()).unwrap_or_default();
            domains.push(Domain { name: name.clone(), role: role.clone(), foreign_routes });
        }
        domains
    }

    /// Returns the hosts and then the TCP ports that roles own, in ascending order.
    pub fn claims(&self) -> impl Iterator<Item = ClaimStatus> {
        self.catalog.routes.ledger.iter().map(|owner| {
            let apps = self.catalog.apps_with_claim(&owner.claim);
            ClaimStatus {
                name: owner.claim.to_string(),
                role: owner.role.clone(),
                group: owner.tenant.clone(),
                apps: apps.filter(|app| app.role == owner.role).map(|app| app.id.clone()).collect(),
                expires_at: owner.expires_at,
            }
        })
    }

    /// Carries out [`Command::Assign`](crate::Command::Assign).
    pub(super) fn assign(
        &mut self,
        name: &Claim,
        role: Option<String>,
        force: bool,
    ) -> Result<(), DomainError> {
        let after = self.catalog.domains.with(name, role)?;
        self.replace_domains(after, Some(name), force)?;
        self.catalog.domains.store(name, &mut self.round.store);
        Ok(())
    }

    /// Carries out [`Command::ConfigureRouters`](crate::Command::ConfigureRouters).
    pub(super) fn configure_routers(
        &mut self,
        settings: RouterSettings,
        force: bool,
    ) -> Result<(), DomainError> {
        let after = self.catalog.domains.with_wildcard(settings.domain.clone())?;
        self.replace_domains(after, None, force)?;
        self.catalog.routes.configure(settings, &mut self.round);
        Ok(())
    }

    /// Changes the owners of names. Without `force`, only the unused claim `named` may end.
    fn replace_domains(
        &mut self,
        after: Domains,
        named: Option<&Claim>,
        force: bool,
    ) -> Result<(), DomainError> {
        let before = &self.catalog.domains;
        let displaced = self.catalog.routes.ledger.iter().filter(|owner| {
            before.check(&owner.claim, &owner.role).is_ok()
                && after.check(&owner.claim, &owner.role).is_err()
        });
        let displaced = Vec::from_iter(displaced.cloned());

        // An administrator who names an unused claim means to end that claim.
        let unintended = displaced
            .iter()
            .find(|owner| owner.expires_at.is_none() || Some(&owner.claim) != named);
        if let Some(owner) = unintended
            && !force
        {
            let claim = owner.claim.clone();
            let role = owner.role.clone();
            return Err(DomainError::Displaces { claim, role, claims: displaced.len() });
        }

        self.catalog.domains = after;
        for owner in displaced.iter().filter(|owner| owner.expires_at.is_some()) {
            self.catalog.routes.ledger.remove(&owner.claim, &owner.role, &mut self.round);
        }
        Ok(())
    }

    /// Carries out [`Command::Free`](crate::Command::Free).
    pub(super) fn free(&mut self, claim: &Claim, force: bool) -> Result<(), DomainError> {
        let keepers = Vec::from_iter(self.catalog.handovers.keepers(claim).cloned());
        let mut users = Vec::from_iter(self.catalog.apps_with_claim(claim));
        users.extend(keepers.iter().filter_map(|id| self.catalog.app(id)));
        for app in &users {
            if !force || app.mezzo.routes.iter().any(|route| Claim::of(route) == *claim) {
                let app = app.id.clone();
                return Err(DomainError::InUse { claim: claim.clone(), app, apps: users.len() });
            }
        }

        for id in &keepers {
            self.catalog.end_handover(id, &mut self.round);
        }
        self.catalog.withdraw_labels(claim, &mut self.round);
        let ledger = &mut self.catalog.routes.ledger;
        for owner in Vec::from_iter(ledger.owners(claim).cloned()) {
            ledger.remove(claim, &owner.role, &mut self.round);
        }
        Ok(())
    }
}
