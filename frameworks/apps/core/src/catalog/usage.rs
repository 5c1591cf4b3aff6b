//! The numbers of service ports and roles that the definitions use.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use mezzo_apps_model::{App, PathId};
use mezzo_limits::{Budget, Shares};
use mezzo_toolkit::master_limits::{ROLE_LIST_BYTES_MAX, ROLES_MAX, role_bytes};

use crate::{Catalog, Config, Error, Plan, tenant};

/// A smaller range of ports is divided as if it had this size, because its shares would not fit a
/// few apps.
pub(super) const DIVIDED_PORTS_MIN: usize = 64;

pub(crate) struct PortUsage {
    range: RangeInclusive<u16>,
    /// Number of ports from `range` by tenant.
    ports: Shares<PathId>,
    /// Number of apps by role. The apps of all roles may wait at once, so all roles must fit into
    /// the FrameworkInfo.
    roles: Budget<String>,
    role_bytes: usize,
}

impl PortUsage {
    pub fn new(config: &Config) -> PortUsage {
        let range = config.service_ports.clone();
        let ports = Shares::new(range.len().max(DIVIDED_PORTS_MIN));
        // The framework always has the default role.
        let mut roles = Budget::default();
        roles.take(&config.default_role, 1);
        PortUsage { range, ports, roles, role_bytes: role_bytes(&config.default_role) }
    }

    pub fn add(&mut self, app: &App) {
        self.ports.take(&tenant::of_app(&app.id), self.ports_of(app).count());
        if self.roles.usage(&app.role) == 0 {
            self.role_bytes += role_bytes(&app.role);
        }
        self.roles.take(&app.role, 1);
    }

    pub fn remove(&mut self, app: &App) {
        self.ports.release(&tenant::of_app(&app.id), self.ports_of(app).count());
        self.roles.release(&app.role, 1);
        if self.roles.usage(&app.role) == 0 {
            self.role_bytes -= role_bytes(&app.role);
        }
    }

    /// Checks the ports that a plan adds to each tenant, less the ports that it frees. The port of
    /// a TCP route stays with its tenant, so removing it frees nothing, and its return adds
    /// nothing.
    pub fn check_ports(&self, plan: &Plan, catalog: &Catalog) -> Result<(), Error> {
        let mut changes: BTreeMap<PathId, (usize, Vec<u16>)> = BTreeMap::new();
        for (id, transition) in &plan.apps {
            let routed =
                Vec::from_iter(catalog.published_routes(id).filter_map(|route| route.port));
            let [old, new] = [&transition.old, &transition.new].map(|app| {
                let ports = app.iter().flat_map(|app| self.ports_of(app));
                Vec::from_iter(ports.filter(|port| !routed.contains(port)))
            });

            let (before, after) = changes.entry(tenant::of_app(id)).or_default();
            *before += old.len();
            after.extend(new);
        }

        changes.retain(|_, (before, after)| after.len() > *before);
        for (group, (before, after)) in changes {
            let retained = catalog.routes.ledger.retained_ports(&group, &self.range);
            let after = after.iter().filter(|port| !retained.contains(port)).count();
            if after > before
                && let Err(excess) = self.ports.check(&group, after - before + retained.len())
            {
                return Err(Error::TooManyPorts { group, excess });
            }
        }
        Ok(())
    }

    /// Checks the roles that no app has yet.
    pub fn check_roles(&self, plan: &Plan) -> Result<(), Error> {
        let mut added = BTreeSet::new();
        let mut bytes = self.role_bytes;
        for app in plan.apps.values().flat_map(|transition| &transition.new) {
            if self.roles.usage(&app.role) > 0 || !added.insert(&app.role) {
                continue;
            }
            bytes += role_bytes(&app.role);
            if self.roles.holders() + added.len() > ROLES_MAX || bytes > ROLE_LIST_BYTES_MAX {
                return Err(Error::TooManyRoles(app.role.clone()));
            }
        }
        Ok(())
    }

    fn ports_of(&self, app: &App) -> impl Iterator<Item = u16> {
        app.ports().map(|port| port.service_port).filter(|port| self.range.contains(port))
    }
}
