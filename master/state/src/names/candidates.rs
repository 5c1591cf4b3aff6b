//! [`Candidates`]: the choice among the tasks behind a name or a stable address.

use std::collections::BTreeMap;

use mezzo_master_core::Standing;

/// Prefers the items with the best [`Standing`]. Any standing is good enough if no item has a
/// better standing, because the fault may be the master's.
#[derive(Debug)]
pub struct Candidates<T> {
    by_standing: BTreeMap<Standing, Vec<T>>,
    max: usize,
}

impl<T> Candidates<T> {
    /// Reads `items` until `max` of them are confirmed.
    pub fn new(items: impl IntoIterator<Item = (T, Standing)>, max: usize) -> Self {
        let mut by_standing = BTreeMap::<_, Vec<T>>::new();
        for (item, standing) in items {
            let equals = by_standing.entry(standing).or_default();
            if equals.len() < max {
                equals.push(item);
            } else if standing == Standing::Confirmed {
                break;
            }
        }
        Self { by_standing, max }
    }

    /// Returns the items with the best standing.
    pub fn preferred(self) -> Vec<T> {
        self.split().0
    }

    /// Returns the preferred items and the remaining items; together at most `max`.
    pub fn split(self) -> (Vec<T>, Vec<T>) {
        let mut groups = self.by_standing.into_values();
        let preferred = groups.next().unwrap_or_default();
        let remaining = groups.flatten().take(self.max - preferred.len()).collect();
        (preferred, remaining)
    }
}

#[cfg(test)]
mod tests {
    use mezzo_master_core::Standing::{Confirmed, PresumedLost, Unconfirmed};

    use super::*;

    #[test]
    fn prefers_the_best_standing_and_keeps_the_limit() {
        let split = |standings: &[Standing]| {
            Candidates::new(standings.iter().copied().enumerate(), 2).split()
        };
        assert_eq!(split(&[PresumedLost, Unconfirmed, Confirmed]), (vec![2], vec![1]));
        assert_eq!(split(&[PresumedLost, Unconfirmed]), (vec![1], vec![0]));
        assert_eq!(split(&[PresumedLost; 3]), (vec![0, 1], vec![]));
    }
}
