//! The part of a task's resources that a resize replaces.

use mezzo_proto::v1;

/// Returns whether a resize can change the resource or limit with this name.
pub fn is_resizable(name: &str) -> bool {
    matches!(name, "cpus" | "mem")
}

/// Replaces the `cpus` and `mem` in a task's `resources` with those of `size`.
pub fn apply_size(resources: &mut Vec<v1::Resource>, size: &v1::TaskSize) {
    resources.retain(|resource| !is_resizable(&resource.name));
    resources.splice(..0, size.resources.iter().cloned());
}
