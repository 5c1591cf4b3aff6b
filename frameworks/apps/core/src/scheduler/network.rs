//! The settings of the cluster network, and the rules for the definitions that use it.
//!
//! The rules apply only to the parts that a change adds. A stored app may be older than the
//! network, or may mean a CNI network of the same name, and must remain changeable.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use mezzo_apps_model::{AllowFrom, App, AppNames, Invalid, PathId, VipHost, VipLabel};
use mezzo_proto::v1::master::NetworkSettings;
use mezzo_types::{
    BRIDGE_NETWORK, CLUSTER_NETWORK, STABLE_PORTS_MAX, UNRESERVED_ROLE, parse_address_range,
};

use super::Scheduler;
use crate::catalog::stable_addresses;
use crate::{Plan, tenant};

/// Maximum number of VIP labels of an app. All labels may name the same address.
pub(super) const VIPS_MAX: usize = STABLE_PORTS_MAX;
/// Share of the stable addresses that one tenant may use.
const TENANT_ADDRESS_PERCENT: usize = 75;

pub(super) const NETWORK_IS_OFF: &str =
    "the cluster network is off; an administrator can run `mezzo cluster network enable`";

impl Scheduler {
    /// Sets the masters' settings of the cluster network; `None` if the network is off.
    pub fn set_cluster_network(&mut self, settings: Option<NetworkSettings>) {
        if settings.is_some() != self.has_cluster_network() {
            let root = PathId::root();
            let defined = self.catalog.apps(&root).map(|app| &app.id);
            let held = self.cluster.engine.holds.iter().map(|(id, _)| id);
            self.round.changed_endpoints.extend(defined.chain(held).cloned());
        }
        self.cluster.network = settings;
    }

    /// Returns whether the cluster network is on.
    pub fn has_cluster_network(&self) -> bool {
        self.cluster.network.is_some()
    }

    pub(super) fn check_network(&self, plan: &Plan) -> Result<(), Invalid> {
        for transition in plan.apps.values().filter(|transition| transition.restores.is_none()) {
            if let Some(app) = &transition.new {
                self.check_membership(app, transition.old.as_deref())?;
                self.check_segments(app, transition.old.as_deref())?;
                self.check_vip_labels(app, transition.old.as_deref())?;
            }
        }
        self.check_vip_owners(plan)?;
        self.check_address_shares(plan)
    }

    fn check_membership(&self, app: &App, old: Option<&App>) -> Result<(), Invalid> {
        if !app.joins_cluster() {
            return Ok(());
        }

        let id = &app.id;
        let old = old.filter(|old| old.networks == app.networks);
        if !self.has_cluster_network() {
            // Clusters that come from DC/OS may have a CNI network `dcos`.
            let mut names = app.networks.iter().filter_map(|network| network.name.as_deref());
            let joins = old.is_none()
                && (app.gang().is_some() || names.any(|name| name == CLUSTER_NETWORK));
            let adds_policy = app.mezzo.allow_from.is_some()
                && old.is_none_or(|old| old.mezzo.allow_from != app.mezzo.allow_from);
            if joins || adds_policy {
                let message = format!("'{id}' cannot start, because {NETWORK_IS_OFF}");
                return Err(Invalid::at("/networks", message));
            }
            return Ok(());
        }

        if old.is_none() && AppNames::new(id, &self.round.config.framework_name).is_none() {
            let message = format!("'{id}' is too long for a DNS name; use at most 63 characters");
            return Err(Invalid::at("/id", message));
        }
        if let Some(index) = route_without_host_port(app)
            && old.and_then(route_without_host_port).is_none()
        {
            let rule = "needs a hostPort, because routers are not on the cluster network";
            return Err(Invalid::at(format!("/mezzo/routes({index})/portIndex"), rule));
        }
        Ok(())
    }

    fn check_segments(&self, app: &App, old: Option<&App>) -> Result<(), Invalid> {
        let is_new = app.needs_segments() && !old.is_some_and(App::needs_segments);
        if !is_new || self.has_cluster_network() {
            return Ok(());
        }
        let rule = format!("'{}' cannot be isolated, because {NETWORK_IS_OFF}", app.id);
        Err(Invalid::at("/networks", rule))
    }

