//! Operations on resources, from the request to the acknowledged terminal status.
//!
//! As in Mesos, the master applies operations speculatively: the result is offered and available to the next operation
//! before the agent confirms it. The agent receives all requests in order and rejects any that depend on a failed
//! operation. The master therefore keeps two totals for each agent: the confirmed resources, and the speculative
//! resources, which include pending operations. When an operation fails, the speculative total is rebuilt from the
//! confirmed total.
//!
//! | module | contents |
//! |---|---|
//! | here | starting, ending and forgetting operations |
//! | `operation` | the master's record of an operation |
//! | `updates` | status updates and acknowledgements |
//! | `reconcile` | RECONCILE_OPERATIONS |
//! | `agent_changes` | agents that reregister, become unreachable or are removed |
//! | `operator` | operations that operators request |
//! | `backlog` | the limits on a principal's pending operations |

mod agent_changes;
mod backlog;
mod operation;
mod operator;
mod reconcile;
mod table;
mod updates;

use mezzo_proto::internal::v1::{AcknowledgeOperation, ApplyOperation, master_to_agent};
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::storage::v1::{ForgetOperations, OperationPlacement, agent_record};
use mezzo_proto::v1;
use mezzo_proto::v1::OperationState;
use mezzo_proto::v1::scheduler::{Event, event};
use mezzo_types::{
    AgentId, Conversion, FrameworkId, Now, Position, ResourceOperation, Resources, Uuid16,
};

pub(crate) use self::operation::{Operation, is_terminal};
pub(crate) use self::table::{Operations, OperationsOfAgent, OperationsOfFramework};
use crate::effect::ViewChange;
use crate::master::Master;

