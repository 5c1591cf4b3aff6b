//! The frameworks of each zone, and the principal that owns it.
//!
//! Frameworks may share a name. The zone belongs to the principal that used the name first, for as long as that principal
//! has a framework of this name. The owner is written to the log only when a second principal appears.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_master_core::ViewChange;
use mezzo_proto::storage::v1::state_record::Value;
use mezzo_proto::storage::v1::{StateRecord, ZoneRecord};
use mezzo_proto::v1;
use mezzo_types::{FrameworkId, dns_label};

use super::task_index::TaskIndex;
use crate::keys;
use crate::records::{Records, delete, put};

/// Labels that cannot name a framework, because the agents' DNS gives them another meaning.
const RESERVED: [&str; 5] = ["", "leader", "master", "run", "slave"];

#[derive(Debug, Default)]
pub(crate) struct Zones {
    frameworks: BTreeMap<FrameworkId, Framework>,
    /// The frameworks by zone and principal. No inner collection is empty.
    members: BTreeMap<String, BTreeMap<String, BTreeSet<FrameworkId>>>,
}

#[derive(Debug)]
pub(super) struct Framework {
    pub(super) zone: String,
    /// Empty if the framework has no principal.
    pub(super) principal: String,
    pub(super) tasks: TaskIndex,
}

impl Zones {
    pub(crate) fn observe(&mut self, records: &mut Records, change: &ViewChange) {
        match change {
            ViewChange::Framework { info, .. } => self.put_framework(records, info),
            ViewChange::FrameworkCompleted { id, .. } => {
                self.remove_framework(records, id);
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

    /// Deletes the records of removed frameworks. The previous leader may have failed before it deleted them all.
    pub(crate) fn remove_orphans(&self, records: &mut Records) {
        delete_where(records, keys::NAMES, |record| match &record.value {
            Some(Value::Name(name)) => !self.frameworks.contains_key(name.framework_id.as_str()),
            _ => false,
        });
        delete_where(records, keys::ZONES, |record| {
            let members = self.members.get(&record.key[keys::ZONES.len()..]);
            members.is_none_or(|members| !members.contains_key(&record.principal))
        });
    }

    pub(super) fn framework(&self, id: &FrameworkId) -> Option<&Framework> {
        self.frameworks.get(id)
    }

    /// Returns the principal that owns a zone, and its frameworks of that name.
    pub(super) fn owner(
        &self,
        records: &Records,
        zone: &str,
    ) -> Option<(&String, &BTreeSet<FrameworkId>)> {
        let members = self.members.get(zone).filter(|_| !RESERVED.contains(&zone))?;
        match records.get(&keys::zone(zone)) {
            Some(record) => members.get_key_value(&record.principal),
            None => members.first_key_value(),
        }
    }

    fn put_framework(&mut self, records: &mut Records, info: &v1::FrameworkInfo) {
        let Some(id) = info.id.as_ref().map(FrameworkId::from) else { return };
        let (zone, principal) = (dns_label(&info.name), info.principal().to_owned());
        if self.framework(&id).is_some_and(|old| old.zone == zone && old.principal == principal) {
            return;
        }
        let tasks = self.remove_framework(records, &id).unwrap_or_default();
        if let Some((owner, _)) = self.owner(records, &zone)
            && *owner != principal
            && records.get(&keys::zone(&zone)).is_none()
        {
            records.maintain(put(keys::zone(&zone), owner, Value::Zone(ZoneRecord {})));
        }
        let members = self.members.entry(zone.clone()).or_default();
        members.entry(principal.clone()).or_default().insert(id.clone());
        self.frameworks.insert(id, Framework { zone, principal, tasks });
    }

    fn remove_framework(&mut self, records: &mut Records, id: &FrameworkId) -> Option<TaskIndex> {
        let Framework { zone, principal, tasks } = self.frameworks.remove(id)?;
        let members = self.members.get_mut(&zone)?;
        let siblings = members.get_mut(&principal)?;
        siblings.remove(id);
        if siblings.is_empty() {
            members.remove(&principal);
            if records.get(&keys::zone(&zone)).is_some_and(|owner| owner.principal == principal) {
                records.maintain(delete(keys::zone(&zone)));
            }
        }
        if members.is_empty() {
            self.members.remove(&zone);
        }
        Some(tasks)
    }
}

fn delete_where(records: &mut Records, prefix: &str, is_obsolete: impl Fn(&StateRecord) -> bool) {
    let obsolete = records.scan(prefix, "").filter(|record| is_obsolete(record));
    for key in Vec::from_iter(obsolete.map(|record| record.key.clone())) {
        records.maintain(delete(key));
    }
}
