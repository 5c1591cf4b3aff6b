//! Shares the scans of an agent's resources between clients (frameworks in roles).
//!
//! The search for a client that takes an agent's resources cannot be interrupted. Without this cache, it would scan up
//! to 2000 reservations for each of tens of thousands of roles.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_types::{Resource, Resources, Value, role_and_ancestors};

use super::quotas::Quotas;
use super::roles::{Client, NodeId};
use crate::Capabilities;

/// Number of scans after which clients are grouped into classes. Most searches end earlier.
const SCANS: usize = 8;

/// Minimum number of an agent's resources for which finding a client's class is faster than a scan.
const RESOURCES_MIN: usize = 16;

/// Maximum number of cached results. The roles of a class are mostly visited one after another, so few are needed.
const CLASSES_MAX: usize = 256;

/// Number of port ranges that take as long to scan as one resource.
const RANGES_PER_RESOURCE: usize = 16;

/// Returns the number of resources in the list. A resource with many ranges counts several times.
pub(super) fn scan_length(resources: &Resources) -> usize {
    let length = |resource: &Resource| match &resource.value {
        Value::Ranges(ranges) => 1 + ranges.iter().count() / RANGES_PER_RESOURCE,
        Value::Scalar(_) | Value::Set(_) => 1,
    };
    resources.iter().map(length).sum()
}

/// The properties of a client that decide which of an agent's resources it may get.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Class<'a> {
    /// The client's role or its nearest ancestor that has a reservation on the agent.
    owner: Option<&'a str>,
    /// The client's top-level role, if that role has a quota.
    quota: Option<NodeId>,
    /// The capabilities that `Preferences::can_use` reads.
    capabilities: [bool; 3],
}

/// The results of one kind of scan of one agent. They are valid until the agent or a quota changes.
pub(super) struct ScanCache<'a, T> {
    total: &'a Resources,
    scanned: &'a Resources,
    scans: usize,
    /// The result for the previous client. Frameworks of one role are visited one after another.
    last: Option<(&'a Arc<str>, Capabilities, T)>,
    /// The roles that have reservations on the agent; `None` while clients are not grouped into classes.
    owners: Option<BTreeSet<&'a str>>,
    by_class: BTreeMap<Class<'a>, T>,
}

impl<'a, T> ScanCache<'a, T> {
    /// Creates a cache for the agent with these total resources. `scanned` is the part that each scan reads.
    pub(super) fn new(total: &'a Resources, scanned: &'a Resources) -> Self {
        ScanCache { total, scanned, scans: 0, last: None, owners: None, by_class: BTreeMap::new() }
    }

    /// Returns the result for the client. Calls `scan` unless the result for an equivalent client is cached.
    pub(super) fn get(
        &mut self,
        client: &'a Client,
        capabilities: Capabilities,
        quotas: &Quotas,
        scan: impl FnOnce() -> T,
    ) -> &T {
        let is_known =
            self.last.as_ref().is_some_and(|last| *last.0 == client.role && last.1 == capabilities);
        if !is_known {
            self.last = None;
            self.scans += 1;
            let total = self.total;
            if self.scans == SCANS && scan_length(self.scanned) >= RESOURCES_MIN {
                self.owners = Some(total.iter().filter_map(Resource::reservation_role).collect());
            }
        }
        let Some(owners) = &self.owners else {
            return &self.last.get_or_insert_with(|| (&client.role, capabilities, scan())).2;
        };
        let Capabilities { revocable, shared, reservation_refinement, .. } = capabilities;
        let class = Class {
            owner: role_and_ancestors(&client.role).find(|role| owners.contains(role)),
            quota: quotas.get(client.top).map(|_| client.top),
            capabilities: [revocable, shared, reservation_refinement],
        };
        if self.by_class.len() >= CLASSES_MAX {
            self.by_class.clear();
        }
        self.by_class.entry(class).or_insert_with(scan)
    }
}
