//! Checks of the tasks and executors that agents report. A compromised agent can report any values.

use std::collections::BTreeSet;

use mezzo_proto::v1;
use mezzo_types::validate_role;

/// Returns the allocation role that the resources name, unless that role is invalid. The allocator's memory for a role
/// grows with the square of its depth. The framework's own `roles` always pass, because earlier releases allowed longer
/// names.
pub(crate) fn reported_role(
    resources: &[v1::Resource],
    roles: &BTreeSet<String>,
) -> Option<String> {
    let role = resources.iter().find_map(|r| r.allocation_info.as_ref()?.role.as_ref())?;
    (roles.contains(role) || validate_role(role).is_ok()).then(|| role.clone())
}
