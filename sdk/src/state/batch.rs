//! Atomic writes.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::v1::state::Change;

/// Size up to which the masters accept a batch, as [`Batch::bytes`] counts it.
pub const BATCH_BYTES_MAX: usize = 7 << 20;
/// Maximum size of a value.
pub const VALUE_BYTES_MAX: usize = 4 << 20;
/// Estimated bytes that the masters store with each change: principal, namespace and version.
const CHANGE_OVERHEAD_BYTES: usize = 128;

/// Changes that the masters apply together or not at all. The last change of a key replaces its
/// earlier changes.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct Batch {
    changes: BTreeMap<String, Change>,
    bytes: usize,
    pub(super) is_essential: bool,
}

impl Batch {
    /// Creates an empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Asks the masters to store the batch even while their disk is full. Use this only for the few
    /// bytes that a new holder of the lease must write, because these batches and the leases share
    /// 256 KiB per principal.
    pub fn essential(self) -> Self {
        Self { is_essential: true, ..self }
    }

    /// Sets a key.
    pub fn put(self, key: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.change(key.into(), Some(value.into()), None)
    }

    /// Sets a key, and asks the masters to store the value encrypted. A cluster that never had a
    /// secrets key stores the plain value, as [`Entry::encrypted`](super::Entry::encrypted) shows.
    pub fn put_encrypted(self, key: impl Into<String>, value: impl Into<Bytes>) -> Self {
        let value = Some(value.into());
        self.insert(Change { key: key.into(), value, expected_version: None, encrypt: true })
    }

    /// Sets a key, and makes the batch fail unless the key has `version`. A missing key has
    /// version 0.
    pub fn put_if(self, key: impl Into<String>, value: impl Into<Bytes>, version: u64) -> Self {
        self.change(key.into(), Some(value.into()), Some(version))
    }

    /// Deletes a key if it exists.
    pub fn delete(self, key: impl Into<String>) -> Self {
        self.change(key.into(), None, None)
    }

    /// Deletes a key, and makes the batch fail unless the key has `version`.
    pub fn delete_if(self, key: impl Into<String>, version: u64) -> Self {
        self.change(key.into(), None, Some(version))
    }

    /// Returns the size to compare with [`BATCH_BYTES_MAX`].
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether the batch has no changes.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    fn change(self, key: String, value: Option<Bytes>, expected_version: Option<u64>) -> Self {
        self.insert(Change { key, value, expected_version, encrypt: false })
    }

    fn insert(mut self, change: Change) -> Self {
        let size =
            |change: &Change| CHANGE_OVERHEAD_BYTES + change.key.len() + change.value().len();
        self.bytes += size(&change);
        self.bytes -= self.changes.insert(change.key.clone(), change).as_ref().map_or(0, size);
        self
    }

    pub(super) fn into_changes(self) -> Vec<Change> {
        self.changes.into_values().collect()
    }
}
