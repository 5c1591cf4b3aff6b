//! Limits the size of the outstanding offers of one principal.
//!
//! Each offer repeats the labels of its reservations, and an agent can be split into any number of offers. The limit
//! per framework does not bound that memory, because a principal can subscribe thousands of frameworks.

use std::collections::BTreeMap;

use super::{EXCESS_BYTES_MAX, Offer};

/// Limit on the sum of [`Offer::excess_bytes`] over the offers to all frameworks of one principal.
const PRINCIPAL_BYTES_MAX: usize = 8 * EXCESS_BYTES_MAX;

/// The sum of [`Offer::excess_bytes`] for each principal that has large offers.
pub(super) struct OfferBudgets {
    by_principal: BTreeMap<String, usize>,
    pub(super) bytes_max: usize,
}

impl Default for OfferBudgets {
    fn default() -> Self {
        Self { by_principal: BTreeMap::new(), bytes_max: PRINCIPAL_BYTES_MAX }
    }
}

impl OfferBudgets {
    pub(super) fn fits(&self, principal: &str, excess_bytes: usize) -> bool {
        self.by_principal.get(principal).unwrap_or(&0) + excess_bytes <= self.bytes_max
    }

    pub(super) fn add(&mut self, offer: &Offer) {
        if offer.excess_bytes > 0 {
            *self.by_principal.entry(offer.principal.clone()).or_default() += offer.excess_bytes;
        }
    }

    pub(super) fn remove(&mut self, offer: &Offer) {
        let Some(used) = self.by_principal.get_mut(&offer.principal) else { return };
        *used -= offer.excess_bytes;
        if *used == 0 {
            self.by_principal.remove(&offer.principal);
        }
    }
}
