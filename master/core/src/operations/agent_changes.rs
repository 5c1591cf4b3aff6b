//! Operations on agents that reregister, become unreachable or are removed.

use std::collections::BTreeMap;

use mezzo_proto::internal::v1::AgentOperation;
use mezzo_proto::v1;
use mezzo_proto::v1::OperationState;
use mezzo_types::{AgentId, Position, Resources, Uuid16};

use crate::agents::Agent;
use crate::master::Master;
use crate::operations::{Operation, is_terminal};
use crate::refusal::{Refusal, invalid};
use crate::registry::Registry;
use crate::tasks::LaunchPosition;

impl Master {
    /// Loads pending operations from the registry. They are reconciled when their agents
    /// reregister.
    pub(crate) fn recover_operations(&mut self, registry: &Registry) {
        for placement in registry.operations.values() {
            let Some(operation) = Operation::from_placement(placement) else { continue };
            if !self.agents.contains(&operation.agent) {
                continue;
            }

            let uuid = operation.uuid;
            let agent = operation.agent.clone();
            self.insert_operation(operation);
            self.view_operation(uuid);
            if let Some((role, growth)) = self.hold_for_resize(uuid) {
                self.allocator.charge_awaited(&agent, &role, &growth);
            }
        }
    }

    /// Reconciles pending operations with the report of a registering agent. The agent reports
    /// every operation that it has applied and that is not acknowledged yet. So an operation
    /// missing from the report was never applied; the master reports it as dropped once and then
    /// removes it.
    pub(crate) fn settle_operations(
        &mut self,
        id: &AgentId,
        reported: &[AgentOperation],
        last: LaunchPosition,
    ) -> Position {
        let Some(agent) = self.agents.get(id) else { return Position(0) };
        let reported: BTreeMap<Uuid16, Option<&v1::OperationStatus>> = reported
            .iter()
            .filter_map(|o| Some((Uuid16::from_slice(&o.operation_uuid)?, o.latest.as_ref())))
            .collect();

        let expected: Vec<Uuid16> = agent.operations().iter().copied().collect();
        let mut dropped = Vec::new();
        for uuid in expected {
            // The master may just have learned of the task again. The allocator needs no update in
            // this loop, because the registration goes on to recount all resources of the agent.
            self.hold_for_resize(uuid);
            let Some(operation) = self.operations.get(&uuid) else { continue };
            match reported.get(&uuid) {
                Some(Some(latest)) if !operation.ended() && is_terminal(latest.state()) => {
                    let latest = operation.reported_status(latest);
                    self.record_terminal_status(uuid, latest);
                }
                Some(_) => {}
                // The agent no longer reports this operation, but it has ended. Its terminal status
                // only awaits the framework's acknowledgement.
                None if operation.ended() => {}
                None => {
                    let message = if operation.order > last {
                        "the operation never reached the agent: the connection was lost first"
                    } else {
                        "the agent does not know the operation: the agent stopped before applying \
                         the operation"
                    };
                    let status = operation.status(OperationState::OperationDropped, message);
                    self.record_terminal_status(uuid, status);
                    dropped.push(uuid);
                }
            }
        }

        self.send_final_statuses(&dropped, |_| None)
    }

    /// Sends a final status for each of these operations, and removes them. Used when their agent
    /// will no longer report on them.
    fn send_final_statuses(
        &mut self,
        uuids: &[Uuid16],
        final_status: impl Fn(&Operation) -> Option<v1::OperationStatus>,
    ) -> Position {
        let mut statuses = Vec::new();
        for uuid in uuids {
            let Some(operation) = self.operations.get(uuid) else { continue };
            let Some(framework) = operation.framework.clone() else { continue };
            if self.wants_feedback(operation) {
                statuses.push((
                    framework,
                    final_status(operation).unwrap_or(operation.latest().clone()),
                ));
            }
        }

        let position = self.forget_operations(uuids);
        for (framework, status) in statuses {
            self.send_operation_status(&framework, status, position);
        }
        position
    }

    /// Reports pending operations as unreachable. They may have been applied, and the agent may
    /// return to confirm that.
    pub(crate) fn operations_unreachable(&mut self, id: &AgentId, after: Position) {
        let Some(agent) = self.agents.get(id) else { return };
        let operations = agent.operations().iter().filter_map(|uuid| self.operations.get(uuid));
        let statuses: Vec<_> = operations
            .filter(|operation| !operation.ended() && self.wants_feedback(operation))
            .filter_map(|operation| {
                let message = "Agent was marked unreachable";
                let status = operation.status(OperationState::OperationUnreachable, message);
                Some((operation.framework.clone()?, status))
            })
            .collect();

        for (framework, status) in statuses {
            self.send_operation_status(&framework, status, after);
        }
    }

    /// Removes the operations of a removed agent. If `final_state` is `Some`, frameworks receive a
    /// last status: pending operations get that state and message, and finished operations keep
    /// their status. If `final_state` is `None`, no status is sent.
    pub(crate) fn end_operations(
        &mut self,
        agent: &Agent,
        final_state: Option<(OperationState, &str)>,
    ) -> Position {
        let uuids: Vec<Uuid16> = agent.operations().iter().copied().collect();
        // Count the terminal state in the metrics now, because the operations are removed below
        // without a state change.
        if let Some((state, _)) = final_state.filter(|(state, _)| is_terminal(*state)) {
            let operations = uuids.iter().filter_map(|uuid| self.operations.get(uuid));
            for operation in operations.filter(|operation| !operation.ended()) {
                self.statistics.operations.count_new(operation.info.r#type(), state);
            }
        }

        match final_state {
            Some((state, message)) => self.send_final_statuses(&uuids, |operation| {
                (!operation.ended()).then(|| operation.status(state, message))
            }),
            None => self.forget_operations(&uuids),
        }
    }

    /// Returns the total resources of a registering agent. These are the reported `total`, which
    /// includes dynamic reservations and volumes, or the `configured` resources if `total` is
    /// empty.
    pub(crate) fn registered_total(
        configured: &Resources,
        total: &[v1::Resource],
    ) -> Result<Resources, Refusal> {
        if total.is_empty() {
            return Ok(configured.clone());
        }
        let total = Resources::from_proto(total)
            .map_err(|error| invalid!("the agent's total_resources is invalid: {error}"))?;
        if total.quantities() != configured.quantities() {
            return Err(invalid!(
                "the amounts in the agent's total_resources ({total}) differ from those in \
                 agent_info.resources ({configured}): reservations and volumes must not change the \
                 amounts"
            ));
        }
        Ok(total)
    }
}
