//! Cache of the answers to "does this decline filter block this offer?".
//!
//! To make an offer, the allocator tries one framework and role after another, and cannot pause
//! that search. Tens of thousands of decline filters can share the same long list of declined
//! resources. The cache compares each stored list with the offer only once. The comparisons
//! therefore take time in proportion to the total size of the stored lists, which `filter_budget`
//! limits.

use std::collections::BTreeMap;

use mezzo_types::Resources;

use super::filter_budget::DeclinedResources;

/// Minimum size of a list of declined resources, in bytes, for using the cache. Comparing a shorter
/// list with the offer is faster than a cache lookup.
const BYTES_MIN: usize = 4096;

/// Converts the size of a list of declined resources to the unit of the allocator's work limit, the
/// *check* (trying one agent for one framework). Comparing this many bytes with an offer takes
/// about as long as one check.
const BYTES_PER_CHECK: usize = 1024;

/// Maximum number of offers whose results are cached.
const OFFERS_MAX: usize = 64;

/// Remembers whether a list of declined resources contains all resources of an offer. The list and
/// the offer are identified by their memory addresses, so the results are valid only until a
/// decline filter changes.
#[derive(Default)]
pub(super) struct FilterCache {
    /// Maps the address of an offer's resource list to a clone of that list and to the comparison
    /// results, which are keyed by the address of the declined list. The clone shares the offer's
    /// memory and keeps it allocated, so that no other offer can get the same address.
    by_offer: BTreeMap<usize, (Resources, BTreeMap<usize, bool>)>,
    /// Cost of the comparisons so far, in the unit of the allocator's work limit (see
    /// `BYTES_PER_CHECK`).
    pub(super) checks: usize,
}

impl FilterCache {
    /// Returns whether all resources in `offer` are among the `declined` resources, so that the
    /// filter blocks the offer.
    pub(super) fn contains(&mut self, declined: &DeclinedResources, offer: &Resources) -> bool {
        if declined.bytes() < BYTES_MIN {
            return declined.resources().contains(offer);
        }

        let Some(first) = offer.iter().next() else { return true };
        let address = std::ptr::from_ref(first).addr();
        if self.by_offer.len() >= OFFERS_MAX && !self.by_offer.contains_key(&address) {
            self.by_offer.clear();
        }

        let (_, results) =
            self.by_offer.entry(address).or_insert_with(|| (offer.clone(), BTreeMap::new()));
        *results.entry(declined.address()).or_insert_with(|| {
            self.checks += declined.bytes() / BYTES_PER_CHECK;
            declined.resources().contains(offer)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::filter_budget::Usage;
    use super::*;

    fn list(count: u32) -> Resources {
        (0..count).map(|number| Resources::parse(&format!("r{number}:1"), "*").unwrap()).sum()
    }

    #[test]
    fn compares_a_shared_list_once_per_offer() {
        let usage = Arc::new(Usage::default());
        let first = DeclinedResources::new(list(200), &usage, std::iter::empty());
        let second = DeclinedResources::new(list(200), &usage, std::iter::once(&first));
        let shorter = DeclinedResources::new(list(100), &usage, std::iter::once(&first));
        let mut cache = FilterCache::default();
        let offer = list(150);

        assert!(cache.contains(&first, &offer));
        let checks = cache.checks;
        assert!(checks > 0);

        assert!(cache.contains(&second, &offer));
        assert_eq!(cache.checks, checks);

        assert!(!cache.contains(&shorter, &offer));
        assert!(!cache.contains(&second, &list(201)));
    }
}
