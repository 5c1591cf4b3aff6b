//! The domains of roles, and the names of the masters.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::api::{Domain, ForeignRoute};

use super::Scheduler;

impl Scheduler {
    /// Sets the host names and addresses of the masters, in lower case. No app can add a route for
    /// these hosts.
    pub fn set_master_hosts(&mut self, hosts: BTreeSet<String>) {
        self.catalog.domains.set_masters(hosts);
    }

    /// Returns the assigned domains, ordered by name.
    pub fn domains(&self) -> Vec<Domain> {
        let mut foreign: BTreeMap<&str, Vec<ForeignRoute>> = BTreeMap::new();
        let mut seen = BTreeSet::new();
        for (app, route) in self.catalog.all_routes() {
            if let Some(domain) = self.catalog.domains.foreign_domain(&route.host, &app.role)
                && seen.insert((&app.id, &route.host))
            {
                let route = ForeignRoute { host: route.host.clone(), app: app.id.clone() };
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
}