impl Master {
    /// Applies an operation to the agent's total resources before the agent confirms it, and gives the operation its
    /// sequence number. The caller must have checked the operation against `agent.total` and updated the allocator.
    /// Returns the registry record to commit and the message to send afterwards.
    pub(crate) fn begin_operation(
        &mut self,
        framework: Option<&FrameworkId>,
        principal: Option<&str>,
        agent_id: &AgentId,
        id: Option<v1::OperationId>,
        operation: &ResourceOperation,
    ) -> Option<(OperationPlacement, master_to_agent::Message)> {
        let steps = operation.unallocated().conversions();
        let order = self.next_launch_position(agent_id)?;
        let uuid = self.operations.next_uuid(self.term);
        let agent = self.agents.get_mut(agent_id)?;
        agent.begin_operation(&steps);
        let info = v1::offer::Operation { id: id.clone(), ..operation.to_proto() };
        let (framework_id, agent_id) = (framework.cloned(), agent_id.clone());
        let operation = Operation::begin(uuid, framework_id, agent_id, info, steps, order);
        agent.operations_mut().backlog.add(principal, &operation);
        let placement = operation.placement();
        let message = ApplyOperation {
            position: Some(order.into()),
            operation_uuid: placement.operation_uuid.clone(),
            framework_id: placement.framework_id.clone(),
            info: placement.info.clone(),
        };
        if let Some(framework) = framework {
            self.statistics.count_operation(framework, operation.info.r#type());
        }
        self.insert_operation(operation);
        self.view_operation(uuid);
        Some((placement, master_to_agent::Message::ApplyOperation(Box::new(message))))
    }

    /// Delays offers of the agent until `position` is committed.
    pub(crate) fn offer_after(&mut self, id: &AgentId, position: Position) {
        if let Some(agent) = self.agents.get_mut(id) {
            agent.depend_on(position);
        }
    }

    /// Adds an operation to the table, to the indexes of its agent and framework, and to the statistics.
    pub(crate) fn insert_operation(&mut self, operation: Operation) {
        self.statistics.operations.count_new(operation.info.r#type(), operation.latest().state());
        self.operations.insert(&mut self.agents, &mut self.frameworks, operation);
    }

    /// Removes operations from memory and from the registry.
    pub(crate) fn forget_operations(&mut self, uuids: &[Uuid16]) -> Position {
        let mut forgotten = Vec::new();
        for uuid in uuids {
            let Some(operation) =
                self.operations.remove(&mut self.agents, &mut self.frameworks, uuid)
            else {
                continue;
            };
            self.statistics
                .operations
                .count_removed(operation.info.r#type(), operation.latest().state());
            self.agents.work_ended(&operation.agent);
            let key: bytes::Bytes = uuid.as_bytes().to_vec().into();
            self.output.view(ViewChange::OperationRemoved(v1::Uuid { value: key.clone() }));
            forgotten.push(key);
        }
        if forgotten.is_empty() {
            return Position(0);
        }
        self.output
            .persist(CommandKind::ForgetOperations(ForgetOperations { operation_uuids: forgotten }))
    }

    /// Records an operation's terminal status and updates the agent's resources.
    fn end_operation(&mut self, now: Now, uuid: Uuid16, status: v1::OperationStatus) {
        let Some(operation) = self.operations.get(&uuid) else { return };
        let finished = status.state() == OperationState::OperationFinished;
        let (agent_id, steps) = (operation.agent.clone(), operation.steps.clone());
        self.record_terminal_status(uuid, status);
        self.agents.work_ended(&agent_id);
        let Some(agent) = self.agents.get_mut(&agent_id) else { return };
        if finished {
            agent.confirm_operation(&steps);
            self.persist_total(now, &agent_id);
            return;
        }
        agent.fail_operation();
        let total = self.speculative_total(&agent_id);
        self.replace_total(now, &agent_id, total);
    }

    /// Records an operation's terminal status, and removes the operation from its agent's backlog.
    fn record_terminal_status(&mut self, uuid: Uuid16, status: v1::OperationStatus) {
        let Some(operation) = self.operations.get_mut(&uuid) else { return };
        operation.set_latest(status, &self.statistics.operations);
        if let Some(agent) = self.agents.get_mut(&operation.agent) {
            agent.operations_mut().backlog.remove(&uuid);
        }
        self.view_operation(uuid);
    }

    /// Returns the total resources that the agent will have if its pending operations succeed. Skips operations that
    /// can no longer be applied.
    fn speculative_total(&self, id: &AgentId) -> Resources {
        let Some(agent) = self.agents.get(id) else { return Resources::default() };
        let mut total = agent.confirmed_total().clone();
        let operations = agent.operations().iter().filter_map(|uuid| self.operations.get(uuid));
        for operation in operations.filter(|operation| !operation.ended()) {
            if let Ok(converted) = total.convert(&operation.steps) {
                total = converted;
            }
        }
        total
    }

    /// Replaces the agent's total resources after a failed operation, and rescinds its offers if the total changed.
    fn replace_total(&mut self, now: Now, id: &AgentId, total: Resources) {
        let Some(agent) = self.agents.get_mut(id) else { return };
        if !agent.correct_total(&total) {
            return;
        }
        self.rescind_offers_of_agent(now, id);
        self.allocator.update_agent(now, id, total);
        self.view_agent(id);
    }

    /// Writes the agent's confirmed resources, including reservations and volumes, to the registry for future leaders.
    fn persist_total(&mut self, now: Now, id: &AgentId) {
        let Some(agent) = self.agents.get(id) else { return };
        if agent.is_unreachable() {
            return;
        }
        let since = Now { unix_ns: agent.registered_unix_ns(), ..now };
        self.persist_agent(since, id, agent_record::State::Admitted);
    }

    /// Returns whether the operation has an id and its framework still exists to acknowledge statuses.
    fn wants_feedback(&self, operation: &Operation) -> bool {
        let framework = operation.framework.as_ref();
        operation.id().is_some() && framework.is_some_and(|id| self.frameworks.contains(id))
    }

    /// Sends UPDATE_OPERATION_STATUS if the framework is connected.
    pub(crate) fn send_operation_status(
        &mut self,
        framework: &FrameworkId,
        status: v1::OperationStatus,
        after: Position,
    ) {
        let Some(stream) = self.frameworks.stream_of(framework) else { return };
        let event = Event {
            r#type: Some(event::Type::UpdateOperationStatus as i32),
            update_operation_status: Some(event::UpdateOperationStatus { status }),
            ..Event::default()
        };
        self.send_event(stream, event, after);
    }

    /// Acknowledges a status to the agent, which may then forget a finished operation.
    fn acknowledge_to_agent(
        &mut self,
        agent: &AgentId,
        framework: Option<&FrameworkId>,
        uuid: Uuid16,
        status_uuid: Option<bytes::Bytes>,
        after: Position,
    ) {
        let link = self.agents.get(agent).and_then(|agent| agent.link());
        let (Some(link), Some(status_uuid)) = (link, status_uuid) else { return };
        let message = AcknowledgeOperation {
            framework_id: framework.map(ToString::to_string).unwrap_or_default(),
            operation_uuid: uuid.as_bytes().to_vec().into(),
            status_uuid,
        };
        self.output.send_agent(
            link,
            master_to_agent::Message::AcknowledgeOperation(message),
            after,
        );
    }

    pub(crate) fn view_operation(&mut self, uuid: Uuid16) {
        if let Some(operation) = self.operations.get(&uuid) {
            let change = ViewChange::Operation(operation.to_view());
            self.output.view(change);
        }
    }
}

/// Returns whether any conversion in `steps` consumes a resource that matches one of `resources`, ignoring amounts.
pub(crate) fn consumes_any(steps: &[Conversion], resources: &Resources) -> bool {
    steps.iter().any(|step| {
        step.consumed
            .iter()
            .any(|consumed| resources.iter().any(|resource| consumed.is_alike(resource)))
    })
}
