//! The connections that a plan ends without being asked to.
//!
//! A file that Mezzo 0.2 has deployed gets its segments at the next `apply`, even if it is
//! unchanged. The scheduler does not know who connects, so it counts each app that may connect.

use std::collections::BTreeSet;

use mezzo_apps_model::{App, PathId};
use mezzo_harms::{Harm, HarmKind, name_list};

use crate::{Catalog, Plan, Transition};

/// The losses that the first segments of existing apps cause.
#[derive(Default)]
pub(crate) struct LostAccess {
    /// The groups of these apps.
    projects: BTreeSet<String>,
    /// The roles, projects and apps that can no longer connect to these apps.
    clients: BTreeSet<String>,
    /// The projects that have admitted these apps only because they had no segments.
    servers: BTreeSet<String>,
}

impl LostAccess {
    /// Returns `None` if no app loses access. `isolate_roles` is the cluster's default policy.
    pub fn of(
        plan: &Plan,
        catalog: &Catalog,
        isolate_roles: bool,
        may_view_role: &dyn Fn(&str) -> bool,
    ) -> Option<LostAccess> {
        let mut lost = LostAccess::default();
        for transition in plan.apps.values() {
            let Transition { old: Some(old), new: Some(new), restores: None, .. } = transition
            else {
                continue;
            };
            if old.has_segments() || !old.joins_cluster() || !new.has_segments() {
                continue;
            }
            lost.projects.insert(new.id.parent().unwrap_or_default().to_string());

            for (other_old, other_new) in remaining_apps(plan, catalog, &PathId::root()) {
                let loses = |server: [&App; 2], client: [&App; 2]| {
                    server[0].admits(client[0], isolate_roles)
                        && !server[1].admits(client[1], isolate_roles)
                };
                let own = [&**old, &**new];
                let other = [other_old, other_new];

                if loses(own, other) {
                    lost.clients.insert(describe(other_new, new, may_view_role));
                }
                if other_old.has_segments() && loses(other, own) {
                    lost.servers.insert(describe(other_new, new, may_view_role));
                }
            }
        }
        (!lost.clients.is_empty() || !lost.servers.is_empty()).then_some(lost)
    }

    pub fn harm(&self) -> Harm {
        let projects = name_list(&self.projects).unwrap_or_default();
        let mut message = format!("the networks of {projects} become isolated");
        if let Some(clients) = name_list(&self.clients) {
            message += &format!("; these clients lose access: {clients}");
        }
        if let Some(servers) = name_list(&self.servers) {
            message += &format!("; its services can no longer reach {servers}");
        }

        Harm::new(HarmKind::Downtime, projects, message)
            .remedy("x-mezzo.allowFrom admits a role, and an external network connects projects")
            .implied_by_force()
    }
}

/// Returns a warning for each app that a rollback takes out of the segments of its neighbours.
pub(crate) fn separations(plan: &Plan, catalog: &Catalog) -> Vec<String> {
    let mut warnings = Vec::new();
    for (id, transition) in plan.apps.iter().filter(|(_, app)| app.restores.is_some()) {
        let Transition { old: Some(old), new: Some(new), .. } = transition else { continue };
        if old.mezzo.segments == new.mezzo.segments {
            continue;
        }

        let mut names = BTreeSet::new();
        for (before, after) in remaining_apps(plan, catalog, &id.parent().unwrap_or_default()) {
            if before.shares_segment_with(old) && after.is_separated_from(new) {
                names.insert(after.id.to_string());
            }
        }
        if let Some(names) = name_list(&names) {
            warnings.push(format!("{id} no longer shares a network with {names}"));
        }
    }
    warnings
}

/// Returns the definitions before and after a plan, for the lasting apps of a group.
fn remaining_apps<'a>(
    plan: &'a Plan,
    catalog: &'a Catalog,
    group: &PathId,
) -> impl Iterator<Item = (&'a App, &'a App)> + use<'a> {
    let pruned = BTreeSet::from_iter(plan.pruned());
    let lasting =
        catalog.apps(group).filter(move |app| app.one_off().is_none() && !pruned.contains(&app.id));
    lasting.filter_map(|old| {
        let new = plan.apps.get(&old.id).map_or(Some(old), |transition| transition.new.as_ref())?;
        Some((&**old, &**new))
    })
}

/// Names the largest unit to which `other` belongs, and `own` does not.
fn describe(other: &App, own: &App, may_view_role: &dyn Fn(&str) -> bool) -> String {
    let group = other.id.parent().unwrap_or_default();
    if other.role != own.role && may_view_role(&other.role) {
        format!("the role {}", other.role)
    } else if other.role != own.role {
        "roles that you may not view".to_owned()
    } else if other.has_segments() && other.id.parent() != own.id.parent() {
        format!("the project {group}")
    } else {
        other.id.to_string()
    }
}
