//! The numbers of service ports and roles that the definitions use.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use mezzo_apps_model::{App, PathId};
use mezzo_limits::{Budget, Shares};
use mezzo_toolkit::master_limits::{ROLE_LIST_BYTES_MAX, ROLES_MAX, role_bytes};

use crate::{Config, Error, Plan, tenant};

/// A smaller range of service ports is divided as if it had this size, because its shares would not
/// fit a few apps.
const DIVIDED_PORTS_MIN: usize = 64;

pub(crate) struct Usage {
    range: RangeInclusive<u16>,
    /// Number of ports from `range` by tenant.
    ports: Shares<PathId>,
    /// Number of apps by role. The apps of all roles may wait at once, so all roles must fit into
    /// the FrameworkInfo.
    roles: Budget<String>,
    role_bytes: usize,
}

impl Usage {
    pub fn new(config: &Config) -> Usage {
        let range = config.service_ports.clone();
        let ports = Shares::new(range.len().max(DIVIDED_PORTS_MIN));
        // The framework always has the default role.
        let mut roles = Budget::default();
        roles.take(&config.default_role, 1);
        Usage { range, ports, roles, role_bytes: role_bytes(&config.default_role) }
    }

    pub fn add(&mut self, app: &App) {
        self.ports.take(&tenant::of_app(&app.id), self.ports_of(app));
        if self.roles.usage(&app.role) == 0 {
            self.role_bytes += role_bytes(&app.role);
        }
        self.roles.take(&app.role, 1);
    }

    pub fn remove(&mut self, app: &App) {
        self.ports.release(&tenant::of_app(&app.id), self.ports_of(app));
        self.roles.release(&app.role, 1);
        if self.roles.usage(&app.role) == 0 {
            self.role_bytes -= role_bytes(&app.role);
        }
    }

    /// Checks the ports that a plan adds to each tenant, less the ports that it frees.
    pub fn check_ports(&self, plan: &Plan) -> Result<(), Error> {
        let mut changes: BTreeMap<PathId, (usize, usize)> = BTreeMap::new();
        for (id, transition) in &plan.apps {
            let (before, after) = changes.entry(tenant::of_app(id)).or_default();
            *before += transition.old.as_ref().map_or(0, |app| self.ports_of(app));
            *after += transition.new.as_ref().map_or(0, |app| self.ports_of(app));
        }

        for (group, (before, after)) in changes {
            if let Err(excess) = self.ports.check(&group, after.saturating_sub(before)) {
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

    fn ports_of(&self, app: &App) -> usize {
        app.ports().filter(|port| self.range.contains(&port.service_port)).count()
    }
}
