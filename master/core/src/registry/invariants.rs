//! Invariants of the replicated state.

use std::collections::BTreeSet;

use mezzo_proto::storage::v1::{agent_record, framework_record};
use mezzo_types::{AgentId, FrameworkId};

use super::{Registry, is_no_quota};
use crate::invariants::Violation;
use crate::operator::MASTERS_MAX;

/// Collects violations.
struct Findings(Vec<Violation>);

impl Findings {
    fn add(&mut self, name: &'static str, detail: String) {
        self.0.push(Violation { name, detail });
    }
}

impl Registry {
    /// Checks that the registry is consistent. Meant for tests and offline tools.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn check_invariants(&self) -> Result<(), Violation> {
        match self.violations().into_iter().next() {
            Some(violation) => Err(violation),
            None => Ok(()),
        }
    }

    /// Returns all violations.
    pub fn violations(&self) -> Vec<Violation> {
        let mut findings = Findings(Vec::new());
        self.check_record_keys(&mut findings);
        self.check_placement_references(&mut findings);
        self.check_id_counters(&mut findings);
        self.check_masters(&mut findings);
        self.check_role_settings(&mut findings);
        findings.0
    }

    fn check_record_keys(&self, findings: &mut Findings) {
        let mut check = |kind: &str, key: &str, record_id: Option<&str>| {
            if record_id != Some(key) {
                let record_id = record_id.unwrap_or("<no id>");
                findings.add(
                    "own-key",
                    format!(
                        "the registry record of {kind} '{key}' contains a different id, '{record_id}'"
                    ),
                );
            }
        };

        for (id, agent) in &self.agents {
            let record_id = agent.info.as_ref().and_then(|info| info.id.as_ref());
            check("agent", id.as_ref(), record_id.map(|id| id.value.as_str()));
        }
        for (id, framework) in &self.frameworks {
            let record_id = framework.info.as_ref().and_then(|info| info.id.as_ref());
            check("framework", id.as_ref(), record_id.map(|id| id.value.as_str()));
        }
        for ((framework, task), placement) in &self.placements {
            check("a task of framework", framework.as_ref(), Some(&placement.framework_id));
            check("task", task.as_ref(), Some(&placement.task_id));
        }
        for (role, quota) in &self.quotas {
            check("the quota of role", role, Some(&quota.role));
        }
        for (node_id, master) in &self.masters {
            check("master", &node_id.to_string(), Some(&master.node_id.to_string()));
        }

        for (uuid, operation) in &self.operations {
            if *uuid != operation.operation_uuid || uuid.len() != 16 {
                findings.add(
                    "own-key",
                    format!(
                        "the registry record of operation {uuid:02x?} contains a different UUID, \
                         or the UUID is not 16 bytes long"
                    ),
                );
            }
        }
    }

    /// Checks for tasks and operations with an unknown agent or framework. Such records would never
    /// be removed.
    fn check_placement_references(&self, findings: &mut Findings) {
        let has_agent = |id: &str| {
            let agent = self.agents.get(id);
            agent.is_some_and(|agent| agent.state() != agent_record::State::Gone)
        };

        for ((framework, task), placement) in &self.placements {
            let owner = self.frameworks.get(framework);
            if owner.is_none_or(|f| f.state() == framework_record::State::Completed) {
                findings.add(
                    "no-task-lost",
                    format!(
                        "task '{task}' belongs to framework '{framework}', which does not exist"
                    ),
                );
            }
            if !has_agent(&placement.agent_id) {
                let agent = &placement.agent_id;
                findings.add(
                    "no-task-lost",
                    format!(
                        "task '{task}' of framework '{framework}' is on agent '{agent}', which \
                         does not exist"
                    ),
                );
            }
        }

        for operation in self.operations.values() {
            if !has_agent(&operation.agent_id) {
                let agent = &operation.agent_id;
                findings.add(
                    "no-operation-lost",
                    format!("an operation is pending on agent '{agent}', which does not exist"),
                );
            }
        }
    }

    /// Checks that no id can be issued twice: the number in each id of this cluster must be below
    /// the counter from which the next id is taken.
    fn check_id_counters(&self, findings: &mut Findings) {
        let counters = &self.counters;
        let cluster = counters.cluster_id.as_str();
        if cluster.is_empty() && !(self.agents.is_empty() && self.frameworks.is_empty()) {
            findings.add(
                "no-id-twice",
                "the registry has agents or frameworks, but no cluster id".to_owned(),
            );
            return;
        }

        let number = |id: &str, separator: &str| {
            id.strip_prefix(cluster)?.strip_prefix(separator)?.parse::<u64>().ok()
        };
        let mut check = |kind: &str, id: &str, number: Option<u64>, next: u64| {
            if number.is_some_and(|number| number >= next) {
                findings.add(
                    "no-id-twice",
                    format!(
                        "{kind} id '{id}' could be issued twice: the id is in use, but the id \
                         counter is only at {next}"
                    ),
                );
            }
        };

        for id in self.agents.keys().map(AgentId::as_ref) {
            check("agent", id, number(id, "-S"), counters.next_agent);
        }
        for id in self.frameworks.keys().map(FrameworkId::as_ref) {
            check("framework", id, number(id, "-"), counters.next_framework);
        }

        // Despite its name, `next_master` holds the last number issued. The agent and framework
        // counters hold the next number to issue.
        for node_id in self.masters.keys().filter(|node_id| **node_id > counters.next_master) {
            findings.add(
                "no-id-twice",
                format!(
                    "master number {node_id} could be issued twice: the number is in use, but the \
                     last issued number is {}",
                    counters.next_master
                ),
            );
        }
    }

    fn check_masters(&self, findings: &mut Findings) {
        let mut addresses = BTreeSet::new();
        for master in self.masters.values() {
            if !addresses.insert(&master.address) {
                findings.add(
                    "masters-differ",
                    format!("two masters have the same address, {}", master.address),
                );
            }
        }

        if self.masters.contains_key(&0) {
            findings.add(
                "masters-differ",
                "a master has the number 0, but master numbers start at 1".to_owned(),
            );
        }
        if self.masters.len() > MASTERS_MAX {
            let count = self.masters.len();
            findings.add(
                "masters-differ",
                format!("there are {count} masters, more than the maximum of {MASTERS_MAX}"),
            );
        }
    }

    fn check_role_settings(&self, findings: &mut Findings) {
        for (role, weight) in &self.weights {
            if !(weight.is_finite() && *weight > 0.0) || *weight == 1.0 {
                findings.add(
                    "roles",
                    format!(
                        "role '{role}' has the stored weight {weight}, but a stored weight must be \
                         positive, finite and not the default of 1"
                    ),
                );
            }
        }

        for role in self.quotas.values().filter(|quota| is_no_quota(quota)).map(|q| &q.role) {
            findings.add(
                "roles",
                format!("the stored quota of role '{role}' has neither guarantees nor limits"),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use mezzo_proto::storage::v1::{
        AgentRecord, Counters, FrameworkRecord, MasterRecord, OperationPlacement, Placement,
    };
    use mezzo_proto::v1;

    use super::*;

    /// Returns a valid registry with typical records.
    fn valid_registry() -> Registry {
        let mut registry = Registry {
            counters: Counters {
                cluster_id: "c".to_owned(),
                next_agent: 4,
                next_framework: 2,
                next_master: 3,
                restored_revision: 0,
            },
            ..Registry::default()
        };

        let id = v1::AgentId { value: "c-S3".to_owned() };
        let info = v1::AgentInfo { id: Some(id), ..v1::AgentInfo::default() };
        let agent = AgentRecord { info: Some(info), ..AgentRecord::default() };
        registry.agents.insert("c-S3".into(), agent);

        let id = v1::FrameworkId { value: "c-0001".to_owned() };
        let info = v1::FrameworkInfo { id: Some(id), ..v1::FrameworkInfo::default() };
        let framework = FrameworkRecord { info: Some(info), ..FrameworkRecord::default() };
        registry.frameworks.insert("c-0001".into(), framework);

        let placement = Placement {
            framework_id: "c-0001".to_owned(),
            task_id: "t".to_owned(),
            agent_id: "c-S3".to_owned(),
            ..Placement::default()
        };
        registry.placements.insert(("c-0001".into(), "t".into()), placement);

        let operation = OperationPlacement {
            operation_uuid: vec![7; 16].into(),
            agent_id: "c-S3".to_owned(),
            ..OperationPlacement::default()
        };
        registry.operations.insert(operation.operation_uuid.clone(), operation);

        for node_id in [1, 3] {
            let master = MasterRecord {
                node_id,
                address: format!("m{node_id}:5050"),
                ..MasterRecord::default()
            };
            registry.masters.insert(node_id, master);
        }
        registry.weights.insert("eng".to_owned(), 2.0);
        registry
    }

    #[test]
    fn reports_each_kind_of_violation() {
        assert_eq!(valid_registry().check_invariants(), Ok(()));

        let check = |corrupt: &dyn Fn(&mut Registry), expected: &str| {
            let mut registry = valid_registry();
            corrupt(&mut registry);
            let found = registry.violations();
            assert!(found.iter().any(|found| found.to_string().contains(expected)), "{found:?}");
            assert_eq!(registry.check_invariants().err().as_ref(), found.first());
        };

        let remove_agent = |registry: &mut Registry| {
            registry.agents.remove("c-S3").expect("the entry should exist")
        };
        check(&|r| drop(remove_agent(r)), "on agent 'c-S3', which does not exist");
        check(&|r| drop(remove_agent(r)), "pending on agent 'c-S3'");
        check(
            &|r| {
                let agent = remove_agent(r);
                r.agents.insert("c-S2".into(), agent);
            },
            "agent 'c-S2' contains a different id, 'c-S3'",
        );
        check(&|r| r.frameworks.clear(), "belongs to framework 'c-0001', which does not exist");

        check(&|r| r.counters.next_agent = 3, "agent id 'c-S3' could be issued twice");
        check(&|r| r.counters.next_framework = 1, "framework id 'c-0001' could be issued twice");
        check(&|r| r.counters.next_master = 2, "master number 3 could be issued twice");
        check(&|r| r.counters.cluster_id.clear(), "no cluster id");

        let share_address = |r: &mut Registry| {
            for master in r.masters.values_mut() {
                master.address = "m:1".to_owned();
            }
        };
        check(&share_address, "the same address, m:1");

        check(&|r| r.weights = [("eng".to_owned(), 1.0)].into(), "the stored weight 1");
        check(&|r| r.weights = [("eng".to_owned(), f64::NAN)].into(), "the stored weight NaN");
        let add_empty_quota = |r: &mut Registry| {
            let quota = v1::quota::QuotaConfig { role: "eng".to_owned(), ..Default::default() };
            r.quotas.insert("eng".to_owned(), quota);
        };
        check(&add_empty_quota, "neither guarantees nor limits");
    }
}
