//! Adds and strips allocation roles: resources carry them in the allocator's API, but not in its
//! internal state.

use std::sync::Arc;

use mezzo_types::{IdMap, Resources, UNRESERVED_ROLE};
use smallvec::SmallVec;

use super::memory::list_bytes;

/// Maximum number of roles in the cache.
///
/// The limit also bounds the cost of hash collisions. Frameworks choose the role names, and could
/// choose names that all have the same hash. Even then, a lookup takes only microseconds.
const ROLES_MAX: usize = 4096;

/// Maximum memory of a cached list, in bytes. The limit is needed because a list stays in the cache
/// after its reservations and its role are gone, and its memory counts against no principal's
/// budget. A typical list takes less than 1 KiB.
const LIST_BYTES_MAX: usize = 16 << 10;

/// The last offered resources of each role, in two forms: without and with `allocation_role` set.
/// The cache usually saves rebuilding the list to set or clear that field, because identical agents
/// produce identical offers and most offers are returned unchanged.
#[derive(Default)]
pub(super) struct OfferCache {
    last: IdMap<Arc<str>, (Resources, Resources)>,
}

impl OfferCache {
    /// Returns `unallocated` with `role` as the allocation role.
    pub(super) fn allocated(&mut self, role: &Arc<str>, unallocated: &Resources) -> Resources {
        if let Some((cached, allocated)) = self.last.get(role)
            && cached == unallocated
        {
            return allocated.clone();
        }

        let allocated = unallocated.allocate(role.clone());
        if has_uncompared_fields(unallocated) || list_bytes(unallocated) > LIST_BYTES_MAX {
            return allocated;
        }

        if self.last.len() >= ROLES_MAX {
            self.last.clear();
        }
        self.last.insert(role.clone(), (unallocated.clone(), allocated.clone()));
        allocated
    }

    /// Groups the resources by allocation role, and clears `allocation_role` in each group.
    /// Resources without an allocation role are grouped under `*`.
    pub(super) fn by_role(&self, resources: &Resources) -> SmallVec<(Arc<str>, Resources), 1> {
        let first = resources.iter().next().and_then(|first| first.allocation_role.as_ref());
        if let Some((role, (unallocated, allocated))) =
            first.and_then(|role| self.last.get_key_value(role))
            && allocated == resources
        {
            return SmallVec::from([(role.clone(), unallocated.clone())]);
        }

        let part_for_role = |role: Option<&str>| {
            resources.filter(|resource| resource.allocation_role.as_deref() == role).unallocated()
        };
        let roles = resources.allocation_roles().into_iter();
        let mut parts =
            SmallVec::from_iter(roles.map(|role| (role.clone(), part_for_role(Some(&role)))));
        let rest = part_for_role(None);
        if !rest.is_empty() {
            parts.push((UNRESERVED_ROLE.into(), rest));
        }
        parts
    }
}

/// Returns whether the resources may have fields that `==` ignores, such as a volume's path and
/// creator. Such resources must not be cached, because a lookup could return an equal list with
/// different values in those fields.
pub(super) fn has_uncompared_fields(resources: &Resources) -> bool {
    resources.iter().any(|resource| resource.disk.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_role_splits_resources_and_strips_role() {
        let unallocated = Resources::parse("cpus:2;mem:64", "*").unwrap();
        let mut offer_cache = OfferCache::default();
        let offer = offer_cache.allocated(&"eng".into(), &unallocated);
        assert_eq!(offer, unallocated.allocate("eng"));
        assert_eq!(*offer_cache.by_role(&offer), [("eng".into(), unallocated.clone())]);

        // `by_role` splits resources that have different allocation roles, and puts resources
        // without a role under `*`.
        let one_cpu = Resources::parse("cpus:1", "*").unwrap();
        let mixed = offer + one_cpu.allocate("ops") + one_cpu.clone();
        let parts =
            [("eng".into(), unallocated), ("ops".into(), one_cpu.clone()), ("*".into(), one_cpu)];
        assert_eq!(*offer_cache.by_role(&mixed), parts);
    }

    #[test]
    fn large_lists_are_not_cached() {
        let list = |number: u32| Resources::parse(&format!("r{number}:1"), "*").unwrap();
        let large: Resources = (0..500).map(list).sum();
        let mut offer_cache = OfferCache::default();
        assert_eq!(offer_cache.allocated(&"eng".into(), &large), large.allocate("eng"));
        assert!(offer_cache.last.is_empty());
    }
}