    fn check_vip_labels(&self, app: &App, old: Option<&App>) -> Result<(), Invalid> {
        if old.is_some_and(|old| old.vip_labels().eq(app.vip_labels())) {
            return Ok(());
        }

        let mut seen = BTreeSet::new();
        for label in app.vip_labels() {
            let vip = label.vip.clone().map_err(|error| invalid_label(app, &label, error))?;
            if !self.allows_vip_host(&vip.host) {
                let rule = "is outside the allowed ranges; use a name such as /db:5432, or ask an \
                            administrator for `mezzo cluster network set --vip-ranges`";
                return Err(invalid_label(app, &label, rule));
            }
            if !seen.insert(vip) {
                return Err(invalid_label(app, &label, "is used twice"));
            }
            if seen.len() > VIPS_MAX {
                let rule = format!("exceeds the limit of {VIPS_MAX} VIPs per app");
                return Err(invalid_label(app, &label, rule));
            }
        }
        Ok(())
    }

    fn allows_vip_host(&self, host: &VipHost) -> bool {
        let (VipHost::Address(address), Some(settings)) = (host, &self.cluster.network) else {
            return true;
        };
        let mut ranges = settings.vip_ranges.iter().flat_map(|range| parse_address_range(range));
        ranges.any(|range| range.contains(address))
    }

    /// Only apps of the same group may share a VIP, so the users of another group cannot receive
    /// its connections.
    fn check_vip_owners(&self, plan: &Plan) -> Result<(), Invalid> {
        let mut owners = BTreeMap::new();
        for app in plan.apps.values().filter_map(|transition| transition.new.as_deref()) {
            for label in app.vip_labels() {
                let Ok(vip) = &label.vip else { continue };
                if self.catalog.claims().has_vip(&app.id, &vip.host) {
                    continue;
                }

                let owner = owners.entry(vip.host.clone()).or_insert_with(|| {
                    let mut holders = self.catalog.claims().apps_with_vip(&vip.host);
                    let holder = holders.find(|holder| keeps_vip(plan, holder, &vip.host));
                    holder.unwrap_or(&app.id).parent()
                });
                if *owner != app.id.parent() {
                    let rule = "belongs to another group; choose another name or address";
                    return Err(invalid_label(app, &label, rule));
                }
            }
        }
        Ok(())
    }

    fn check_address_shares(&self, plan: &Plan) -> Result<(), Invalid> {
        let Some(settings) = &self.cluster.network else { return Ok(()) };
        let Ok(range) = parse_address_range(&settings.stable_range) else { return Ok(()) };
        let limit = range.hosts().count() * TENANT_ADDRESS_PERCENT / 100;

        let mut growths: BTreeMap<PathId, usize> = BTreeMap::new();
        for (id, transition) in &plan.apps {
            let old = transition.old.as_deref().map_or(0, stable_addresses);
            let new = transition.new.as_deref().map_or(0, stable_addresses);
            if new > old && transition.restores.is_none() {
                *growths.entry(tenant::of_app(id)).or_default() += new - old;
            }
        }

        for (group, growth) in growths {
            if self.catalog.claims().addresses_of(&group) + growth > limit {
                let message = format!(
                    "the group '{group}' may have at most {limit} stable addresses; remove apps or VIP labels"
                );
                return Err(Invalid::at("/networks", message));
            }
        }
        Ok(())
    }

