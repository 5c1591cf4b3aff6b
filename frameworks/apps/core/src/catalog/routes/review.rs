//! Decides which routes of new definitions are accepted.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::{App, PathId, Route};

use super::RouteError;
use super::claims::Agreement;
use super::ledger::Additions;
use crate::plan::NewApps;
use crate::{Catalog, Claim};

/// The decision about one route.
pub(crate) struct RouteVerdict<'a> {
    pub app: &'a App,
    pub route: Route,
    /// The position in `mezzo.routes`; `None` for a route from labels.
    pub index: Option<usize>,
    pub refusal: Option<RouteError>,
    /// True if the app does not have the host or port yet. An app keeps its claims when the rules
    /// change.
    is_new: bool,
}

impl Catalog {
    /// Checks each route of `apps` against the operator's rules, the unchanged apps and the other
    /// routes of `apps`.
    pub(crate) fn review_routes<'a>(&self, apps: &NewApps<'a>) -> Vec<RouteVerdict<'a>> {
        let mut verdicts = Vec::new();
        for &app in apps.values().flatten() {
            let defined = app.mezzo.routes.iter().cloned().zip((0..).map(Some));
            let labeled = self.label_routes(app).routes.into_iter().map(|route| (route, None));
            for (route, index) in defined.chain(labeled) {
                let is_new = !self.has_claim(app, &route);
                verdicts.push(RouteVerdict { app, route, index, refusal: None, is_new });
            }
        }

        // The first route wins a conflict. Labels give way, because they cannot make a definition
        // invalid.
        verdicts
            .sort_by_key(|verdict| (verdict.index.is_none(), verdict.is_new, verdict.app.version));
        let mut agreements = BTreeMap::new();
        let mut additions = Additions::default();
        for verdict in &mut verdicts {
            let agreement = agreements
                .entry(Claim::of(&verdict.route))
                .or_insert_with_key(|claim| self.agreement_without(apps, claim));
            let allowed = self.check_new_claim(verdict, &mut additions);
            verdict.refusal =
                allowed.and_then(|()| agreement.join(verdict.app, &verdict.route)).err();
        }
        verdicts
    }

    /// Returns those `ports` for which the app `id` would get no new TCP route in `role`, even if
    /// the other apps of its group gave their routes up.
    pub fn closed_ports(&self, id: &PathId, role: &str, ports: &BTreeSet<u16>) -> BTreeSet<u16> {
        let mut app = App { id: id.clone(), role: role.to_owned(), ..App::default() };
        app.mezzo.routes.extend(ports.iter().map(|port| Route::tcp(*port, 0)));

        let mut apps = NewApps::new();
        for port in ports {
            let holders = self.routes.holders(Claim::Port(*port));
            let siblings = holders.filter(|holder| holder.parent() == id.parent());
            apps.extend(siblings.map(|sibling| (sibling, None)));
        }
        apps.insert(id, Some(&app));

        let verdicts = self.review_routes(&apps);
        let refused = verdicts.iter().filter(|verdict| verdict.refusal.is_some());
        refused.filter_map(|verdict| verdict.route.port).collect()
    }

    fn has_claim(&self, app: &App, route: &Route) -> bool {
        self.app(&app.id).is_some_and(|stored| stored.role == app.role)
            && self.routes.claims.contains(&(Claim::of(route), app.id.clone()))
    }

    fn check_new_claim(
        &self,
        verdict: &RouteVerdict<'_>,
        additions: &mut Additions,
    ) -> Result<(), RouteError> {
        let RouteVerdict { app, route, index, is_new: true, .. } = verdict else { return Ok(()) };
        // Labels ask for all service ports. Such a route is published when its port is allowed.
        if index.is_some() {
            self.routes.check_port(route)?;
        }

        let claim = Claim::of(route);
        self.domains.check(&claim, &app.role)?;
        self.check_owners(&claim, app)?;

        // An administrator has granted this very name, so the role needs no room in its share.
        if self.domains.is_assigned(&claim) {
            return Ok(());
        }
        additions.add(&self.routes.ledger, &claim, &app.role)
    }

    /// Checks that `app` takes a claim from no other role. An assignment overrules an owner.
    pub(super) fn check_owners(&self, claim: &Claim, app: &App) -> Result<(), RouteError> {
        let competitors = self.routes.ledger.owners(claim).filter(|owner| {
            !owner.admits(app) && self.domains.foreign_assignment(claim, &owner.role).is_none()
        });
        let longest =
            competitors.max_by_key(|owner| (owner.expires_at.is_none(), owner.expires_at));
        longest.map_or(Ok(()), |owner| Err(owner.refusal()))
    }

    /// Checks that a new service port of `app` is not kept for another role. A route from labels
    /// can return only together with its service port.
    pub(crate) fn check_service_port(&self, app: &App, port: u16) -> Result<(), RouteError> {
        let claim = Claim::Port(port);
        let is_new = self.claims.apps_with_port(port).all(|id| *id != app.id);
        let has_route = self.routes.holders(claim.clone()).next().is_some();
        if self.routes.haproxy_group.is_some() && is_new && !has_route {
            self.check_owners(&claim, app)?;
        }
        Ok(())
    }

    /// Returns the agreement of the stored apps that are not in `changed`.
    fn agreement_without(&self, changed: &NewApps<'_>, claim: &Claim) -> Agreement {
        let mut agreement = Agreement::default();
        let holders = self.routes.holders(claim.clone()).filter(|id| !changed.contains_key(*id));
        for app in holders.filter_map(|id| self.app(id)) {
            for route in self.routes(&app.id).iter().filter(|route| Claim::of(route) == *claim) {
                // Stored routes have passed this check.
                let _ = agreement.join(app, route);
            }
        }
        agreement
    }
}
