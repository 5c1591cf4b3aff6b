//! Decides which routes of new definitions are accepted.

use std::collections::BTreeMap;

use mezzo_apps_model::{App, PathId, Route};

use super::RouteError;
use super::claims::{Agreement, Claim};
use crate::Catalog;

/// New definitions by id. `None` removes an app.
pub(crate) type NewApps<'a> = BTreeMap<&'a PathId, Option<&'a App>>;

/// The decision about one route.
pub(crate) struct Verdict<'a> {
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
    pub(crate) fn review_routes<'a>(&self, apps: &NewApps<'a>) -> Vec<Verdict<'a>> {
        let mut verdicts = Vec::new();
        for &app in apps.values().flatten() {
            let defined = app.mezzo.routes.iter().cloned().zip((0..).map(Some));
            let labeled = self.label_routes(app).routes.into_iter().map(|route| (route, None));
            for (route, index) in defined.chain(labeled) {
                let is_new = !self.has_claim(app, &route);
                verdicts.push(Verdict { app, route, index, refusal: None, is_new });
            }
        }

        // The first route wins a conflict. Labels give way, because they cannot make a definition
        // invalid.
        verdicts
            .sort_by_key(|verdict| (verdict.index.is_none(), verdict.is_new, verdict.app.version));
        let mut agreements = BTreeMap::new();
        for verdict in &mut verdicts {
            let agreement = agreements
                .entry(Claim::of(&verdict.route))
                .or_insert_with_key(|claim| self.agreement_without(apps, claim));
            let allowed = self.check_new_claim(verdict);
            verdict.refusal =
                allowed.and_then(|()| agreement.join(verdict.app, &verdict.route)).err();
        }
        verdicts
    }

    fn has_claim(&self, app: &App, route: &Route) -> bool {
        self.app(&app.id).is_some_and(|stored| stored.role == app.role)
            && self.routes.claims.contains(&(Claim::of(route), app.id.clone()))
    }

    fn check_new_claim(&self, verdict: &Verdict<'_>) -> Result<(), RouteError> {
        match verdict {
            Verdict { is_new: false, .. } => Ok(()),
            Verdict { app, route: Route { port: None, host, .. }, .. } => {
                self.domains.check_route(host, &app.role)
            }
            Verdict { index: Some(_), route, .. } => self.routes.check_port(route),
            // Labels ask for all service ports. Such a route is published when its port is allowed.
            Verdict { index: None, .. } => Ok(()),
        }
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
