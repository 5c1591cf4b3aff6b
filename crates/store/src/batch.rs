//! Atomic write batches.

use rocksdb::DEFAULT_COLUMN_FAMILY_NAME;

use crate::layout::{FORMAT_KEY, Marker};

/// Changes that are applied atomically, in the order in which they were added.
///
/// Each change names a column family, which must be in the [`Layout`](crate::Layout) that the store
/// was opened with.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch {
    pub(crate) changes: Vec<BatchOp>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BatchOp {
    Put {
        family: &'static str,
        key: Vec<u8>,
        value: Vec<u8>,
    },
    Delete {
        family: &'static str,
        key: Vec<u8>,
    },
    /// Deletes every key in `from..to`.
    DeleteRange {
        family: &'static str,
        from: Vec<u8>,
        to: Vec<u8>,
    },
}

impl Batch {
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a put and returns the batch, for chaining.
    #[must_use]
    pub fn put(
        mut self,
        family: &'static str,
        key: impl Into<Vec<u8>>,
        value: impl Into<Vec<u8>>,
    ) -> Self {
        self.add_put(family, key, value);
        self
    }

    /// Adds a delete and returns the batch, for chaining.
    #[must_use]
    pub fn delete(mut self, family: &'static str, key: impl Into<Vec<u8>>) -> Self {
        self.add_delete(family, key);
        self
    }

    /// Appends a put operation to this batch. Takes `&mut self`, which is convenient in a loop.
    pub fn add_put(
        &mut self,
        family: &'static str,
        key: impl Into<Vec<u8>>,
        value: impl Into<Vec<u8>>,
    ) {
        self.changes.push(BatchOp::Put { family, key: key.into(), value: value.into() });
    }

    /// Adds a change that raises the store's format version. Put it in the same batch as the first
    /// data that needs the new format, so that older binaries refuse to open the store from then
    /// on. The caller must never lower the version.
    pub fn add_format(&mut self, kind: &str, version: u32) {
        let marker = Marker { version, kind: kind.to_owned() };
        self.add_put(DEFAULT_COLUMN_FAMILY_NAME, FORMAT_KEY, marker.encode());
    }

    /// Adds a delete in place. Deleting a missing key is not an error.
    pub fn add_delete(&mut self, family: &'static str, key: impl Into<Vec<u8>>) {
        self.changes.push(BatchOp::Delete { family, key: key.into() });
    }

    /// Deletes every key in `from..to` (`to` excluded). Costs the same for one key and for a
    /// million.
    pub fn add_delete_range(
        &mut self,
        family: &'static str,
        from: impl Into<Vec<u8>>,
        to: impl Into<Vec<u8>>,
    ) {
        let from = from.into();
        let to = to.into();
        if from < to {
            self.changes.push(BatchOp::DeleteRange { family, from, to });
        }
    }

    /// Deletes every key that starts with `prefix`. Panics if the prefix is empty or all `0xff`,
    /// because such a prefix has no upper bound.
    pub fn add_delete_prefix(&mut self, family: &'static str, prefix: impl Into<Vec<u8>>) {
        let from = prefix.into();
        let to = prefix_end(&from).expect(
            "a key prefix to delete must contain a byte below 0xff, or its key range has no end",
        );
        self.changes.push(BatchOp::DeleteRange { family, from, to });
    }

    /// Appends the changes of `other`.
    pub fn append(&mut self, other: Batch) {
        self.changes.extend(other.changes);
    }

    /// Returns the total size of the keys and values.
    pub(crate) fn bytes(&self) -> usize {
        let size = |change: &BatchOp| match change {
            BatchOp::Put { key, value, .. } => key.len() + value.len(),
            BatchOp::Delete { key, .. } => key.len(),
            BatchOp::DeleteRange { from, to, .. } => from.len() + to.len(),
        };
        self.changes.iter().map(size).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Returns the number of changes. A range deletion counts as one change.
    pub fn len(&self) -> usize {
        self.changes.len()
    }
}

/// Returns the smallest key above all keys that start with `prefix`, or `None` if there is no such
/// key.
pub(crate) fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != 0xff)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn prefix_end_bounds_exactly_the_prefixed_keys(
            prefix in prop::collection::vec(any::<u8>(), 0..6),
            key in prop::collection::vec(any::<u8>(), 0..8),
        ) {
            match prefix_end(&prefix) {
                Some(end) => prop_assert_eq!(key.starts_with(&prefix), key >= prefix && key < end),
                None => prop_assert!(prefix.iter().all(|byte| *byte == 0xff)),
            }
        }
    }

    #[test]
    fn an_empty_range_is_left_out() {
        let mut batch = Batch::new();
        batch.add_delete_range("f", *b"b", *b"b");
        batch.add_delete_range("f", *b"c", *b"b");
        assert!(batch.is_empty());
    }
}
