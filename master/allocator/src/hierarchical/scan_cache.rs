//! Cache of the answers to "which of this agent's resources may this framework use?".
//!
//! To make an offer, the allocator tries one *client* (a framework in one of its roles) after
//! another, and cannot pause that search. For each client it scans the agent's resources, which can
//! include up to 2000 reservations. There can be tens of thousands of clients, so clients that
//! would get the same result share one scan.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_types::{Resource, Resources, role_and_ancestors};

use super::memory::resource_bytes;
use super::roles::{Client, NodeId};
use crate::Capabilities;

/// Number of scans of one agent's resources after which the cache starts to share results between
/// similar roles (see `Class`). Starting earlier does not pay off, because the allocator usually
/// finds a framework for the agent sooner.
const SCANS_BEFORE_SHARING: usize = 8;

/// Minimum length of an agent's resource list for sharing scan results between roles. Scanning a
/// shorter list is faster than computing the cache key (`Class`).
const RESOURCES_MIN: usize = 16;

/// Maximum number of cached scan results; a full cache is cleared. A small cache suffices, because
/// the allocator mostly visits roles with the same cache key (`Class`) one after another.
const CLASSES_MAX: usize = 256;

/// This many bytes of reservation labels or port ranges take as long to copy or compare as a
/// typical resource.
const BYTES_PER_RESOURCE: usize = 256;

/// Returns the cost of scanning the list: 1 for each typical resource, and more for a resource with
/// many labels or ranges.
pub(super) fn scan_length(resources: &Resources) -> usize {
    resources.iter().map(|resource| resource_bytes(resource).div_ceil(BYTES_PER_RESOURCE)).sum()
}

/// The cache key: the properties of a client (a framework in a role) that decide which of an
/// agent's resources it may be offered.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Class<'a> {
    /// The nearest role that has a reservation on the agent, searching from the framework's role up
    /// through its parents.
    owner: Option<&'a str>,
    /// The role that allocations are charged to.
    quota_role: NodeId,
    /// The framework capabilities that affect which resources it can use: revocable resources,
    /// shared resources and reservation refinement.
    capabilities: [bool; 3],
}

/// Caches, for one agent, which resources each client (a framework in a role) may use. `T` is the
/// result of scanning the agent's resources for one client. The results are valid until the agent
/// or a quota changes.
pub(super) struct ScanCache<'a, T> {
    total: &'a Resources,
    scanned: &'a Resources,
    scans: usize,
    /// The role, capabilities and result of the latest scan of the agent's resources. The allocator
    /// visits the frameworks of a role one after another, so the next framework can often reuse
    /// this result.
    last: Option<(&'a Arc<str>, Capabilities, T)>,
    /// The roles that have reservations on the agent, needed to compute the keys of `by_class`.
    /// `None` while `by_class` is not in use, which is for the first few scans and for agents with
    /// few resources.
    owners: Option<BTreeSet<&'a str>>,
    by_class: BTreeMap<Class<'a>, T>,
}

impl<'a, T> ScanCache<'a, T> {
    /// Creates an empty cache for an agent with the resources `total`. `scanned` is the list that
    /// will be scanned for each framework: the agent's free resources, or all of them.
    pub(super) fn new(total: &'a Resources, scanned: &'a Resources) -> Self {
        ScanCache { total, scanned, scans: 0, last: None, owners: None, by_class: BTreeMap::new() }
    }

    /// Returns the result of `scan`, which finds the agent's resources that `client` (a framework
    /// in a role) may use. Skips the call if the cache has the result for a client that may use the
    /// same resources.
    pub(super) fn get(
        &mut self,
        client: &'a Client,
        capabilities: Capabilities,
        scan: impl FnOnce() -> T,
    ) -> &T {
        let is_cached =
            self.last.as_ref().is_some_and(|last| *last.0 == client.role && last.1 == capabilities);
        if !is_cached {
            self.last = None;
            self.scans += 1;
            let total = self.total;
            if self.scans == SCANS_BEFORE_SHARING && scan_length(self.scanned) >= RESOURCES_MIN {
                self.owners = Some(total.iter().filter_map(Resource::reservation_role).collect());
            }
        }

        let Some(owners) = &self.owners else {
            return &self.last.get_or_insert_with(|| (&client.role, capabilities, scan())).2;
        };

        let Capabilities { revocable, shared, reservation_refinement, .. } = capabilities;
        let class = Class {
            owner: role_and_ancestors(&client.role).find(|role| owners.contains(role)),
            quota_role: client.quota_role,
            capabilities: [revocable, shared, reservation_refinement],
        };
        if self.by_class.len() >= CLASSES_MAX {
            self.by_class.clear();
        }
        self.by_class.entry(class).or_insert_with(scan)
    }
}
