//! The tenants among which the scheduler divides its storage, service ports and deployments.
//!
//! A tenant is a top-level group. Its name is the only role that its apps can have besides the
//! default role, and it also covers the records of groups, which have no role. The apps in the root
//! group are one more tenant, `/`.

use mezzo_apps_model::PathId;
use mezzo_apps_model::backup::DataSet;
use mezzo_types::top_level_role;

use crate::Plan;

pub(crate) fn of_app(app: &PathId) -> PathId {
    app.top_level_group().unwrap_or_default()
}

pub(crate) fn of_group(group: &PathId) -> PathId {
    group.top_level_group().unwrap_or_else(|| group.clone())
}

/// Returns the group that is named after a top-level role, or else the root group.
pub(crate) fn of_role(role: &str) -> PathId {
    format!("/{}", top_level_role(role)).parse().unwrap_or_default()
}

pub(crate) fn of_set(set: &DataSet) -> PathId {
    if set.of_project { of_group(&set.owner) } else { of_app(&set.owner) }
}

/// Returns the root group for a plan that changes the apps of several tenants.
pub(crate) fn of_plan(plan: &Plan) -> PathId {
    let mut tenants = plan.apps.keys().map(of_app);
    let first = tenants.next().or_else(|| plan.groups.keys().next().map(of_group));
    let first = first.unwrap_or_default();
    if tenants.all(|tenant| tenant == first) { first } else { PathId::root() }
}
