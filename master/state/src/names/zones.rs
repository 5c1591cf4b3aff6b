//! The frameworks of each zone, and the principal that owns it.
//!
//! Frameworks may share a name. The zone belongs to the principal that used the name first, for as
//! long as that principal has a framework of this name. The owner is written to the log only when a
//! second principal appears. A *bound* zone has a configured owner instead.
//!
//! A framework that only an agent has reported is a member of no zone.
//!
//! The owner also has the names below `FRAMEWORK._frameworks.mezzo.internal` and
//! `FRAMEWORK.l4lb.thisdcos.directory`. Without authentication, the claimed principal counts. A
//! framework without a principal then gets a bound zone while the owner has no such framework.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_master_core::{FrameworkOwner, ViewChange};
use mezzo_proto::storage::v1::state_record::Value;
use mezzo_proto::storage::v1::{StateRecord, ZoneRecord};
use mezzo_proto::v1;
use mezzo_types::{FrameworkId, IdMap, Principal, dns_label};

use super::task_index::TaskIndex;
use crate::keys;
use crate::records::{Records, delete, put};

/// Labels that cannot name a framework, because the agents' DNS gives them another meaning.
const RESERVED: [&str; 5] = ["", "leader", "master", "run", "slave"];
/// The principal of frameworks that neither prove nor claim a principal.
const ANONYMOUS: &str = "";

/// The frameworks in each zone, and the owners of the zones.
#[derive(Debug, Default)]
pub struct Zones {
    /// The owners of the bound zones.
    bound: BTreeMap<String, Principal>,
    frameworks: IdMap<FrameworkId, Framework>,
    /// The frameworks by zone and principal. No inner collection is empty.
    members: BTreeMap<String, BTreeMap<String, Siblings>>,
}

/// A zone, and the principal that owns it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneOwner {
    pub zone: String,
    pub principal: String,
}

#[derive(Debug)]
pub(super) struct Framework {
    pub(super) zone: String,
    owner: FrameworkOwner,
    pub(super) tasks: TaskIndex,
}

impl Framework {
    /// Returns the principal under which the framework is a member of its zone.
    pub(super) fn member_name(&self) -> Option<&str> {
        member_name(&self.owner)
    }
}

fn member_name(owner: &FrameworkOwner) -> Option<&str> {
    match owner {
        FrameworkOwner::Authenticated(principal) => Some(principal),
        FrameworkOwner::Unauthenticated(Some(claim)) => Some(claim.unverified_name()),
        FrameworkOwner::Unauthenticated(None) => Some(ANONYMOUS),
        FrameworkOwner::Unknown => None,
    }
}

/// The frameworks that have the same zone and name the same principal.
#[derive(Debug, Default)]
struct Siblings {
    authenticated: BTreeSet<FrameworkId>,
    unauthenticated: BTreeSet<FrameworkId>,
}

impl Siblings {
    /// Returns the frameworks that have names. A claim never adds names to the zone of an
    /// authenticated principal.
    fn trusted(&self) -> &BTreeSet<FrameworkId> {
        if self.authenticated.is_empty() { &self.unauthenticated } else { &self.authenticated }
    }

    fn insert(&mut self, id: &FrameworkId, owner: &FrameworkOwner) {
        self.remove(id);
        match owner.authenticated() {
            Some(_) => self.authenticated.insert(id.clone()),
            None => self.unauthenticated.insert(id.clone()),
        };
    }

    fn remove(&mut self, id: &FrameworkId) {
        self.authenticated.remove(id);
        self.unauthenticated.remove(id);
    }
}

impl Zones {
    pub(crate) fn new(bound: BTreeMap<String, Principal>) -> Zones {
        Zones { bound, ..Zones::default() }
    }

    pub(crate) fn observe(&mut self, records: &mut Records, change: &ViewChange) {
        match change {
            ViewChange::Framework { info, owner, .. } => self.put_framework(records, info, owner),
            ViewChange::FrameworkCompleted { id, .. } => {
                if let Some(framework) = self.frameworks.swap_remove(id) {
                    self.leave(records, id, &framework);
                }
                delete_where(records, &keys::name(id, ""), |_| true);
            }
            ViewChange::Task(task) => {
                if let Some(framework) = self.frameworks.get_mut(task.framework_id.value.as_str()) {
                    framework.tasks.insert(task);
                }
            }
            ViewChange::TaskCompleted(framework, task) => {
                if let Some(framework) = self.frameworks.get_mut(framework) {
                    framework.tasks.remove(task);
                }
            }
            _ => {}
        }
    }

    /// Deletes the records of removed frameworks. The previous leader may have failed before it
    /// deleted them all.
    pub(crate) fn remove_orphans(&self, records: &mut Records) {
        for id in publishers(records) {
            if !self.has_framework(&id) {
                delete_where(records, &keys::name(&id, ""), |_| true);
            }
        }

        delete_where(records, keys::ZONES, |record| {
            let members = self.members.get(&record.key[keys::ZONES.len()..]);
            members.is_none_or(|members| !members.contains_key(&record.principal))
        });
    }