    /// Returns a sentence for each network setting of `app` that does less than a user may expect.
    pub(super) fn network_warnings(&self, old: Option<&App>, app: &App) -> Vec<String> {
        let id = &app.id;
        let mut warnings = Vec::new();

        let has_vips = app.vip_labels().next().is_some();
        if has_vips && !self.has_cluster_network() {
            warnings.push(format!("the VIPs of {id} have no effect, because {NETWORK_IS_OFF}"));
        }

        if app.joins_cluster() && !self.has_cluster_network() {
            warnings.push(format!("{id} needs a CNI network, because {NETWORK_IS_OFF}"));
        }
        let had_address = self.has_cluster_network() && old.is_some_and(App::has_stable_address);
        if had_address && !app.has_stable_address() {
            warnings.push(format!(
                "{id} loses its stable address, which needs the network 'cluster'; restart its \
                 clients after the update"
            ));
        }

        let of_segments = self.segment_warnings(old, app).into_iter();
        warnings.extend(of_segments.map(|text| format!("warning: {text}")));

        if let Some(AllowFrom::Roles(roles)) = app.allowed_clients().as_deref() {
            // A gang allows its own role by itself.
            if roles.contains(UNRESERVED_ROLE) && app.mezzo.allow_from.is_some() {
                warnings.push(format!(
                    "{id} allows the role '*', which is not a wildcard; see --allow-from-all"
                ));
            }
            if !roles.contains(&app.role) && !app.has_segments() {
                warnings.push(format!("{id} denies connections from its own role '{}'", app.role));
            }
            if app.ports().any(|port| port.host_port.is_some()) && !app.has_segments() {
                warnings.push(format!("the published ports of {id} stay open to all clients"));
            }
        }
        warnings
    }

    /// Returns a sentence for each way in which `app` is less isolated than it seems to be.
    fn segment_warnings(&self, old: Option<&App>, app: &App) -> Vec<String> {
        let App { id, role, mezzo, .. } = app;
        let mut warnings = Vec::new();
        if !app.has_segments() {
            if old.is_some_and(App::has_segments) && app.joins_cluster() {
                warnings.push(format!("{id} leaves its segments, so it is no longer isolated"));
            }
            return warnings;
        }

        if matches!(&mezzo.allow_from, Some(AllowFrom::Roles(roles)) if roles.contains(role)) {
            warnings.push(format!(
                "{id} admits all tasks of its role, whatever their networks; remove '{role}' from \
                 allowFrom"
            ));
        }
        if app.one_off().is_some() || old.is_some_and(|old| old.mezzo.segments == mezzo.segments) {
            return warnings;
        }

        let others =
            self.catalog.apps(&PathId::root()).filter(|other| other.id.parent() != id.parent());
        let neighbours = Vec::from_iter(others.filter(|other| other.shares_segment_with(app)));
        let has_same_name =
            |other: &PathId| other.segments().next_back() == id.segments().next_back();
        // All services with `network_mode: bridge` share one segment, as in Docker.
        let is_bridged = mezzo.segments.iter().all(|segment| segment == BRIDGE_NETWORK);
        if !is_bridged && let Some(twin) = neighbours.iter().find(|other| has_same_name(&other.id))
        {
            warnings.push(format!(
                "{id} shares a network with {}, so they can reach each other; if one is a copy \
                 of the other, give each its own network",
                twin.id
            ));
        }

        // Docker's network is internal for all projects, whichever file says so.
        let is_internal = |segment: &String| {
            neighbours.iter().any(|it| it.mezzo.internal && it.mezzo.segments.contains(segment))
        };
        if !mezzo.internal && mezzo.segments.iter().all(is_internal) {
            warnings.push(format!(
                "{id} can reach the internet, although its networks are internal in another \
                 project; add `internal: true` to them"
            ));
        }
        warnings
    }
}

fn route_without_host_port(app: &App) -> Option<usize> {
    app.mezzo.routes.iter().position(|route| {
        app.ports().nth(route.port_index).is_some_and(|port| port.host_port.is_none())
    })
}

fn keeps_vip(plan: &Plan, holder: &PathId, host: &VipHost) -> bool {
    let Some(transition) = plan.apps.get(holder) else { return true };
    transition.new.as_ref().is_some_and(|app| app.vips().any(|vip| vip.host == *host))
}

fn invalid_label(app: &App, label: &VipLabel<'_>, rule: impl Display) -> Invalid {
    let path = format!("{}/labels/{}", app.port_path(label.port_index), label.key);
    Invalid::at(path, format!("the VIP '{}' of '{}' {rule}", label.value, app.id))
}
