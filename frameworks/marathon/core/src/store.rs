//! Records in the masters' key-value store. The changes of a round are atomic, whatever their size.
//!
//! A large value is split into the parts `KEY`, `KEY#000001` and so on. Changes that exceed one batch use a write-ahead
//! log: they are written below `staged/`, committed with a single key, and then moved to their own keys.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Batch, RestoreError};

/// Prefix of the write-ahead log. An empty value stands for a deletion.
const STAGED: &str = "staged/";
/// Key that exists while the write-ahead log is complete but not fully applied.
const COMMITTED: &str = "committed";
/// Size that the masters add to each key and value.
const ENTRY_BYTES: usize = 256;
/// Estimated size of the principal and namespace, which the masters put before each key.
const KEY_PREFIX_BYTES: usize = 64;

/// A kind of record. Values are JSON; give new fields a default, so that older records stay readable.
#[derive(Clone, Copy)]
pub(crate) enum Table {
    Framework,
    Versions,
    Groups,
    Plans,
    Steps,
    Workloads,
    Instances,
    Releases,
    Kept,
}

impl Table {
    fn key(self, name: impl Display) -> String {
        let table = match self {
            Table::Framework => "framework",
            Table::Versions => "version",
            Table::Groups => "group",
            Table::Plans => "plan",
            Table::Steps => "step",
            Table::Workloads => "workload",
            Table::Instances => "instance",
            Table::Releases => "release",
            Table::Kept => "kept",
        };
        format!("{table}:{name}")
    }
}

/// The records at the start of the scheduler.
pub(crate) struct Snapshot(BTreeMap<String, Vec<u8>>);

impl Snapshot {
    /// Returns the records of a table, ordered by name.
    pub fn read<T: DeserializeOwned>(
        &self,
        table: Table,
    ) -> impl Iterator<Item = Result<T, RestoreError>> {
        let prefix = table.key("");
        let records = self.0.range(prefix.clone()..);
        records.take_while(move |(key, _)| key.starts_with(&prefix)).map(|(key, value)| {
            serde_json::from_slice(value)
                .map_err(|source| RestoreError::Unreadable { key: key.clone(), source })
        })
    }
}

/// Collects changed records, and turns them into batches.
#[derive(Default)]
pub(crate) struct Store {
    batch_bytes_max: usize,
    /// Size of the value of each existing key.
    sizes: BTreeMap<String, usize>,
    bytes: usize,
    changes: BTreeMap<String, Option<Vec<u8>>>,
    /// Writes in an order that can be cut off anywhere.
    writes: VecDeque<(String, Option<Vec<u8>>)>,
}

impl Store {
    /// Reads the records, and completes or discards an interrupted round.
    pub fn open(
        batch_bytes_max: usize,
        records: impl IntoIterator<Item = (String, Vec<u8>)>,
    ) -> (Store, Snapshot) {
        let mut store = Store { batch_bytes_max, ..Store::default() };
        let (staged, mut records): (BTreeMap<_, _>, _) =
            records.into_iter().partition(|(key, _)| key.starts_with(STAGED));
        let is_committed = records.remove(COMMITTED).is_some();
        for (staged_key, value) in staged {
            if is_committed {
                let key = staged_key[STAGED.len()..].to_owned();
                records.insert(key.clone(), value.clone());
                store.writes.push_back((key, Some(value).filter(|value| !value.is_empty())));
            }
            store.writes.push_back((staged_key, None));
        }
        store.writes.extend(is_committed.then(|| (COMMITTED.to_owned(), None)));

        let mut values: BTreeMap<String, Vec<u8>> = BTreeMap::new();
        for (key, part) in records.into_iter().filter(|(_, part)| !part.is_empty()) {
            let name = key.split_once('#').map_or(key.as_str(), |(name, _)| name);
            values.entry(name.to_owned()).or_default().extend(&part);
            store.bytes += stored_bytes(&key, part.len());
            store.sizes.insert(key, part.len());
        }
        (store, Snapshot(values))
    }

    /// Returns the size of all records, as the masters count it.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn put(&mut self, table: Table, name: impl Display, record: &impl Serialize) {
        self.replace(&table.key(name), &encode(record));
    }

    pub fn delete(&mut self, table: Table, name: impl Display) {
        self.replace(&table.key(name), &[]);
    }

    fn replace(&mut self, key: &str, value: &[u8]) {
        let mut parts = value.chunks(self.batch_bytes_max / 2);
        for number in 0.. {
            let key = if number == 0 { key.to_owned() } else { format!("{key}#{number:06}") };
            let (old_size, part) = (self.sizes.remove(&key), parts.next());
            if old_size.is_none() && part.is_none() {
                return;
            }
            self.bytes -= old_size.map_or(0, |size| stored_bytes(&key, size));
            if let Some(part) = part {
                self.bytes += stored_bytes(&key, part.len());
                self.sizes.insert(key.clone(), part.len());
            }
            self.changes.insert(key, part.map(<[u8]>::to_vec));
        }
    }

    /// Returns the next batch to write.
    pub fn poll_batch(&mut self) -> Option<Batch> {
        if self.writes.is_empty() {
            let changes = Batch::from_iter(std::mem::take(&mut self.changes));
            if changes.iter().map(size).sum::<usize>() <= self.batch_bytes_max {
                return Some(changes).filter(|changes| !changes.is_empty());
            }
            self.stage(changes);
        }
        let mut bytes = 0;
        let fitting = self.writes.iter().take_while(|write| {
            bytes += size(write);
            bytes <= self.batch_bytes_max
        });
        let count = fitting.count().max(1);
        Some(self.writes.drain(..count).collect())
    }

    fn stage(&mut self, changes: Batch) {
        for (key, value) in &changes {
            let value = value.clone().unwrap_or_default();
            self.writes.push_back((format!("{STAGED}{key}"), Some(value)));
        }
        self.writes.push_back((COMMITTED.to_owned(), Some(encode(&true))));
        for (key, value) in changes {
            let staged_key = format!("{STAGED}{key}");
            self.writes.extend([(key, value), (staged_key, None)]);
        }
        self.writes.push_back((COMMITTED.to_owned(), None));
    }
}

/// The masters hold each key twice.
fn stored_bytes(key: &str, value_bytes: usize) -> usize {
    ENTRY_BYTES + 2 * (KEY_PREFIX_BYTES + key.len()) + value_bytes
}

fn size((key, value): &(String, Option<Vec<u8>>)) -> usize {
    ENTRY_BYTES + key.len() + value.as_ref().map_or(0, Vec::len)
}

pub(crate) fn encode(record: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(record).expect("the keys of all maps in records are texts or numbers")
}
