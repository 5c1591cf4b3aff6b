//! Records in the masters' key-value store. The changes of a round are atomic, regardless of their
//! size.
//!
//! A large value is split into the parts `KEY`, `KEY#000001` and so on. Changes that exceed one
//! batch use a write-ahead log: they are written below `staged/`, committed with a single key, and
//! then moved to their own keys.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Display;

use mezzo_apps_model::{PathId, Timestamp};
use mezzo_apps_volumes::{RecordChange, Volumes};
use mezzo_journal::Journal;
use mezzo_limits::Shares;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::encoding::encode;
use crate::migrations::{FORMAT, FORMAT_KEY};
use crate::{Config, InstanceId, tenant};

/// Keys with their new values, or with `None` to delete them. If a key occurs twice, its last entry
/// counts.
pub type Batch = Vec<(String, Option<Vec<u8>>)>;

/// Prefix of the write-ahead log. An empty value stands for a deletion.
const STAGED: &str = "staged/";
/// Key that exists while the write-ahead log is complete but not fully applied.
const COMMITTED: &str = "committed";
/// Size that the masters add to each key and value.
const ENTRY_BYTES: usize = 256;
/// Estimated size of the principal and namespace, which the masters put before each key.
const KEY_PREFIX_BYTES: usize = 64;

/// A kind of record. Values are JSON. Each change of their form needs a new [`FORMAT`].
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Table {
    Framework,
    Versions,
    Groups,
    Domains,
    Claims,
    Router,
    Haproxy,
    Labels,
    Plans,
    Workloads,
    Instances,
    VolumeDeletions,
    Holds,
    Recovery,
    Abandoned,
    Switches,
    Handovers,
    Projects,
    Volumes,
    Operations,
    BackupStorages,
    BackupChains,
    RetiredReservations,
    CheckedAgents,
    Images,
    GangHolder,
    GangSites,
}

impl Table {
    pub fn key(self, name: impl Display) -> String {
        let table = match self {
            Table::Framework => "framework",
            Table::Versions => "version",
            Table::Groups => "group",
            Table::Domains => "domain",
            Table::Claims => "claim",
            Table::Router => "router",
            Table::Haproxy => "haproxy",
            Table::Labels => "labels",
            Table::Plans => "plan",
            Table::Workloads => "workload",
            Table::Instances => "instance",
            Table::VolumeDeletions => "release",
            Table::Holds => "hold",
            Table::Recovery => "recovery",
            Table::Abandoned => "abandoned",
            Table::Switches => "switch",
            Table::Handovers => "handover",
            Table::Projects => "project",
            Table::Volumes => "volume",
            Table::Operations => "operation",
            Table::BackupStorages => "storage",
            Table::BackupChains => "chain",
            Table::RetiredReservations => "retired",
            Table::CheckedAgents => "checked",
            Table::Images => "image",
            Table::GangHolder => "gang",
            Table::GangSites => "sites",
        };
        format!("{table}:{name}")
    }
}

/// A record that this version cannot use.
pub(crate) struct Unreadable {
    pub table: Table,
    pub key: String,
    pub error: RestoreError,
}

impl Unreadable {
    /// Returns the app whose state is incomplete without the record.
    pub fn app(&self) -> Option<PathId> {
        let (_, name) = self.key.split_once(':')?;
        match self.table {
            Table::Versions => name.split_once('@')?.0.parse().ok(),
            Table::Workloads | Table::Holds => name.parse().ok(),
            Table::Instances => Some(InstanceId::parse(name)?.app),
            Table::Volumes if !name.starts_with('/') => {
                Some(InstanceId::parse(name.split_once('@')?.0)?.app)
            }
            _ => None,
        }
    }
}

/// The records at the start of the scheduler.
pub(crate) struct Snapshot {
    records: BTreeMap<String, Vec<u8>>,
    pub unreadable: Vec<Unreadable>,
    /// True if the records had no number.
    pub is_migrated: bool,
}

impl Snapshot {
    pub fn journal(&self) -> Journal {
        Journal::restore("apps", &self.records)
    }

    /// Reads the volumes. Their unreadable records stay as they are.
    pub fn volumes(&mut self, store: &mut Store) -> Volumes {
        let records = self.read(Table::Volumes);
        let prefix = Table::Volumes.key("");
        let keys = self.unreadable.iter().map(|record| record.key.as_str());

        let names = Vec::from_iter(keys.filter_map(|key| key.strip_prefix(&prefix)));
        for name in &names {
            store.protect(&Table::Volumes.key(name));
        }
        Volumes::restore(records, names.into_iter())
    }

