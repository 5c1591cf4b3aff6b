//! The backup storage of each role, and the scheduler's memory of its content.

use std::collections::BTreeMap;

use mezzo_apps_model::backup::RoleStorage;
use mezzo_apps_volumes::Volumes;
use percent_encoding::{NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};

use super::chains::Chains;
use crate::OperationError;
use crate::store::{Snapshot, Store, Table};

#[derive(Default)]
pub(crate) struct Storages {
    by_role: BTreeMap<String, RoleStorage>,
    pub(super) chains: Chains,
}

impl Storages {
    pub fn restore(snapshot: &mut Snapshot, volumes: &Volumes, store: &mut Store) -> Storages {
        let stored = snapshot.read::<RoleStorage>(Table::BackupStorages).into_iter();
        let by_role = stored.map(|storage| (storage.role.clone(), storage)).collect();
        Storages { by_role, chains: Chains::restore(snapshot, volumes, store) }
    }

    pub fn get(&self, role: &str) -> Option<&RoleStorage> {
        self.by_role.get(role)
    }

    pub fn require(&self, role: &str) -> Result<&RoleStorage, OperationError> {
        self.get(role).ok_or_else(|| OperationError::NoStorage(role.to_owned()))
    }

    pub fn iter(&self) -> impl Iterator<Item = &RoleStorage> {
        self.by_role.values()
    }

    /// Replaces the storage of a role with a storage that has passed its test.
    pub fn set(&mut self, storage: RoleStorage, store: &mut Store) {
        store.put(Table::BackupStorages, record_name(&storage.role), &storage);
        self.by_role.insert(storage.role.clone(), storage);
    }

    /// Forgets a storage. Its snapshots and its secrets stay.
    pub fn remove(&mut self, role: &str, store: &mut Store) -> Result<(), OperationError> {
        self.require(role)?;
        self.by_role.remove(role);
        store.delete(Table::BackupStorages, record_name(role));
        Ok(())
    }
}

/// A role may contain '#', which the store reserves.
pub(super) fn record_name(role: &str) -> PercentEncode<'_> {
    utf8_percent_encode(role, NON_ALPHANUMERIC)
}
