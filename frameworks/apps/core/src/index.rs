//! Searches in ordered maps and sets.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::PathId;

/// Removes a value, and also its key if no value is left.
pub(crate) fn remove<K: Ord, V: Ord>(index: &mut BTreeMap<K, BTreeSet<V>>, key: &K, value: &V) {
    let Some(values) = index.get_mut(key) else { return };
    values.remove(value);
    if values.is_empty() {
        index.remove(key);
    }
}

/// Returns the values for `group` and for all ids below it.
pub(crate) fn within<'a, T>(
    map: &'a BTreeMap<PathId, T>,
    group: &PathId,
) -> impl Iterator<Item = &'a T> + use<'a, T> {
    let group = group.clone();
    map.range(group.clone()..).map_while(move |(id, value)| id.is_within(&group).then_some(value))
}

/// Returns the apps that are listed under `key`.
pub(crate) fn holders<K: Ord + Clone>(
    claims: &BTreeSet<(K, PathId)>,
    key: K,
) -> impl Iterator<Item = &PathId> {
    let following = claims.range((key.clone(), PathId::root())..);
    following.map_while(move |(claimed, app)| (*claimed == key).then_some(app))
}
