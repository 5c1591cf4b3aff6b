//! The tenants among which the scheduler divides its storage, service ports and deployments.
//!
//! A tenant is a top-level group. Its name is the only role that its apps can have besides the
//! default role, and it also covers the records of groups, which have no role. The apps in the root
//! group are one more tenant, `/`.

use mezzo_apps_model::PathId;
use mezzo_apps_model::backup::DataSet;
use mezzo_types::top_level_role;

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
