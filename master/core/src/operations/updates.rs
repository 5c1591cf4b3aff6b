//! Status updates and acknowledgements for operations.

use mezzo_proto::internal::v1::OperationUpdate;
use mezzo_proto::v1::scheduler::call;
use mezzo_types::{AgentId, FrameworkId, Now, Position, Uuid16};

use crate::master::Master;
use crate::operations::is_terminal;

impl Master {
    /// Applies an operation status from an agent, and forwards it if the framework requested
    /// feedback. The agent retries until it receives the acknowledgement.
    pub(crate) fn operation_update(&mut self, now: Now, agent: &AgentId, update: OperationUpdate) {
        let (Some(uuid), Some(status)) =
            (Uuid16::from_slice(&update.operation_uuid), update.status)
        else {
            self.statistics.operation_updates_invalid += 1;
            return;
        };
        let operation = self.operations.get(&uuid).filter(|operation| operation.agent == *agent);
        let Some(operation) = operation else {
            // The master has already forgotten the operation: an earlier acknowledgement was lost,
            // or the framework was removed. Acknowledge the status so that the agent stops
            // retrying.
            self.statistics.operation_updates_invalid += 1;
            let after = self.output.last_position();
            self.acknowledge_to_agent(agent, None, uuid, status.uuid.map(|u| u.value), after);
            return;
        };
        self.statistics.operation_updates_valid += 1;

        let status = operation.reported_status(&status);
        let framework = operation.framework.clone();
        let feedback = self.wants_feedback(operation);
        let ended = operation.ended();
        let is_resize = operation.info.resize.is_some();
        let terminal = is_terminal(status.state());
        if !ended && terminal {
            self.end_operation(now, uuid, status.clone());
        }

        if feedback && let Some(framework) = &framework {
            if let Some(operation) = self.operations.get_mut(&uuid)
                && status.uuid.is_some()
            {
                operation.unacknowledged = Some(Box::new(status.clone()));
            }
            // The result of a resize confirms the task's new placement.
            let after = if is_resize { self.output.last_position() } else { Position(0) };
            self.send_operation_status(framework, status, after);
            return;
        }

        let after = if terminal { self.forget_operations(&[uuid]) } else { Position(0) };
        let status_uuid = status.uuid.map(|uuid| uuid.value);
        self.acknowledge_to_agent(agent, framework.as_ref(), uuid, status_uuid, after);
    }

    /// Handles ACKNOWLEDGE_OPERATION_STATUS, which must name the status that awaits
    /// acknowledgement.
    ///
    /// A finished operation is removed from the registry first, and only then may the agent forget
    /// it. This order lets a new leader conclude that an operation was never applied if the
    /// registry has it but the agent does not.
    pub(crate) fn acknowledge_operation(
        &mut self,
        framework_id: &FrameworkId,
        call: &call::AcknowledgeOperationStatus,
    ) {
        let framework = self.frameworks.get(framework_id);
        let uuid = framework.and_then(|f| f.operations().get(&call.operation_id.value).copied());
        let operation = uuid.and_then(|uuid| self.operations.get_mut(&uuid));
        let waiting = operation.filter(|operation| {
            let call_agent = call.agent_id.as_ref().map(AgentId::from);
            let expected_uuid = operation.unacknowledged.as_ref().and_then(|s| s.uuid.as_ref());
            call_agent.as_ref() == Some(&operation.agent)
                && expected_uuid.is_some_and(|expected| expected.value == call.uuid)
        });
        let Some(operation) = waiting else {
            self.statistics.operation_acknowledgements_invalid += 1;
            return;
        };
        self.statistics.operation_acknowledgements_valid += 1;

        let uuid = operation.uuid;
        let agent = operation.agent.clone();
        let acknowledged = operation.unacknowledged.take();
        let terminal = acknowledged.is_some_and(|status| is_terminal(status.state()));
        let after = if terminal { self.forget_operations(&[uuid]) } else { Position(0) };
        let status_uuid = Some(call.uuid.clone());
        self.acknowledge_to_agent(&agent, Some(framework_id), uuid, status_uuid, after);
    }

    /// Resends unacknowledged operation statuses to a framework that resubscribed.
    pub(crate) fn resend_operations(&mut self, framework: &FrameworkId) {
        let Some(entry) = self.frameworks.get(framework) else { return };
        let operations = entry.operations().iter().filter_map(|uuid| self.operations.get(uuid));
        let waiting: Vec<_> = operations
            .filter_map(|operation| operation.unacknowledged.as_deref().cloned())
            .collect();
        for status in waiting {
            self.send_operation_status(framework, status, Position(0));
        }
    }

    /// Acknowledges to the agents the operation statuses that a removed framework left
    /// unacknowledged, and removes those operations. Pending operations continue, and are removed
    /// when they end.
    pub(crate) fn release_operations(&mut self, framework: &FrameworkId, uuids: &[Uuid16]) {
        for uuid in uuids {
            let Some(operation) = self.operations.get_mut(uuid) else { continue };
            let Some(status) = operation.unacknowledged.take() else { continue };
            let agent = operation.agent.clone();
            let after = self.forget_operations(&[*uuid]);
            let status_uuid = status.uuid.map(|uuid| uuid.value);
            self.acknowledge_to_agent(&agent, Some(framework), *uuid, status_uuid, after);
        }
    }
}
