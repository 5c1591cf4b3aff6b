//! The registry, which is the state that the masters replicate, and the commands that change it.
//!
//! Applying a command is deterministic and never fails. The same commands in the same order give
//! the same state on every master, and a command that refers to an unknown record changes nothing.

mod invariants;

use std::collections::BTreeMap;

use bytes::Bytes;
use mezzo_proto::storage::v1::command::Command as Kind;
use mezzo_proto::storage::v1::{
    AgentRecord, Command, Counters, FrameworkRecord, MasterRecord, OperationPlacement, Placement,
    PutFormat, PutMaintenance, StateRecord,
};
use mezzo_proto::v1::WeightInfo;
use mezzo_proto::v1::quota::QuotaConfig;
use mezzo_types::{AgentId, FrameworkId, TaskId};

/// The replicated state: agents, frameworks, the agent of each task, pending operations, operator
/// settings and id counters.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Registry {
    pub agents: BTreeMap<AgentId, AgentRecord>,
    pub frameworks: BTreeMap<FrameworkId, FrameworkRecord>,
    pub placements: BTreeMap<(FrameworkId, TaskId), Placement>,
    /// Operations in flight, by the uuid that the master assigned.
    pub operations: BTreeMap<Bytes, OperationPlacement>,
    /// Weights by role; roles with weight 1 are omitted.
    pub weights: BTreeMap<String, f64>,
    /// Quotas by role.
    pub quotas: BTreeMap<String, QuotaConfig>,
    pub maintenance: PutMaintenance,
    /// The masters of the cluster, by raft node id.
    pub masters: BTreeMap<u64, MasterRecord>,
    /// The version of the registry format, as stored. Read it through [`Registry::format`].
    pub format: PutFormat,
    pub counters: Counters,
    /// The state that frameworks have stored, by key. `mezzo-master-state` interprets it; the core
    /// does not.
    pub state: BTreeMap<String, StateRecord>,
}

impl Registry {
    /// Applies a committed command that passed [`check_known`](crate::check_known). An unknown
    /// command changes nothing.
    pub fn apply(&mut self, command: &Command) {
        let Some(kind) = &command.command else { return };

        match kind {
            Kind::PutAgent(put) => {
                let Some(agent) = &put.agent else { return };
                let Some(id) = agent.info.as_ref().and_then(|i| i.id.as_ref()) else { return };
                self.agents.insert(id.into(), agent.clone());
            }
            Kind::RemoveAgent(remove) => {
                self.agents.remove(remove.agent_id.as_str());
            }
            Kind::PutFramework(put) => {
                let Some(framework) = &put.framework else { return };
                let Some(id) = framework.info.as_ref().and_then(|i| i.id.as_ref()) else { return };
                let id = FrameworkId::from(id);
                if framework.state() == mezzo_proto::storage::v1::framework_record::State::Completed
                {
                    self.remove_placements(&id);
                }
                self.frameworks.insert(id, framework.clone());
            }
            Kind::RemoveFramework(remove) => {
                self.frameworks.remove(remove.framework_id.as_str());
                self.remove_placements(&FrameworkId::from(remove.framework_id.as_str()));
            }
            Kind::PlaceTasks(place) => {
                for placement in &place.placements {
                    self.place(placement);
                }
            }
            Kind::ForgetTasks(forget) => {
                for task in &forget.tasks {
                    self.placements.remove(&(
                        FrameworkId::from(task.framework_id.as_str()),
                        TaskId::from(task.task_id.as_str()),
                    ));
                }
            }
            Kind::PutOperations(put) => {
                for operation in &put.operations {
                    self.put_operation(operation);
                }
            }
            Kind::ForgetOperations(forget) => {
                for uuid in &forget.operation_uuids {
                    self.operations.remove(uuid);
                }
            }
            Kind::EndResize(end) => {
                if let Some(operation) = &end.operation {
                    self.put_operation(operation);
                }
                if let Some(placement) = &end.placement {
                    self.place(placement);
                }
            }
            Kind::PutWeights(put) => {
                for weight in &put.weights {
                    let role = weight.role.clone().unwrap_or_default();
                    if is_default_weight(weight) {
                        self.weights.remove(&role);
                    } else {
                        self.weights.insert(role, weight.weight);
                    }
                }
            }
            Kind::PutQuotas(put) => {
                for quota in &put.quotas {
                    if is_no_quota(quota) {
                        self.quotas.remove(&quota.role);
                    } else {
                        self.quotas.insert(quota.role.clone(), quota.clone());
                    }
                }
            }
            Kind::PutMaintenance(put) => self.maintenance = put.clone(),
            Kind::PutMasters(put) => {
                for master in &put.masters {
                    self.masters.insert(master.node_id, master.clone());
                }
            }
            Kind::RemoveMaster(remove) => {
                self.masters.remove(&remove.node_id);
            }
            Kind::PutFormat(put) => self.format = *put,
            Kind::PutState(put) => {
                for record in &put.records {
                    match record.value {
                        Some(_) => self.state.insert(record.key.clone(), record.clone()),
                        None => self.state.remove(&record.key),
                    };
                }
            }
            Kind::PutCounters(put) => {
                if let Some(counters) = &put.counters {
                    self.counters = counters.clone();
                }
            }
        }
    }

    fn place(&mut self, placement: &Placement) {
        let framework = FrameworkId::from(placement.framework_id.as_str());
        let task = TaskId::from(placement.task_id.as_str());
        self.placements.insert((framework, task), placement.clone());
    }

    pub(crate) fn put_operation(&mut self, operation: &OperationPlacement) {
        self.operations.insert(operation.operation_uuid.clone(), operation.clone());
    }

    /// Removes the tasks of a framework, without scanning the tasks of other frameworks.
    fn remove_placements(&mut self, id: &FrameworkId) {
        let keys = self.placements.range((id.clone(), TaskId::from(""))..).map(|(key, _)| key);
        let framework_keys = Vec::from_iter(keys.take_while(|key| key.0 == *id).cloned());
        for key in framework_keys {
            self.placements.remove(&key);
        }
    }
}

/// Returns whether the weight is the default, which is not stored.
pub fn is_default_weight(weight: &WeightInfo) -> bool {
    weight.weight == 1.0
}

/// Returns whether the quota has neither guarantees nor limits, in which case it is not stored.
pub fn is_no_quota(quota: &QuotaConfig) -> bool {
    quota.guarantees.is_empty() && quota.limits.is_empty() && !quota.preemptible()
}

#[cfg(test)]
mod tests {
    use mezzo_proto::storage::v1::RemoveFramework;

    use super::*;

    /// Also guards performance: this test would take minutes if removing a framework scanned the
    /// tasks of all frameworks.
    #[test]
    fn removes_only_the_tasks_of_a_removed_framework() {
        let mut registry = Registry::default();
        for number in 0..100_000 {
            let framework = FrameworkId::from(format!("f{number}").as_str());
            registry.placements.insert((framework, TaskId::from("t")), Placement::default());
        }
        for number in 0..50_000 {
            let remove = RemoveFramework { framework_id: format!("f{number}") };
            registry.apply(&Command { command: Some(Kind::RemoveFramework(remove)) });
        }
        assert_eq!(registry.placements.len(), 50_000);
        assert!(registry.placements.contains_key(&("f50000".into(), "t".into())));
    }
}
