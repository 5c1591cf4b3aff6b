//! Maps of sets, which find the values that belong to a key.

use std::collections::{BTreeMap, BTreeSet};

/// Removes a value, and also its key if no value is left.
pub(crate) fn remove<K: Ord, V: Ord>(index: &mut BTreeMap<K, BTreeSet<V>>, key: &K, value: &V) {
    let Some(values) = index.get_mut(key) else { return };
    values.remove(value);
    if values.is_empty() {
        index.remove(key);
    }
}
