//! The ids of removed frameworks, which cannot be used again.
//!
//! The list is limited. When it is full, the principal with the most bans loses its oldest ban, so
//! that one principal cannot lift the bans of other principals by removing many frameworks.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use mezzo_types::{FrameworkId, Principal};

/// Maximum number of removed frameworks whose ids cannot be used again (Mesos:
/// `--max_completed_frameworks`, default 50). Beyond the limit, the master forgets an old id.
const COMPLETED_MAX: usize = 10_000;

/// The ids of removed frameworks, which are banned from reuse. Each ban gets a sequence number, so
/// that the oldest ban can be found. Sorting by id would not do that, because frameworks can choose
/// their ids and end in any order.
#[derive(Default)]
pub(super) struct Bans {
    ids: BTreeSet<FrameworkId>,
    /// For each banned id: the principal of the removed framework, and the ban's sequence number.
    details: BTreeMap<FrameworkId, (Option<Principal>, u64)>,
    by_number: BTreeMap<u64, FrameworkId>,
    /// The sequence numbers of the bans, grouped by the principal of the removed framework.
    /// Unauthenticated frameworks count as one principal.
    by_principal: BTreeMap<Option<Principal>, BTreeSet<u64>>,
    next_number: u64,
}

impl Bans {
    pub(super) fn ids(&self) -> &BTreeSet<FrameworkId> {
        &self.ids
    }

    /// Returns the banned ids, starting with the newest ban.
    pub(super) fn newest_first(&self) -> impl Iterator<Item = &FrameworkId> {
        self.by_number.values().rev()
    }

    pub(super) fn insert(&mut self, id: FrameworkId, principal: Option<Principal>) {
        self.remove(&id);
        let number = self.next_number;
        self.next_number += 1;
        self.by_principal.entry(principal.clone()).or_default().insert(number);
        self.by_number.insert(number, id.clone());
        self.details.insert(id.clone(), (principal, number));
        self.ids.insert(id);
    }

    pub(super) fn remove(&mut self, id: &FrameworkId) {
        let Some((principal, number)) = self.details.remove(id) else { return };
        self.ids.remove(id);
        self.by_number.remove(&number);
        let Some(numbers) = self.by_principal.get_mut(&principal) else { return };
        numbers.remove(&number);
        if numbers.is_empty() {
            self.by_principal.remove(&principal);
        }
    }

    /// If the list is too long, removes and returns the oldest ban of the principal with the most
    /// bans.
    pub(super) fn pop_surplus(&mut self) -> Option<FrameworkId> {
        if self.ids.len() <= COMPLETED_MAX {
            return None;
        }
        let ranks = self.by_principal.values();
        let ranks = ranks.filter_map(|numbers| Some((Reverse(numbers.len()), *numbers.first()?)));
        let (_, number) = ranks.min()?;
        let id = self.by_number.get(&number)?.clone();
        self.remove(&id);
        Some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principal_with_the_most_bans_loses_its_oldest_ban() {
        let mut bans = Bans::default();
        bans.insert("a".into(), Some(Principal::new("ann")));
        for number in (0..COMPLETED_MAX).rev() {
            assert_eq!(bans.pop_surplus(), None);
            bans.insert(format!("z{number}").into(), Some(Principal::new("bob")));
        }
        let oldest = FrameworkId::from(format!("z{}", COMPLETED_MAX - 1));
        assert_eq!(bans.pop_surplus(), Some(oldest));
        assert_eq!(bans.pop_surplus(), None);
        assert!(bans.ids().contains("a"));
    }
}
