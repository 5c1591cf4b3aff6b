//! Ids of subcontainers: nested containers that have no resources, and count towards the limits of
//! an ancestor.
//!
//! The agent's API creates subcontainers. The tasks of a pod are nested too, but have their own
//! limits. The id shows the difference, so that the cgroup of a subcontainer can be found without a
//! record.

use mezzo_types::ContainerId;

const SEPARATOR: &str = ".sub-";

/// Returns the id for a new subcontainer of `parent`.
pub fn subcontainer_id(parent: &ContainerId, random: u64) -> ContainerId {
    format!("{parent}{SEPARATOR}{random:016x}").into()
}

/// Returns the ancestor whose limits apply to the subcontainer `id`, or `None` if `id` is not a
/// subcontainer.
pub fn limit_owner(id: &str) -> Option<&str> {
    id.split_once(SEPARATOR).map(|(owner, _)| owner)
}
