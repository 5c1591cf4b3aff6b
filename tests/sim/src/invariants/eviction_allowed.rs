//! `eviction-allowed`: only revocable tasks, and tasks of preemptible roles without a persistent
//! volume, are evicted.

use std::collections::BTreeSet;

use mezzo_agent_core::Change;
use mezzo_proto::storage::v1::ContainerRecord;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{Resources, role_and_ancestors};

use super::Invariant;
use crate::fact::Fact;

#[derive(Default)]
pub(super) struct EvictionAllowed {
    preemptible: BTreeSet<String>,
}

impl Invariant for EvictionAllowed {
    fn name(&self) -> &'static str {
        "eviction-allowed"
    }

    fn observe(&mut self, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::BecameLeader { registry, .. } => {
                let quotas = registry.quotas.values().filter(|quota| quota.preemptible());
                self.preemptible = quotas.map(|quota| quota.role.clone()).collect();
            }
            Fact::Recorded { agent, change: Change::PutContainer(record) }
                if is_evicted(record) =>
            {
                let resources = Resources::from_proto(&record.resources).unwrap_or_default();
                let roles = resources.allocation_roles();
                let is_preemptible = resources.persistent_volumes().is_empty()
                    && roles.iter().all(|role| {
                        role_and_ancestors(role).any(|role| self.preemptible.contains(role))
                    });
                if resources.revocable().is_empty() && !is_preemptible {
                    return Err(format!(
                        "agent {agent} evicts {} with {resources}",
                        record.executor_id
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

pub(super) fn is_evicted(record: &ContainerRecord) -> bool {
    record
        .limitation
        .as_ref()
        .is_some_and(|limitation| limitation.reason() == Reason::ContainerPreempted)
}