    /// Passes the records of a table to `restore`, ordered by name. Sets the records aside that
    /// cannot be used.
    pub fn load<T: DeserializeOwned>(
        &mut self,
        table: Table,
        mut restore: impl FnMut(T) -> Result<(), RestoreError>,
    ) {
        let prefix = table.key("");
        let records = self.records.range(prefix.clone()..);
        for (key, value) in records.take_while(|(key, _)| key.starts_with(&prefix)) {
            let record = serde_json::from_slice(value)
                .map_err(|source| RestoreError::Unreadable { key: key.clone(), source });
            if let Err(error) = record.and_then(&mut restore) {
                self.unreadable.push(Unreadable { table, key: key.clone(), error });
            }
        }
    }

    /// Returns the readable records of a table, ordered by name.
    pub fn read<T: DeserializeOwned>(&mut self, table: Table) -> Vec<T> {
        let mut records = Vec::new();
        self.load(table, |record| {
            records.push(record);
            Ok(())
        });
        records
    }
}

/// Collects changed records, and turns them into batches.
pub(crate) struct Store {
    batch_bytes_max: usize,
    /// Size of the value of each existing key.
    sizes: BTreeMap<String, usize>,
    shares: Shares<PathId>,
    /// The tenants of the records whose keys name no app or group.
    tenants: BTreeMap<String, PathId>,
    changes: BTreeMap<String, Option<Vec<u8>>>,
    /// Keys of unreadable records. They stay as they are, for a version that can read them.
    protected: BTreeSet<String>,
    /// Writes in an order that can be cut off anywhere.
    writes: VecDeque<(String, Option<Vec<u8>>)>,
}

impl Store {
    /// Reads the records, completes or discards an interrupted round, and migrates the result. The
    /// migration is a part of the first round.
    pub fn open(
        config: &Config,
        records: impl IntoIterator<Item = (String, Vec<u8>)>,
    ) -> Result<(Store, Snapshot), RestoreError> {
        let mut store = Store {
            batch_bytes_max: config.batch_bytes_max,
            sizes: BTreeMap::new(),
            shares: Shares::new(config.stored_bytes_max),
            tenants: BTreeMap::new(),
            changes: BTreeMap::new(),
            protected: BTreeSet::new(),
            writes: VecDeque::new(),
        };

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
        if is_committed {
            store.writes.push_back((COMMITTED.to_owned(), None));
        }

        let mut values: BTreeMap<String, Vec<u8>> = BTreeMap::new();
        for (key, part) in records.into_iter().filter(|(_, part)| !part.is_empty()) {
            let name = key.split_once('#').map_or(key.as_str(), |(name, _)| name);
            values.entry(name.to_owned()).or_default().extend(&part);
            store.shares.take(&store.tenant_of(name), stored_bytes(&key, part.len()));
            store.sizes.insert(key, part.len());
        }

        let is_migrated = !values.contains_key(FORMAT_KEY);
        for (key, value) in FORMAT.load(FORMAT_KEY, &mut values)? {
            store.replace(&key, &value.unwrap_or_default());
        }
        values.remove(FORMAT_KEY);
        Ok((store, Snapshot { records: values, unreadable: Vec::new(), is_migrated }))
    }

    /// Returns the size of all records except the journal, as the masters count it.
    pub fn bytes(&self) -> usize {
        self.shares.total()
    }

    /// Returns the same size by tenant.
    pub fn shares(&self) -> &Shares<PathId> {
        &self.shares
    }

    /// Charges an existing record to `tenant` until the record is deleted.
    pub fn assign(&mut self, table: Table, name: impl Display, tenant: PathId) {
        let key = table.key(name);
        let parts = self.sizes.range(key.clone()..format!("{key}#~"));
        let bytes = parts.map(|(part, size)| stored_bytes(part, *size)).sum();
        self.shares.release(&self.tenant_of(&key), bytes);
        self.shares.take(&tenant, bytes);
        self.tenants.insert(key, tenant);
    }

    fn tenant_of(&self, key: &str) -> PathId {
        self.tenants.get(key).cloned().or_else(|| tenant_in_key(key)).unwrap_or_default()
    }

