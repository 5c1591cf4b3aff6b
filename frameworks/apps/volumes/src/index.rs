//! The ids of the volumes that share a property.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::PathId;

use crate::VolumeId;

#[derive(PartialEq)]
pub(crate) struct VolumeIndex<K> {
    ids: BTreeMap<K, BTreeSet<VolumeId>>,
}

impl<K> Default for VolumeIndex<K> {
    fn default() -> Self {
        VolumeIndex { ids: BTreeMap::new() }
    }
}

impl<K: Ord + Clone> VolumeIndex<K> {
    pub fn get(&self, key: &K) -> impl Iterator<Item = &VolumeId> + use<'_, K> {
        self.ids.get(key).into_iter().flatten()
    }

    pub fn count(&self, key: &K) -> usize {
        self.ids.get(key).map_or(0, BTreeSet::len)
    }

    /// Adds an entry, or removes it.
    pub fn set(&mut self, key: &K, id: &VolumeId, is_listed: bool) {
        if is_listed {
            self.ids.entry(key.clone()).or_default().insert(id.clone());
        } else if let Some(ids) = self.ids.get_mut(key)
            && ids.remove(id)
            && ids.is_empty()
        {
            self.ids.remove(key);
        }
    }
}

impl VolumeIndex<PathId> {
    /// Returns the entries of `group`, and of the apps and groups in it.
    pub fn within(&self, group: &PathId) -> impl Iterator<Item = &VolumeId> + use<'_> {
        let group = group.clone();
        let entries = self.ids.range(group.clone()..);
        entries.take_while(move |(id, _)| id.is_within(&group)).flat_map(|(_, ids)| ids)
    }
}
