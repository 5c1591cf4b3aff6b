//! The index of the cluster names in published names. Each entry of `Name.cluster_names` is a
//! *claim*.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use mezzo_proto::storage::v1::NameRecord;
use mezzo_proto::storage::v1::state_record::Value;
use mezzo_proto::v1::state::ClusterName;
use mezzo_types::{FrameworkId, STABLE_PORTS_MAX, TaskId, cluster_name_zone};
use prost::Message;

use super::TaskKey;
use crate::error::{StateError, at_most, require};
use crate::keys;
use crate::names::{ZoneOwner, Zones};
use crate::records::Records;

/// Maximum number of cluster names, including their aliases, in one published name.
const CLUSTER_NAMES_MAX: usize = 4096;
/// Maximum number of aliases of one cluster name.
pub(super) const ALIASES_MAX: usize = 4;
/// Estimated memory of the index entries for one name, port or task.
const ENTRY_BYTES: usize = 256;

#[derive(Debug)]
pub(super) struct Claim {
    pub(super) framework: FrameworkId,
    pub(super) owner: ZoneOwner,
    pub(super) published: ClusterName,
}

impl Claim {
    pub(super) fn task_key(&self, id: &str) -> TaskKey {
        (self.framework.clone(), TaskId::from(id))
    }

    pub(super) fn tasks(&self) -> impl Iterator<Item = TaskKey> {
        task_ids(&self.published).map(|id| self.task_key(id))
    }
}

/// The key of a `NameRecord`.
type RecordKey = Arc<str>;

#[derive(Debug, Default)]
pub(super) struct Claims {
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
    pub(super) fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Claim> {
        let claims = self.by_name.range((name.to_owned(), RecordKey::default(), 0)..);
        claims.map_while(move |((found, ..), claim)| (found == name).then_some(&**claim))
    }

    pub(super) fn of_record(&self, key: &str) -> &[Arc<Claim>] {
        self.by_record.get(key).map_or(&[], Vec::as_slice)
    }

    /// Returns the keys of the records that list a task.
    pub(super) fn listing<'a>(&'a self, task: &'a TaskKey) -> impl Iterator<Item = &'a str> {
        let records = self.by_task.range((task.clone(), RecordKey::default())..);
        records.map_while(move |(found, key)| (found == task).then_some(&**key))
    }

    /// Returns the keys of the records whose frameworks have gained, lost or changed their zone.
    pub(super) fn check_owners(&mut self, records: &Records, zones: &Zones) -> Vec<String> {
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
    pub(super) fn reload(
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

/// Checks the cluster names that a framework of `zone` publishes.
pub(crate) fn validate_claims(claims: &[ClusterName], zone: &str) -> Result<(), StateError> {
    at_most(CLUSTER_NAMES_MAX, "cluster names", claims.iter().flat_map(all_names).count())?;
    for claim in claims {
        if let Some(name) = foreign_name(claim, zone) {
            // The error must fit into a header of the response.
            let name = name.chars().take(256).collect();
            return Err(StateError::ClusterName { name, zone: zone.to_owned() });
        }
        at_most(ALIASES_MAX, "aliases for a cluster name", claim.aliases.len())?;
        at_most(STABLE_PORTS_MAX, "ports for a cluster name", claim.ports.len())?;
        for port in &claim.ports {
            let mut numbers = port.backends.iter().map(|backend| backend.port).chain([port.number]);
            let are_ports = numbers.all(|number| (1..=65_535).contains(&number));
            require(are_ports, "port", "must be between 1 and 65535")?;
        }
    }
    Ok(())
}

/// Returns the leader's memory for a claim: the record, its copy and the indexes.
pub(crate) fn claim_bytes(claim: &ClusterName) -> usize {
    let entries = all_names(claim).count() + claim.ports.len() + task_ids(claim).count();
    2 * claim.encoded_len() + entries * ENTRY_BYTES
}

/// Returns the address that a cluster name spells out.
pub(super) fn literal_address(name: &str) -> Option<Ipv4Addr> {
    name.parse().ok()
}

/// Returns whether a claim asks for a stable address.
pub(super) fn is_stable(claim: &ClusterName) -> bool {
    claim.stable || literal_address(&claim.name).is_some()
}

/// Returns a name or alias that is invalid or outside the domains of `zone`.
fn foreign_name<'a>(claim: &'a ClusterName, zone: &str) -> Option<&'a String> {
    let own_name = literal_address(&claim.name).is_none().then_some(&claim.name);
    own_name.into_iter().chain(&claim.aliases).find(|name| cluster_name_zone(name) != Some(zone))
}

fn all_names(claim: &ClusterName) -> impl Iterator<Item = &String> {
    std::iter::once(&claim.name).chain(&claim.aliases)
}

fn task_ids(claim: &ClusterName) -> impl Iterator<Item = &String> {
    let backends = claim.ports.iter().flat_map(|port| &port.backends);
    claim.task_ids.iter().chain(backends.map(|backend| &backend.task_id))
}
