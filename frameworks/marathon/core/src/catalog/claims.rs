//! Service ports, DNS names and host names of routes, which apps compete for.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use mezzo_marathon_model::{App, PathId};

#[derive(Default)]
pub(crate) struct Claims {
    ports: BTreeSet<(u16, PathId)>,
    hosts: BTreeSet<(String, PathId)>,
    names: BTreeSet<(String, PathId)>,
}

impl Claims {
    pub fn add(&mut self, app: &App) {
        self.names.insert((dns_name(app), app.id.clone()));
        self.ports.extend(app.ports().map(|port| (port.service_port, app.id.clone())));
        self.hosts
            .extend(app.mezzo.routes.iter().map(|route| (route.host.clone(), app.id.clone())));
    }

    pub fn remove(&mut self, app: &App) {
        self.names.remove(&(dns_name(app), app.id.clone()));
        for port in app.ports() {
            self.ports.remove(&(port.service_port, app.id.clone()));
        }
        for route in &app.mezzo.routes {
            self.hosts.remove(&(route.host.clone(), app.id.clone()));
        }
    }

    pub fn apps_with_port(&self, port: u16) -> impl Iterator<Item = &PathId> {
        holders(&self.ports, port)
    }

    pub fn apps_with_host(&self, host: &str) -> impl Iterator<Item = &PathId> {
        holders(&self.hosts, host.to_owned())
    }

    pub fn apps_with_dns_name(&self, name: &str) -> impl Iterator<Item = &PathId> {
        holders(&self.names, name.to_owned())
    }

    /// Returns all ports of `range`, beginning after the highest used port, where the search usually ends at once.
    /// The lower half comes last, because definitions that users bring from Marathon already name those ports.
    pub fn port_candidates(
        &self,
        range: &RangeInclusive<u16>,
    ) -> impl Iterator<Item = u16> + use<> {
        let first = *range.start();
        let last = *range.end();
        let highest = self.ports.range(..(last, PathId::root())).next_back();
        let start = highest.map_or(0, |(port, _)| port + 1).max(first.midpoint(last));
        (start..=last).chain(first..start)
    }
}

pub(crate) fn dns_name(app: &App) -> String {
    mezzo_types::dns_label(&app.id.discovery_name())
}

fn holders<K: Ord + Clone>(
    claims: &BTreeSet<(K, PathId)>,
    key: K,
) -> impl Iterator<Item = &PathId> {
    let following = claims.range((key.clone(), PathId::root())..);
    following.map_while(move |(claimed, app)| (*claimed == key).then_some(app))
}
