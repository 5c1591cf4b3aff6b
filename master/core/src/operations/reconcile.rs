//! RECONCILE_OPERATIONS: resends the latest known status of operations.
//!
//! The rules are those of Mesos (`Master::reconcileOperations`). The statuses have no UUID and are
//! not acknowledged.

use std::collections::BTreeSet;

use mezzo_proto::v1;
use mezzo_proto::v1::OperationState;
use mezzo_proto::v1::scheduler::call;
use mezzo_types::{AgentId, FrameworkId, Position};

use crate::master::Master;
use crate::operations::Operation;

impl Master {
    /// Reconciles the listed operations. An empty list means all of the framework's operations that
    /// have an id.
    pub(crate) fn reconcile_operations(
        &mut self,
        framework_id: &FrameworkId,
        call: &call::ReconcileOperations,
    ) {
        let Some(framework) = self.frameworks.get(framework_id) else { return };
        let find_operation =
            |id: &str| framework.operations().get(id).and_then(|uuid| self.operations.get(uuid));

        let answers: Vec<v1::OperationStatus> = if call.operations.is_empty() {
            framework
                .operations()
                .iter()
                .filter_map(|uuid| self.operations.get(uuid))
                .map(|o| self.reconciled_status(o))
                .collect()
        } else {
            // If the call lists a known operation several times, answer only once, because each
            // answer contains a copy of the operation's resulting resources.
            let mut answered = BTreeSet::new();
            let mut answers = Vec::new();
            for requested in &call.operations {
                let Some(operation) = find_operation(&requested.operation_id.value) else {
                    answers.push(self.unknown_operation_status(requested));
                    continue;
                };
                if answered.insert(operation.uuid) {
                    answers.push(self.reconciled_status(operation));
                }
            }
            answers
        };

        for status in answers {
            self.send_operation_status(framework_id, status, Position(0));
        }
    }

    /// Returns the latest status. If the operation is pending and its agent is unreachable, or has
    /// not reregistered after a failover, the status says so instead.
    fn reconciled_status(&self, operation: &Operation) -> v1::OperationStatus {
        let id = &operation.agent;
        let agent = self.agents.get(id);
        if !operation.ended() && agent.is_some_and(|a| a.is_unreachable()) {
            let message = "Reconciliation: Agent is unreachable";
            return operation.status(OperationState::OperationUnreachable, message);
        }
        if !operation.ended() && self.agents.recovered().contains(id) {
            let message = "Reconciliation: Agent is recovered but has not re-registered";
            return operation.status(OperationState::OperationRecovering, message);
        }
        v1::OperationStatus { uuid: None, ..operation.latest().clone() }
    }

    fn unknown_operation_status(
        &self,
        requested: &call::reconcile_operations::Operation,
    ) -> v1::OperationStatus {
        let agent = requested.agent_id.as_ref().map(AgentId::from);
        let (state, message) = match &agent {
            None => (
                OperationState::OperationUnknown,
                "Operation is unknown and no 'agent_id' was provided".to_owned(),
            ),
            Some(id) if self.agents.recovered().contains(id) => (
                OperationState::OperationRecovering,
                "Agent is recovered but has not re-registered".to_owned(),
            ),
            Some(id) => match self.agents.get(id) {
                Some(agent) if agent.is_unreachable() => {
                    (OperationState::OperationUnreachable, "Agent is unreachable".to_owned())
                }
                Some(_) => (OperationState::OperationUnknown, "Operation is unknown".to_owned()),
                None if self.agents.is_gone(id) => (
                    OperationState::OperationGoneByOperator,
                    "Agent marked gone by operator".to_owned(),
                ),
                None => (
                    OperationState::OperationUnknown,
                    "Both operation and agent are unknown".to_owned(),
                ),
            },
        };

        v1::OperationStatus {
            operation_id: Some(requested.operation_id.clone()),
            state: state as i32,
            message: Some(format!("Reconciliation: {message}")),
            agent_id: requested.agent_id.clone(),
            resource_provider_id: requested.resource_provider_id.clone(),
            ..v1::OperationStatus::default()
        }
    }
}