    pub(super) fn framework(&self, id: &FrameworkId) -> Option<&Framework> {
        self.frameworks.get(id)
    }

    /// Returns whether a framework exists and has not completed.
    pub fn has_framework(&self, id: &FrameworkId) -> bool {
        self.frameworks.contains_key(id)
    }

    /// Returns the zone in which a framework may publish names.
    pub fn owned_by(&self, records: &Records, id: &FrameworkId) -> Option<ZoneOwner> {
        let zone = &self.frameworks.get(id)?.zone;
        let (principal, owned) = self.owner(records, zone)?;
        owned.contains(id).then(|| ZoneOwner { zone: zone.clone(), principal: principal.clone() })
    }

    /// Returns the principal that owns a zone, and its frameworks of that name.
    pub(super) fn owner(
        &self,
        records: &Records,
        zone: &str,
    ) -> Option<(&String, &BTreeSet<FrameworkId>)> {
        if RESERVED.contains(&zone) {
            return None;
        }

        let members = self.members.get(zone)?;
        let (principal, siblings) = match (self.bound.get(zone), records.get(&keys::zone(zone))) {
            // Anonymous schedulers, as in `mezzo dev`, can subscribe only if the masters require no
            // authentication.
            (Some(owner), _) => {
                members.get_key_value(&**owner).or(members.get_key_value(ANONYMOUS))
            }
            (None, Some(record)) => members.get_key_value(&record.principal),
            (None, None) => members.first_key_value(),
        }?;
        Some((principal, siblings.trusted()))
    }

    fn put_framework(
        &mut self,
        records: &mut Records,
        info: &v1::FrameworkInfo,
        owner: &FrameworkOwner,
    ) {
        let Some(id) = info.id.as_ref().map(FrameworkId::from) else { return };
        let zone = dns_label(&info.name);

        let mut tasks = TaskIndex::default();
        if let Some(old) = self.frameworks.swap_remove(&id) {
            // A framework that proves its claim does not leave, because a rival would get the zone.
            if old.zone != zone || old.member_name() != member_name(owner) {
                self.leave(records, &id, &old);
            }
            tasks = old.tasks;
        }

        self.join(records, &id, &zone, owner);
        self.frameworks.insert(id, Framework { zone, owner: owner.clone(), tasks });
    }

    fn join(
        &mut self,
        records: &mut Records,
        id: &FrameworkId,
        zone: &str,
        owner: &FrameworkOwner,
    ) {
        let Some(principal) = member_name(owner) else { return };
        let is_new = self.members.get(zone).is_none_or(|members| !members.contains_key(principal));
        if is_new
            && !self.bound.contains_key(zone)
            && records.get(&keys::zone(zone)).is_none()
            && let Some((first, _)) = self.owner(records, zone)
        {
            records.maintain(put(keys::zone(zone), first, Value::Zone(ZoneRecord {})));
        }
        let members = self.members.entry(zone.to_owned()).or_default();
        members.entry(principal.to_owned()).or_default().insert(id, owner);
    }

    fn leave(&mut self, records: &mut Records, id: &FrameworkId, framework: &Framework) {
        let zone = &framework.zone;
        let Some(principal) = framework.member_name() else { return };
        let Some(members) = self.members.get_mut(zone) else { return };
        let Some(siblings) = members.get_mut(principal) else { return };

        siblings.remove(id);
        if siblings.trusted().is_empty() {
            members.remove(principal);
            if records.get(&keys::zone(zone)).is_some_and(|owner| owner.principal == principal) {
                records.maintain(delete(keys::zone(zone)));
            }
        }
        if members.is_empty() {
            self.members.remove(zone);
        }
    }
}

/// Returns the frameworks that have published names. Reads only the first name of each framework.
fn publishers(records: &Records) -> Vec<FrameworkId> {
    let above_all_labels = char::MAX.to_string();
    let mut frameworks = Vec::new();
    let mut after = String::new();

    while let Some(record) = records.scan(keys::NAMES, &after).next() {
        after.clone_from(&record.key);
        if let Some(Value::Name(name)) = &record.value {
            let id = FrameworkId::from(name.framework_id.as_str());
            after = after.max(keys::name(&id, &above_all_labels));
            frameworks.push(id);
        }
    }
    frameworks
}

fn delete_where(records: &mut Records, prefix: &str, is_obsolete: impl Fn(&StateRecord) -> bool) {
    let obsolete = records.scan(prefix, "").filter(|record| is_obsolete(record));
    for key in Vec::from_iter(obsolete.map(|record| record.key.clone())) {
        records.maintain(delete(key));
    }
}

#[cfg(test)]
mod tests {
    use mezzo_proto::storage::v1::NameRecord;

    use super::*;

    #[test]
    fn takeover_reads_one_name_of_each_framework() {
        let ids = ["f", "f0", "g"].map(FrameworkId::from);
        let mut records = Records::default();
        for id in &ids {
            for label in ["db", "web"] {
                let name = NameRecord { framework_id: id.to_string(), ..NameRecord::default() };
                records.apply(&put(keys::name(id, label), "ann", Value::Name(name)));
            }
        }

        assert_eq!(publishers(&records), ids);
    }
}
