//! The index of the cluster names in published names. Each entry of `Name.cluster_names` is a
//! *claim*.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_master_state::cluster_names::{all_names, foreign_name, literal_address, task_ids};
use mezzo_master_state::{Records, ZoneOwner, Zones, keys};
use mezzo_proto::storage::v1::NameRecord;
use mezzo_proto::storage::v1::state_record::Value;
use mezzo_proto::v1::state::ClusterName;
use mezzo_types::{FrameworkId, TaskId};

use crate::cluster::TaskKey;

#[derive(Debug)]
pub(crate) struct Claim {
    pub(crate) framework: FrameworkId,
    pub(crate) owner: ZoneOwner,
    pub(crate) published: ClusterName,
}

impl Claim {
    pub(crate) fn task_key(&self, id: &str) -> TaskKey {
        (self.framework.clone(), TaskId::from(id))
    }

    pub(crate) fn tasks(&self) -> impl Iterator<Item = TaskKey> {
        task_ids(&self.published).map(|id| self.task_key(id))
    }
}

/// The key of a `NameRecord`.
type RecordKey = Arc<str>;

#[derive(Debug, Default)]
pub(crate) struct Claims {
    by_record: BTreeMap<RecordKey, Vec<Arc<Claim>>>,
    /// Each claim under its name and its aliases, with its record and its position there.
    by_name: BTreeMap<(String, RecordKey, usize), Arc<Claim>>,
    by_task: BTreeSet<(TaskKey, RecordKey)>,
    /// The frameworks that have published claims, and their zones. Only the claims of a zone's
    /// owner count.
    publishers: BTreeMap<FrameworkId, Option<ZoneOwner>>,
}

impl Claims {
    /// Returns the claims with this name or alias.
    pub(crate) fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Claim> {
        let claims = self.by_name.range((name.to_owned(), RecordKey::default(), 0)..);
        claims.map_while(move |((found, ..), claim)| (found == name).then_some(&**claim))
    }

    pub(crate) fn of_record(&self, key: &str) -> &[Arc<Claim>] {
        self.by_record.get(key).map_or(&[], Vec::as_slice)
    }

    /// Returns the keys of the records that list a task.
    pub(crate) fn listing<'a>(&'a self, task: &'a TaskKey) -> impl Iterator<Item = &'a str> {
        let records = self.by_task.range((task.clone(), RecordKey::default())..);
        records.map_while(move |(found, key)| (found == task).then_some(&**key))
    }

    /// Returns the keys of the records whose frameworks have gained, lost or changed their zone.
    pub(crate) fn check_owners(&mut self, records: &Records, zones: &Zones) -> Vec<String> {
        let mut stale = Vec::new();
        self.publishers.retain(|id, owner| {
            let is_current = zones.has_framework(id) && *owner == zones.owned_by(records, id);
            if !is_current {
                stale.extend(records.scan(&keys::name(id, ""), "").map(|name| name.key.clone()));
            }
            is_current
        });
        stale
    }

    /// Reads a record again. Returns its old and its new claims.
    pub(crate) fn reload(
        &mut self,
        records: &Records,
        zones: &Zones,
        key: &str,
    ) -> Vec<Arc<Claim>> {
        let key = RecordKey::from(key);
        let mut claims = self.by_record.remove(&key).unwrap_or_default();
        for (position, claim) in claims.iter().enumerate() {
            for name in all_names(&claim.published) {
                self.by_name.remove(&(name.clone(), Arc::clone(&key), position));
            }
            for task in claim.tasks() {
                self.by_task.remove(&(task, Arc::clone(&key)));
            }
        }

        let new = self.read(records, zones, &key);
        for (position, claim) in new.iter().enumerate() {
            for name in all_names(&claim.published) {
                self.by_name.insert((name.clone(), Arc::clone(&key), position), Arc::clone(claim));
            }
            self.by_task.extend(claim.tasks().map(|task| (task, Arc::clone(&key))));
        }

        claims.extend_from_slice(&new);
        if !new.is_empty() {
            self.by_record.insert(key, new);
        }
        claims
    }

    fn read(&mut self, records: &Records, zones: &Zones, key: &str) -> Vec<Arc<Claim>> {
        let Some(Value::Name(NameRecord { framework_id, name: Some(name) })) = records.value(key)
        else {
            return Vec::new();
        };
        if name.cluster_names.is_empty() {
            return Vec::new();
        }

        let framework = FrameworkId::from(framework_id.as_str());
        let owner = zones.owned_by(records, &framework);
        self.publishers.insert(framework.clone(), owner.clone());
        let Some(owner) = owner else { return Vec::new() };

        // A renamed framework must not keep the names of its old zone.
        let own =
            name.cluster_names.iter().filter(|name| foreign_name(name, &owner.zone).is_none());
        let claim =
            |published| Claim { framework: framework.clone(), owner: owner.clone(), published };
        own.cloned().map(claim).map(Arc::new).collect()
    }
}

/// Returns whether a claim asks for a stable address.
pub(crate) fn is_stable(claim: &ClusterName) -> bool {
    claim.stable || literal_address(&claim.name).is_some()
}
