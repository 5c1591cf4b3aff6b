//! A deterministic hash map for ids.

/// A hash map with a deterministic iteration order, which the simulation needs. The order is the
/// insertion order until an entry is removed.
///
/// A tree is slower: ids are on the heap and share long prefixes, so a lookup among 50,000 ids
/// costs sixteen comparisons with a cache miss each. The hash has a fixed seed, so use this map
/// only for ids that Mezzo generates, never for ids that clients choose.
pub type IdMap<K, V> = indexmap::IndexMap<K, V, foldhash::fast::FixedState>;
