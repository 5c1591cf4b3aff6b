//! Names that only the tasks of one segment resolve, as the containers of one network do in Docker.

use crate::cluster_names::is_dns_name;

/// Maximum number of names that a stable address has in all its segments. Every agent receives them
/// with each change of the backends.
pub const SEGMENT_NAMES_MAX: usize = 256;
/// Maximum number of names that only one task resolves.
pub const LINKS_MAX: usize = 64;

/// The end of a name that stands for each instance, numbered from 0.
pub const INSTANCE_INDEX: &str = "{index}";
/// The end of a name that stands for each instance, numbered from 1.
pub const INSTANCE_NUMBER: &str = "{number}";
/// The target of a link that leads to the task's own address.
pub const LINK_TO_SELF: &str = ".";

/// Returns whether `pattern` is a DNS name, which may end with a placeholder for instances.
pub fn is_name_pattern(pattern: &str) -> bool {
    let stem = pattern.strip_suffix(INSTANCE_INDEX).or(pattern.strip_suffix(INSTANCE_NUMBER));
    is_dns_name(stem.unwrap_or(pattern))
}

/// Returns whether a link may lead from `alias` to `target`.
pub fn is_link(alias: &str, target: &str) -> bool {
    is_dns_name(alias) && (target == LINK_TO_SELF || is_dns_name(target))
}

/// Returns the form in which agents get a name within a segment. No DNS name has this form.
pub fn segment_name_key(name: &str, segment: &str, role: &str) -> String {
    format!("{name}@{segment}@{role}")
}
