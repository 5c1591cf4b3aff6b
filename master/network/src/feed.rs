//! A map that many readers follow, each at its own pace.
//!
//! The feed keeps only the latest change of each key, and a reader is only a [`Cursor`]. A slow
//! reader therefore costs no memory, and skips the values that were replaced in the meantime.

use std::collections::{BTreeMap, BTreeSet};

/// Number of removals that a feed remembers. A reader that has missed more removals must start
/// again.
const REMOVALS_MAX: usize = if cfg!(test) { 4 } else { 4096 };

/// A map in the order of its changes.
#[derive(Debug)]
pub struct Feed<K, V> {
    /// The latest change of each key, by version. `None` is a removal.
    changes: BTreeMap<u64, (K, Option<V>)>,
    versions: BTreeMap<K, u64>,
    removals: BTreeSet<u64>,
    latest: u64,
    /// The version of the last forgotten removal.
    forgotten: u64,
}

/// A reader's position in a [`Feed`].
#[derive(Debug, Clone, Copy)]
pub struct Cursor {
    /// The feed's version when the reader started. Earlier removals do not concern the reader.
    start: u64,
    /// The version of the last change that was read.
    position: u64,
}

impl<K, V> Default for Feed<K, V> {
    fn default() -> Self {
        Self {
            changes: BTreeMap::new(),
            versions: BTreeMap::new(),
            removals: BTreeSet::new(),
            latest: 0,
            forgotten: 0,
        }
    }
}

impl<K: Ord + Clone, V: PartialEq> Feed<K, V> {
    /// Sets or removes a value. Returns whether the map has changed.
    pub fn set(&mut self, key: K, value: Option<V>) -> bool {
        let old = self.versions.get(&key).and_then(|version| self.changes.get(version));
        if old.and_then(|(_, old)| old.as_ref()) == value.as_ref() {
            return false;
        }

        self.latest += 1;
        if let Some(replaced) = self.versions.insert(key.clone(), self.latest) {
            self.changes.remove(&replaced);
            self.removals.remove(&replaced);
        }
        if value.is_none() {
            self.removals.insert(self.latest);
        }
        self.changes.insert(self.latest, (key, value));

        if self.removals.len() > REMOVALS_MAX
            && let Some(oldest) = self.removals.pop_first()
            && let Some((key, _)) = self.changes.remove(&oldest)
        {
            self.versions.remove(&key);
            self.forgotten = oldest;
        }
        true
    }

    /// Returns whether the map has no values.
    pub fn is_empty(&self) -> bool {
        self.changes.len() == self.removals.len()
    }

    /// Returns the cursor of a new reader, which first gets all values.
    pub fn start(&self) -> Cursor {
        Cursor { start: self.latest, position: 0 }
    }

    /// Returns whether the reader has missed a removal, and must start again.
    pub fn has_overtaken(&self, cursor: Cursor) -> bool {
        cursor.position.max(cursor.start) < self.forgotten
    }

    /// Returns the reader's next change, and advances the cursor.
    pub fn read(&self, cursor: &mut Cursor) -> Option<&(K, Option<V>)> {
        for (version, change) in self.changes.range(cursor.position + 1..) {
            cursor.position = *version;
            if change.1.is_some() || *version > cursor.start {
                return Some(change);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn reader_at_the_end_has_the_map_whatever_its_pace(
            steps in prop::collection::vec(
                (0..12_u8, prop::option::of(0..3_u8), 0..40_usize),
                0..200,
            ),
        ) {
            let mut feed = Feed::default();
            let mut cursor = feed.start();
            let mut map = [None; 12];
            let mut copy = map;

            for (key, value, pace) in steps {
                prop_assert_eq!(feed.set(key, value), map[usize::from(key)] != value);
                map[usize::from(key)] = value;
                prop_assert!(feed.versions.len() <= map.iter().flatten().count() + REMOVALS_MAX);

                if feed.has_overtaken(cursor) {
                    cursor = feed.start();
                    copy = [None; 12];
                }
                for _ in 33..pace {
                    match feed.read(&mut cursor) {
                        Some((key, value)) => copy[usize::from(*key)] = *value,
                        None => prop_assert_eq!(copy, map),
                    }
                }
            }
        }
    }
}
