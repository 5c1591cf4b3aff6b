//! In-memory replacement for RocksDB's column families: one sorted key-value map per column family.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::batch::{Batch, BatchOp, prefix_end};

/// A key and its value.
pub(crate) type Record = (Box<[u8]>, Box<[u8]>);

type Table = BTreeMap<Box<[u8]>, Box<[u8]>>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Tables {
    tables: BTreeMap<&'static str, Table>,
}

impl Tables {
    /// Creates the column families in `families` that do not exist yet.
    pub fn add(&mut self, families: &[&'static str]) {
        for family in families {
            self.tables.entry(family).or_default();
        }
    }

    fn table(&self, family: &str) -> &Table {
        self.tables.get(family).unwrap_or_else(|| panic_unknown_family(family))
    }

    fn table_mut(&mut self, family: &str) -> &mut Table {
        self.tables.get_mut(family).unwrap_or_else(|| panic_unknown_family(family))
    }

    pub fn apply(&mut self, batch: Batch) {
        for change in batch.changes {
            match change {
                BatchOp::Put { family, key, value } => {
                    self.table_mut(family).insert(key.into(), value.into());
                }
                BatchOp::Delete { family, key } => {
                    self.table_mut(family).remove(key.as_slice());
                }
                BatchOp::DeleteRange { family, from, to } => {
                    let range = from.into_boxed_slice()..to.into_boxed_slice();
                    self.table_mut(family).extract_if(range, |_, _| true).for_each(drop);
                }
            }
        }
    }

    pub fn get(&self, family: &str, key: &[u8]) -> Option<Vec<u8>> {
        self.table(family).get(key).map(|value| value.to_vec())
    }

    pub fn last_key(&self, family: &str) -> Option<Box<[u8]>> {
        self.table(family).last_key_value().map(|(key, _)| key.clone())
    }

    /// Returns the records in `from..to`, or in `from..` without an upper bound.
    pub fn range(&self, family: &str, from: &[u8], to: Option<&[u8]>) -> Vec<Record> {
        let end = to.map_or(Bound::Unbounded, Bound::Excluded);
        let table = self.table(family);
        if to.is_some_and(|to| to <= from) {
            return Vec::new();
        }
        let records = table.range::<[u8], _>((Bound::Included(from), end));
        records.map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    pub fn scan(&self, family: &str, prefix: &[u8]) -> Vec<Record> {
        self.range(family, prefix, prefix_end(prefix).as_deref())
    }
}

fn panic_unknown_family(family: &str) -> ! {
    panic!("column family {family:?} is not in the layout that the store was opened with")
}
