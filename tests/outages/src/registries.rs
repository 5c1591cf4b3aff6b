//! Compares the stores of stopped masters, which must hold the same registry.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use mezzo_store::{Layout, Store};

/// The RocksDB column families that hold the registry. Those of the raft log are left out. See
/// `master/src/registry/store.rs`.
const FAMILIES: [&str; 8] = [
    "agents",
    "frameworks",
    "placements",
    "operations",
    "weights",
    "quotas",
    "masters",
    "registry",
];

/// A stored record: column family, key and value.
type Record = (&'static str, Box<[u8]>, Box<[u8]>);

/// All records of one master's registry.
#[derive(Debug, PartialEq, Eq)]
pub struct Registry(Vec<Record>);

impl Registry {
    /// Reads the store of a stopped master.
    pub fn read(store: &Path) -> Result<Self> {
        // Records are compared as bytes, so accept any format version.
        let store = Store::open(store, &Layout::new("master", u32::MAX, FAMILIES));
        let store = store.context("cannot open a master's store")?;

        let mut records = Vec::new();
        for family in FAMILIES {
            for record in store.scan(family, "") {
                let (key, value) = record.context("cannot read a master's store")?;
                records.push((family, key, value));
            }
        }

        let has_family = |family| records.iter().any(|(other, ..)| *other == family);
        ensure!(
            has_family("weights") && has_family("masters"),
            "the registry has no weights or no masters, although both were written"
        );
        Ok(Registry(records))
    }

    /// Returns the first record that only one of the two registries has.
    pub fn difference(&self, other: &Registry) -> Option<String> {
        let first_missing = |registry: &Registry, other: &Registry| {
            let (family, key, value) =
                registry.0.iter().find(|record| !other.0.contains(record))?;
            let key = key.escape_ascii();
            let value = value.escape_ascii();
            Some(format!("{family}: {key} = {value}"))
        };
        first_missing(self, other).or_else(|| first_missing(other, self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_missing_or_different_record() {
        let registry = |records: &[(&str, &str)]| {
            let bytes = |text: &str| text.as_bytes().into();
            Registry(records.iter().map(|(k, v)| ("weights", bytes(k), bytes(v))).collect())
        };
        let original = registry(&[("a", "1"), ("b", "2")]);
        assert_eq!(original.difference(&registry(&[("a", "1"), ("b", "2")])), None);

        let others = [registry(&[("a", "1")]), registry(&[("a", "1"), ("b", "3")])];
        for other in others {
            assert_eq!(original.difference(&other).as_deref(), Some("weights: b = 2"));
            assert!(
                other.difference(&original).is_some_and(|found| found.starts_with("weights: b"))
            );
        }
    }
}
