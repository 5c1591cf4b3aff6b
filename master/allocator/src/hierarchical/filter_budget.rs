//! Limits the memory of the decline filters of one principal.
//!
//! A framework can set decline filters that last a year, in each of its roles and on each agent, so
//! filters can pile up. Each principal therefore has a memory budget for them. Once that is used
//! up, the principal's new filters last only seconds. Its frameworks then get more offers than they
//! want, but other principals are not affected.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use mezzo_types::{Principal, Resources};

use super::memory::list_bytes;
use crate::FILTER_DURATION_MAX;

/// Memory budget for the decline filters of each principal, in bytes: enough for 100 frameworks
/// that decline 50,000 agents each. Beyond it, new filters expire after at most 5 s.
const BYTES_MAX: usize = 256 << 20;

/// Maximum duration of a new decline filter while the principal's filters exceed their memory
/// budget. Five seconds is also the default of Mesos' `refuse_seconds`.
const SHORT_FILTER_DURATION: Duration = Duration::from_secs(5);

/// Memory of one decline filter without its resources, in bytes.
const FILTER_BYTES: usize = 32;

/// The memory that the decline filters of one principal use. A filter subtracts its size when it is
/// dropped.
#[derive(Default)]
pub(super) struct Usage(AtomicUsize);

impl Usage {
    fn add(&self, bytes: usize) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
    }

    fn subtract(&self, bytes: usize) {
        self.0.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// The memory that decline filters use, per principal. Covers every principal that has frameworks
/// or filters.
pub(super) struct FilterBudgets {
    by_principal: BTreeMap<Option<Principal>, Weak<Usage>>,
    pub(super) bytes_max: usize,
}

impl Default for FilterBudgets {
    fn default() -> Self {
        Self { by_principal: BTreeMap::new(), bytes_max: BYTES_MAX }
    }
}

impl FilterBudgets {
    /// Returns the counter that all frameworks of the principal share.
    pub(super) fn usage_of(&mut self, principal: &Option<Principal>) -> Arc<Usage> {
        if let Some(usage) = self.by_principal.get(principal).and_then(Weak::upgrade) {
            return usage;
        }
        self.by_principal.retain(|_, usage| usage.strong_count() > 0);
        let usage = Arc::new(Usage::default());
        self.by_principal.insert(principal.clone(), Arc::downgrade(&usage));
        usage
    }

    /// Returns the maximum duration of a new decline filter. The duration is short if the existing
    /// filters of the principal (`usage`) have used up its memory budget.
    pub(super) fn longest_filter(&self, usage: &Usage) -> Duration {
        let is_within_budget = usage.0.load(Ordering::Relaxed) < self.bytes_max;
        if is_within_budget { FILTER_DURATION_MAX } else { SHORT_FILTER_DURATION }
    }
}

/// A list of declined resources. Its memory counts only once against the principal's budget, even
/// if several decline filters share the list.
struct List {
    resources: Resources,
    bytes: usize,
    usage: Arc<Usage>,
}

impl Drop for List {
    fn drop(&mut self) {
        self.usage.subtract(self.bytes);
    }
}

/// The resources of one decline filter. Their memory counts against the budget of the framework's
/// principal until this value is dropped.
pub(super) struct DeclinedResources(Arc<List>);

impl DeclinedResources {
    /// Creates a decline filter's resource list and adds its memory to `usage`, the principal's
    /// counter. To save memory, shares the list of a filter in `others` that has equal resources
    /// and the same principal.
    pub(super) fn new<'a>(
        resources: Resources,
        usage: &Arc<Usage>,
        mut others: impl Iterator<Item = &'a DeclinedResources>,
    ) -> Self {
        usage.add(FILTER_BYTES);
        let equal = others
            .find(|other| Arc::ptr_eq(&other.0.usage, usage) && other.0.resources == resources);
        if let Some(equal) = equal {
            return DeclinedResources(Arc::clone(&equal.0));
        }
        let bytes = list_bytes(&resources);
        usage.add(bytes);
        DeclinedResources(Arc::new(List { resources, bytes, usage: Arc::clone(usage) }))
    }

    pub(super) fn resources(&self) -> &Resources {
        &self.0.resources
    }

    /// Returns the estimated memory of the list.
    pub(super) fn bytes(&self) -> usize {
        self.0.bytes
    }

    /// Returns the address of the list, which is the same for all filters that share the list.
    pub(super) fn address(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }
}

impl Drop for DeclinedResources {
    fn drop(&mut self) {
        self.0.usage.subtract(FILTER_BYTES);
    }
}
