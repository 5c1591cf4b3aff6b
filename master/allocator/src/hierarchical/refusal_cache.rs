//! Shares the comparisons of offers with decline filters between clients (frameworks in roles).
//!
//! The search for a client that takes an agent's resources cannot be interrupted, and tens of thousands of clients can
//! have declined the same long list. With this cache, the memory budget of the lists also limits the comparisons.

use std::collections::BTreeMap;

use mezzo_types::Resources;

use super::refusal_budget::Declined;

/// Minimum size of a declined list, in bytes, for which a lookup is faster than a comparison.
const BYTES_MIN: usize = 4096;

/// Size of a declined list, in bytes, that takes as long to compare as one check of an agent for a client.
const BYTES_PER_CHECK: usize = 1024;

/// Maximum number of offers whose results are cached.
const OFFERS_MAX: usize = 64;

/// Results of comparisons, by the addresses of the compared lists. They are valid until a decline filter changes.
#[derive(Default)]
pub(super) struct RefusalCache {
    /// The results for each offer. The clone of the offer keeps its address from being reused.
    by_offer: BTreeMap<usize, (Resources, BTreeMap<usize, bool>)>,
    /// The work of comparing long lists so far, as a number of checks.
    pub(super) checks: usize,
}

impl RefusalCache {
    /// Returns whether the declined resources contain the offer.
    pub(super) fn contains(&mut self, declined: &Declined, offer: &Resources) -> bool {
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

    use super::super::refusal_budget::Usage;
    use super::*;

    fn list(count: u32) -> Resources {
        (0..count).map(|number| Resources::parse(&format!("r{number}:1"), "*").unwrap()).sum()
    }

    #[test]
    fn compares_a_shared_list_once_per_offer() {
        let usage = Arc::new(Usage::default());
        let first = Declined::new(list(200), &usage, std::iter::empty());
        let second = Declined::new(list(200), &usage, std::iter::once(&first));
        let shorter = Declined::new(list(100), &usage, std::iter::once(&first));
        let (mut cache, offer) = (RefusalCache::default(), list(150));
        assert!(cache.contains(&first, &offer));
        let checks = cache.checks;
        assert!(checks > 0);
        assert!(cache.contains(&second, &offer));
        assert_eq!(cache.checks, checks);
        assert!(!cache.contains(&shorter, &offer));
        assert!(!cache.contains(&second, &list(201)));
    }
}