    pub fn put(&mut self, table: Table, name: impl Display, record: &impl Serialize) {
        self.replace(&table.key(name), &encode(record));
    }

    pub fn delete(&mut self, table: Table, name: impl Display) {
        self.replace(&table.key(name), &[]);
    }

    pub fn put_volumes(&mut self, volumes: &mut Volumes) {
        for change in volumes.take_changes() {
            match change {
                RecordChange::Put(name, volume) => self.put(Table::Volumes, name, volume),
                RecordChange::Delete(name) => self.delete(Table::Volumes, name),
                RecordChange::Discard(name) => self.discard(&Table::Volumes.key(name)),
            }
        }
    }

    /// Adds the journal's changes, unless they would cause a write for mere repeats.
    pub fn put_journal(&mut self, journal: &mut Journal) {
        if journal.has_unstored_news() || !self.changes.is_empty() {
            for (key, value) in journal.take_changes() {
                self.replace(&key, &value.unwrap_or_default());
            }
        }
    }

    pub fn protect(&mut self, key: &str) {
        self.protected.insert(key.to_owned());
    }

    /// Deletes an unreadable record, and allows writes to its key again.
    pub fn discard(&mut self, key: &str) {
        self.protected.remove(key);
        self.replace(key, &[]);
    }

    fn replace(&mut self, key: &str, value: &[u8]) {
        if self.protected.contains(key) {
            return;
        }

        let tenant = self.tenant_of(key);
        if value.is_empty() {
            self.tenants.remove(key);
        }

        let mut parts = value.chunks(self.batch_bytes_max / 2);
        for number in 0.. {
            let key = if number == 0 { key.to_owned() } else { format!("{key}#{number:06}") };
            let old_size = self.sizes.remove(&key);
            let part = parts.next();
            if old_size.is_none() && part.is_none() {
                return;
            }

            self.shares.release(&tenant, old_size.map_or(0, |size| stored_bytes(&key, size)));
            if let Some(part) = part {
                self.shares.take(&tenant, stored_bytes(&key, part.len()));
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
            self.phase(changes);
        }

        let mut bytes = 0;
        let fitting = self.writes.iter().take_while(|write| {
            bytes += size(write);
            bytes <= self.batch_bytes_max
        });
        let count = fitting.count().max(1);
        Some(self.writes.drain(..count).collect())
    }

    fn phase(&mut self, changes: Batch) {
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

/// Returns the tenant of a record that is named after a group, an app, a version of an app, or an
/// instance.
fn tenant_in_key(key: &str) -> Option<PathId> {
    if let Some(group) = key.strip_prefix(&Table::Groups.key("")) {
        return Some(tenant::of_group(&group.parse().ok()?));
    }
    if let Some(volume) = key.strip_prefix(&Table::Volumes.key("")) {
        let (owner, _) = volume.split_once('@')?;
        if owner.starts_with('/') {
            return Some(tenant::of_group(&owner.parse().ok()?));
        }
        return Some(tenant::of_app(&InstanceId::parse(owner)?.app));
    }
    let (_, name) = key.split_once(':')?;
    let app = if name.starts_with('/') {
        name.split('@').next()?.parse().ok()?
    } else {
        InstanceId::parse(name)?.app
    };
    Some(tenant::of_app(&app))
}

/// The masters hold each key twice. The journal has its own limit, and does not count, so that it
/// never takes the room of a change.
fn stored_bytes(key: &str, value_bytes: usize) -> usize {
    if key.starts_with(mezzo_journal::KEY_PREFIX) {
        return 0;
    }
    ENTRY_BYTES + 2 * (KEY_PREFIX_BYTES + key.len()) + value_bytes
}

fn size((key, value): &(String, Option<Vec<u8>>)) -> usize {
    ENTRY_BYTES + key.len() + value.as_ref().map_or(0, Vec::len)
}

/// The reason why the stored records cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Newer(#[from] mezzo_format::NewerFormat),
    #[error("could not read the record '{key}'; a newer version of Mezzo may have written it")]
    Unreadable { key: String, source: serde_json::Error },
    #[error(
        "version {1} of '{0}' is in use but not stored; restore the masters from a backup, which loses all later changes"
    )]
    MissingVersion(PathId, Timestamp),
}
