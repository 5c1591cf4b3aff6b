//! Service ports, DNS names and stable addresses, which apps compete for.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use mezzo_apps_model::{App, PathId, VipHost};

use crate::index::holders;
use crate::tenant;

/// Number of names within segments that take as much of a tenant's share as one stable address.
const NAMES_PER_ADDRESS: usize = 8;

#[derive(Default)]
pub(crate) struct Claims {
    ports: BTreeSet<(u16, PathId)>,
    names: BTreeSet<(String, PathId)>,
    vips: BTreeSet<(VipHost, PathId)>,
    aliases: BTreeSet<(String, PathId)>,
    /// Number of stable addresses by tenant.
    addresses: BTreeMap<PathId, usize>,
}

impl Claims {
    pub fn add(&mut self, app: &App) {
        self.names.insert((dns_name(app), app.id.clone()));
        self.aliases.extend(app.mezzo.aliases.iter().map(|alias| (alias.clone(), app.id.clone())));
        self.vips.extend(app.vips().map(|vip| (vip.host, app.id.clone())));
        *self.addresses.entry(tenant::of_app(&app.id)).or_default() += stable_addresses(app);
        self.ports.extend(app.ports().map(|port| (port.service_port, app.id.clone())));
    }

    pub fn remove(&mut self, app: &App) {
        self.names.remove(&(dns_name(app), app.id.clone()));
        for alias in &app.mezzo.aliases {
            self.aliases.remove(&(alias.clone(), app.id.clone()));
        }
        for vip in app.vips() {
            self.vips.remove(&(vip.host, app.id.clone()));
        }

        let tenant = tenant::of_app(&app.id);
        match self.addresses_of(&tenant).saturating_sub(stable_addresses(app)) {
            0 => self.addresses.remove(&tenant),
            rest => self.addresses.insert(tenant, rest),
        };

        for port in app.ports() {
            self.ports.remove(&(port.service_port, app.id.clone()));
        }
    }

    pub fn apps_with_port(&self, port: u16) -> impl Iterator<Item = &PathId> {
        holders(&self.ports, port)
    }

    pub fn apps_with_dns_name(&self, name: &str) -> impl Iterator<Item = &PathId> {
        holders(&self.names, name.to_owned())
    }

    pub fn apps_with_alias(&self, alias: &str) -> impl Iterator<Item = &PathId> {
        holders(&self.aliases, alias.to_owned())
    }

    pub fn apps_with_vip(&self, host: &VipHost) -> impl Iterator<Item = &PathId> {
        holders(&self.vips, host.clone())
    }

    pub fn has_vip(&self, app: &PathId, host: &VipHost) -> bool {
        self.vips.contains(&(host.clone(), app.clone()))
    }

    pub fn addresses_of(&self, tenant: &PathId) -> usize {
        self.addresses.get(tenant).copied().unwrap_or(0)
    }

    /// Returns all ports of `range`, beginning after the highest used port, where the search
    /// usually ends at once. The lower half comes last, because definitions that users bring from
    /// Marathon already name those ports.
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

/// Returns the number of stable addresses that an app asks for. Many names within segments count as
/// further addresses, because masters and agents keep them in the same memory.
pub(crate) fn stable_addresses(app: &App) -> usize {
    let hosts = BTreeSet::from_iter(app.vips().map(|vip| vip.host));
    let names: usize = app.mezzo.segment_names.values().map(BTreeSet::len).sum();
    hosts.len() + usize::from(app.has_stable_address()) + names / NAMES_PER_ADDRESS
}
