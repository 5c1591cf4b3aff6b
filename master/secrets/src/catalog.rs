//! The names and versions of all roles, and their limits.
//!
//! Apps pin versions, so a number must never get another value. When the highest version of a name
//! is removed, a *tombstone* keeps its number. A top-level role with too many tombstones gets a
//! *floor* for all its names instead.

use std::collections::BTreeMap;
use std::ops::Bound;

use mezzo_limits::Budget;
use mezzo_proto::storage::v1::secret_record::Record;
use mezzo_proto::storage::v1::{SecretVersionRecord, VersionFloorRecord};
use mezzo_types::{SecretName, top_level_role};
use prost::Message;

use crate::error::SecretError;
use crate::records::Change;

/// Maximum size of the versions of a top-level role and its subroles. Each version counts with
/// about 600 more bytes. The versions of all roles count as the state of one principal, which can
/// have 256 MiB.
pub(crate) const ROLE_BYTES_MAX: usize = 8 << 20;
/// Maximum number of versions of a name, so that one write can remove them all.
pub(crate) const VERSIONS_MAX: usize = 4096;
/// Maximum number of tombstones of a top-level role and its subroles. A tombstone keeps the last
/// version number of a removed secret. Beyond the limit, new versions in the role skip numbers.
pub(crate) const TOMBSTONES_MAX: usize = 1024;
/// Estimated memory of a version beyond its encoding and its key.
const VERSION_OVERHEAD_BYTES: usize = 512;
/// The key-value store keeps each key twice, and counts it twice.
const KEY_COPIES: usize = 2;

/// The records of a name in ascending order. Only the last can be a tombstone.
type History = Vec<SecretVersionRecord>;

#[derive(Debug)]
pub(crate) struct Catalog {
    roles: BTreeMap<String, BTreeMap<String, History>>,
    // The remaining fields are by top-level role.
    floors: BTreeMap<String, u64>,
    bytes: Budget<String>,
    tombstones: Budget<String>,
}

