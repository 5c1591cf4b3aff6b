//! Merges batches, so that a writer's backlog grows with the number of keys instead of the number
//! of writes.

use std::collections::HashSet;

use crate::batch::{Batch, BatchOp};

/// Size below which overwritten changes are kept, because removing them would free too little
/// memory.
const SMALL_BYTES: usize = 1 << 20;

/// A sequence of batches, combined into one batch with the same result.
#[derive(Debug, Default)]
pub struct MergedBatch {
    batch: Batch,
    /// Total size of the keys and values in `batch`.
    bytes: usize,
    /// The value of `bytes` after overwritten changes were last removed.
    live_bytes: usize,
}

impl MergedBatch {
    /// Appends `batch`. Removes overwritten changes whenever the size has doubled, so the cost per
    /// change is constant on average.
    pub fn append(&mut self, batch: Batch) {
        self.bytes += batch.bytes();
        self.batch.append(batch);
        if self.bytes > SMALL_BYTES.max(2 * self.live_bytes) {
            self.remove_overwritten();
        }
    }

    /// Returns the combined batch.
    pub fn into_batch(self) -> Batch {
        self.batch
    }

    /// Keeps only the last put or delete of each key, and all range deletions.
    fn remove_overwritten(&mut self) {
        let mut seen = HashSet::new();
        let changes = &mut self.batch.changes;
        changes.reverse();
        changes.retain(|change| match change {
            BatchOp::Put { family, key, .. } | BatchOp::Delete { family, key } => {
                seen.insert((*family, key.clone()))
            }
            BatchOp::DeleteRange { .. } => true,
        });
        changes.reverse();

        self.bytes = self.batch.bytes();
        self.live_bytes = self.bytes;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn change() -> impl Strategy<Value = BatchOp> {
        let family = || prop::sample::select(&["a", "b"][..]);
        let bytes = || (0_u8..4).prop_map(|byte| vec![byte]);
        prop_oneof![
            (family(), bytes(), bytes()).prop_map(|(family, key, value)| BatchOp::Put {
                family,
                key,
                value
            }),
            (family(), bytes()).prop_map(|(family, key)| BatchOp::Delete { family, key }),
            (family(), bytes(), bytes()).prop_map(|(family, from, to)| BatchOp::DeleteRange {
                family,
                from,
                to
            }),
        ]
    }

    /// Applies `changes` to a store that has every key.
    fn apply(changes: Vec<BatchOp>) -> BTreeMap<(&'static str, Vec<u8>), Vec<u8>> {
        let keys =
            ["a", "b"].into_iter().flat_map(|family| (0..4).map(move |key| (family, vec![key])));
        let mut records = BTreeMap::from_iter(keys.map(|key| (key, Vec::new())));

        for change in changes {
            match change {
                BatchOp::Put { family, key, value } => {
                    records.insert((family, key), value);
                }
                BatchOp::Delete { family, key } => {
                    records.remove(&(family, key));
                }
                BatchOp::DeleteRange { family, from, to } => {
                    records.retain(|(record_family, key), _| {
                        *record_family != family || !(&from..&to).contains(&key)
                    });
                }
            }
        }
        records
    }

    proptest! {
        #[test]
        fn merging_keeps_the_result(changes in prop::collection::vec(change(), 0..20)) {
            let mut merged = MergedBatch::default();
            merged.append(Batch { changes: changes.clone() });
            merged.remove_overwritten();
            prop_assert_eq!(apply(merged.into_batch().changes), apply(changes));
        }
    }

    #[test]
    fn rewriting_one_key_takes_bounded_memory() {
        let mut merged = MergedBatch::default();
        for _ in 0..1000 {
            merged.append(Batch::new().put("f", "key", vec![7; 64 << 10]));
        }
        assert!(merged.into_batch().bytes() <= SMALL_BYTES);
    }
}
