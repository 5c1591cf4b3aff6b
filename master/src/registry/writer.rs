//! The destinations of the registry's changes.

use std::collections::BTreeMap;

use mezzo_store::{Batch, FamilyContents};

/// Takes the changes of records: for the store, or for the copy that an offline tool has in memory.
pub(crate) trait Writer {
    fn add_put(&mut self, family: &'static str, key: impl Into<Vec<u8>>, value: Vec<u8>);

    fn add_delete(&mut self, family: &'static str, key: impl Into<Vec<u8>>);

    fn add_delete_prefix(&mut self, family: &'static str, prefix: Vec<u8>);

    /// Raises the format marker of the store.
    fn add_format(&mut self, kind: &str, version: u32);
}

impl Writer for Batch {
    fn add_put(&mut self, family: &'static str, key: impl Into<Vec<u8>>, value: Vec<u8>) {
        Batch::add_put(self, family, key, value);
    }

    fn add_delete(&mut self, family: &'static str, key: impl Into<Vec<u8>>) {
        Batch::add_delete(self, family, key);
    }

    fn add_delete_prefix(&mut self, family: &'static str, prefix: Vec<u8>) {
        Batch::add_delete_prefix(self, family, prefix);
    }

    fn add_format(&mut self, kind: &str, version: u32) {
        Batch::add_format(self, kind, version);
    }
}

impl Writer for BTreeMap<&'static str, FamilyContents> {
    fn add_put(&mut self, family: &'static str, key: impl Into<Vec<u8>>, value: Vec<u8>) {
        self.entry(family).or_default().insert(key.into(), value);
    }

    fn add_delete(&mut self, family: &'static str, key: impl Into<Vec<u8>>) {
        let key: Vec<u8> = key.into();
        self.entry(family).or_default().remove(&key);
    }

    fn add_delete_prefix(&mut self, family: &'static str, prefix: Vec<u8>) {
        self.entry(family).or_default().retain(|key, _| !key.starts_with(&prefix));
    }

    /// The master sets the marker when it loads the registry.
    fn add_format(&mut self, _: &str, _: u32) {}
}
