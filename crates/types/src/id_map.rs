//! A deterministic hash map for ids.

/// A hash map with a deterministic iteration order, which the simulation needs. The order is the
/// insertion order until an entry is removed.
///
/// A `BTreeMap` would be slower: a lookup among 50,000 ids costs sixteen string comparisons with a
/// cache miss each. Each map has its own random seed, so that clients cannot prepare ids that
/// collide. The order neither depends on the seed nor reveals it.
pub type IdMap<K, V> = indexmap::IndexMap<K, V, foldhash::fast::RandomState>;

#[cfg(test)]
mod tests {
    use std::hash::BuildHasher;

    use super::*;

    #[test]
    fn maps_hash_differently_but_iterate_alike() {
        let build = || {
            let mut map = IdMap::from_iter((0..100).map(|id| (id, ())));
            map.swap_remove(&7);
            map
        };
        let first = build();
        let second = build();
        assert_ne!(first.hasher().hash_one("id"), second.hasher().hash_one("id"));
        assert!(first.keys().eq(second.keys()));
    }
}