impl Catalog {
    pub(crate) fn new() -> Self {
        Self {
            roles: BTreeMap::new(),
            floors: BTreeMap::new(),
            bytes: Budget::per_holder(ROLE_BYTES_MAX),
            tombstones: Budget::per_holder(TOMBSTONES_MAX),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.total()
    }

    pub(crate) fn has_role(&self, role: &str) -> bool {
        self.roles.contains_key(role)
    }

    /// Returns whether the name has a version or a tombstone.
    pub(crate) fn knows(&self, role: &str, name: &str) -> bool {
        !self.history(role, name).is_empty()
    }

    /// Returns the named version, or else the current version.
    pub(crate) fn find(&self, role: &str, name: &SecretName) -> Option<&SecretVersionRecord> {
        self.matching(role, name).last()
    }

    /// Returns the roles from `first` on, in order.
    pub(crate) fn roles_from(&self, first: &str) -> impl Iterator<Item = &str> {
        let roles = self.roles.range::<str, _>((Bound::Included(first), Bound::Unbounded));
        roles.map(|(role, _)| role.as_str())
    }

    /// Returns the names after `after` with their versions, in order.
    pub(crate) fn names_after(
        &self,
        role: &str,
        after: &str,
    ) -> impl Iterator<Item = (&str, &[SecretVersionRecord])> {
        let range = (Bound::Excluded(after), Bound::Unbounded);
        let names = self.roles.get(role).map(|names| names.range::<str, _>(range));
        names
            .unwrap_or_default()
            .map(|(name, history)| (name.as_str(), split_tombstone(history).0))
            .filter(|(_, versions)| !versions.is_empty())
    }

    pub(crate) fn next_version(&self, role: &str, name: &str) -> u64 {
        let highest = self.history(role, name).last().map_or(0, |record| record.version);
        highest.max(self.floor(role)) + 1
    }

    /// Returns the changes that add a version, if it is within the limits.
    pub(crate) fn plan_addition(
        &self,
        record: SecretVersionRecord,
    ) -> Result<Vec<Change>, SecretError> {
        let (versions, tombstone) = split_tombstone(self.history(&record.role, &record.name));
        if versions.len() >= VERSIONS_MAX {
            return Err(SecretError::TooManyVersions(record.name));
        }
        let tenant = tenant_of(&record);
        if !self.bytes.fits(&tenant, charged_bytes(&record)) {
            return Err(SecretError::RoleFull(tenant));
        }
        let mut changes = Vec::from_iter(tombstone.cloned().map(Change::Delete));
        changes.push(Change::Put(Record::Version(record)));
        Ok(changes)
    }

    /// Returns the named version, or else all versions.
    pub(crate) fn matching(&self, role: &str, name: &SecretName) -> &[SecretVersionRecord] {
        let (versions, _) = split_tombstone(self.history(role, &name.name));
        match name.version.map(|version| position(versions, version)) {
            None => versions,
            Some(Ok(index)) => &versions[index..=index],
            Some(Err(_)) => &[],
        }
    }

    /// Returns the changes that remove a version.
    pub(crate) fn plan_removal(&self, record: &SecretVersionRecord) -> Vec<Change> {
        let tombstone = SecretVersionRecord { ciphertext: None, ..record.clone() };
        let highest = self.history(&record.role, &record.name).last();
        if highest.is_some_and(|highest| highest.version > record.version) {
            return vec![Change::Delete(tombstone)];
        }

        let top_level_role = tenant_of(record);
        if self.tombstones.fits(&top_level_role, 1) {
            return vec![Change::Put(Record::Version(tombstone))];
        }

        let version = record.version.max(self.floor(&record.role));
        let floor = Record::Floor(VersionFloorRecord { top_level_role, version });
        vec![Change::Delete(tombstone), Change::Put(floor)]
    }

    pub(crate) fn set_floor(&mut self, floor: VersionFloorRecord) {
        self.floors.insert(floor.top_level_role, floor.version);
    }

    /// Adds a record, or replaces a version by its tombstone.
    pub(crate) fn insert(&mut self, record: SecretVersionRecord) {
        self.delete(&record);
        match record.ciphertext {
            Some(_) => self.bytes.take(&tenant_of(&record), charged_bytes(&record)),
            None => self.tombstones.take(&tenant_of(&record), 1),
        }
        let names = self.roles.entry(record.role.clone()).or_default();
        let history = names.entry(record.name.clone()).or_default();
        let index = history.partition_point(|earlier| earlier.version < record.version);
        history.insert(index, record);
    }

    pub(crate) fn delete(&mut self, record: &SecretVersionRecord) {
        let Some(names) = self.roles.get_mut(&record.role) else { return };
        let Some(history) = names.get_mut(&record.name) else { return };
        let Ok(index) = position(history, record.version) else { return };

        let old = history.remove(index);
        match old.ciphertext {
            Some(_) => self.bytes.release(&tenant_of(&old), charged_bytes(&old)),
            None => self.tombstones.release(&tenant_of(&old), 1),
        }

        // The budget no longer covers the capacity.
        history.shrink_to(2 * history.len());
        if history.is_empty() {
            names.remove(&record.name);
        }
        if names.is_empty() {
            self.roles.remove(&record.role);
        }
    }

    fn history(&self, role: &str, name: &str) -> &[SecretVersionRecord] {
        let history = self.roles.get(role).and_then(|names| names.get(name));
        history.map(Vec::as_slice).unwrap_or_default()
    }

    fn floor(&self, role: &str) -> u64 {
        self.floors.get(top_level_role(role)).copied().unwrap_or(0)
    }
}

fn split_tombstone(
    history: &[SecretVersionRecord],
) -> (&[SecretVersionRecord], Option<&SecretVersionRecord>) {
    match history.split_last() {
        Some((last, versions)) if last.ciphertext.is_none() => (versions, Some(last)),
        _ => (history, None),
    }
}

fn position(history: &[SecretVersionRecord], version: u64) -> Result<usize, usize> {
    history.binary_search_by_key(&version, |record| record.version)
}

fn tenant_of(record: &SecretVersionRecord) -> String {
    top_level_role(&record.role).to_owned()
}

fn charged_bytes(record: &SecretVersionRecord) -> usize {
    let key_bytes = record.role.len() + record.name.len();
    VERSION_OVERHEAD_BYTES + KEY_COPIES * key_bytes + record.encoded_len()
}
