//! A deterministic hash map for ids.

/// A hash map with a deterministic iteration order, which the simulation needs. The order is the insertion order until
/// an entry is removed.
///
/// A `BTreeMap` would be slower: a lookup among 50,000 ids costs sixteen string comparisons with a cache miss each. The
/// hash has a fixed seed, so an attacker could choose keys that collide. Use this map only for ids that Mezzo
/// generates, never for ids that clients choose.
pub type IdMap<K, V> = indexmap::IndexMap<K, V, foldhash::fast::FixedState>;
