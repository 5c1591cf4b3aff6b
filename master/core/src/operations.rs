//! Operations on resources, from the request to the acknowledged terminal status.
//!
//! As in Mesos, the master applies operations speculatively: the result is offered and available to
//! the next operation before the agent confirms it. The agent receives all requests in order and
//! rejects any that depend on a failed operation. The master therefore keeps two totals for each
//! agent: the confirmed resources, and the speculative resources, which include pending operations.
//! When an operation fails, the speculative total is rebuilt from the confirmed total.
//!
//! | module | contents |
//! |---|---|
//! | here | starting, ending and forgetting operations |
//! | `operation` | the master's record of an operation |
//! | `updates` | status updates and acknowledgements |
//! | `reconcile` | RECONCILE_OPERATIONS |
//! | `agent_changes` | agents that reregister, become unreachable or are removed |
//! | `operator` | operations that operators request |
//! | `resize` | resizes of running tasks |
//! | `backlog` | the limits on a principal's pending operations |

mod agent_changes;
mod backlog;
mod operation;
mod operator;
mod reconcile;
mod resize;
mod table;
mod updates;

use mezzo_proto::internal::v1::{AcknowledgeOperation, ApplyOperation, master_to_agent};
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::storage::v1::{ForgetOperations, OperationPlacement, PutOperations, agent_record};
use mezzo_proto::v1;
use mezzo_proto::v1::OperationState;
use mezzo_proto::v1::offer::operation::{Resize, Type};
use mezzo_proto::v1::scheduler::{Event, event};
use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{
    AgentId, Conversion, FrameworkId, Now, Position, ResourceOperation, Resources, TaskId, Uuid16,
};

pub(crate) use self::operation::{Operation, is_terminal};
pub(crate) use self::resize::{Requester, Resizes};
pub(crate) use self::table::{Operations, OperationsOfAgent, OperationsOfFramework};
use crate::effect::ViewChange;
use crate::master::Master;
use crate::refusal::{Refusal, conflict};

impl Master {
    /// Applies an operation to the agent's total resources before the agent confirms it, and gives
    /// the operation its sequence number. The caller must have checked the operation against
    /// `agent.total` and updated the allocator. Returns the registry record to commit and the
    /// message to send afterwards.
    pub(crate) fn begin_operation(
        &mut self,
        framework: Option<&FrameworkId>,
        principal: Option<&str>,
        agent_id: &AgentId,
        id: Option<v1::OperationId>,
        operation: &ResourceOperation,
    ) -> Option<(OperationPlacement, master_to_agent::Message)> {
        let steps = operation.unallocated().conversions();
        self.agents.get_mut(agent_id)?.begin_operation(&steps);
        let info = v1::offer::Operation { id, ..operation.to_proto() };
        let (_, placement, message) =
            self.record_operation(framework, principal, agent_id, info, steps)?;
        Some((placement, message))
    }

    fn record_operation(
        &mut self,
        framework: Option<&FrameworkId>,
        principal: Option<&str>,
        agent_id: &AgentId,
        info: v1::offer::Operation,
        steps: Vec<Conversion>,
    ) -> Option<(Uuid16, OperationPlacement, master_to_agent::Message)> {
        let order = self.next_launch_position(agent_id)?;
        let uuid = self.operations.next_uuid(self.term);
        let agent = self.agents.get_mut(agent_id)?;
        let framework_id = framework.cloned();
        let agent_id = agent_id.clone();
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
        Some((uuid, placement, master_to_agent::Message::ApplyOperation(Box::new(message))))
    }

    /// Begins a resize. Returns the log position of its record.
    pub(crate) fn resize(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        task: &TaskId,
        size: v1::TaskSize,
        requester: Requester<'_>,
    ) -> Result<Position, Refusal> {
        self.check_disk_space()?;
        let begun = self.try_resize(now, framework, task, size, requester);
        self.statistics.resizes_refused += u64::from(begun.is_err());
        begun.map_err(|refusal| resize::could_not_resize(task, refusal))
    }

    fn try_resize(
        &mut self,
        now: Now,
        owner: &FrameworkId,
        task_id: &TaskId,
        size: v1::TaskSize,
        requester: Requester<'_>,
    ) -> Result<Position, Refusal> {
        let framework = self.frameworks.get(owner).ok_or_else(resize::not_running)?;
        let task = framework.tasks().get(task_id).ok_or_else(resize::not_running)?;
        let agent = self.agents.get(&task.agent).ok_or_else(resize::disconnected)?;
        let (size, growth) = resize::plan(task, agent, size)?;

        let (caller, principal, id, request) = match requester {
            Requester::Framework(id) => (Some(owner), framework.acl_principal(), id, None),
            Requester::Operator { request, principal } => (None, principal, None, Some(request)),
        };
        if let Some(id) = &id {
            // RESIZE reports an exceeded budget like the other limits on operation ids.
            self.check_operation_id(framework, agent, id).map_err(Refusal::invalid)?;
        }
        agent.operations().backlog.check(principal, Type::Resize)?;

        let agent = task.agent.clone();
        let role = task.role.clone();
        let principal = principal.map(str::to_owned);
        if is_on(Bug::MasterShrinksEarly) && growth.is_empty() {
            self.allocator.recover(
                now,
                owner,
                &agent,
                &task.resources.without(&resize::resized(task, &size)),
                None,
            );
        }

        // A task that grows takes its additional resources now, without an offer.
        if !growth.is_empty()
            && let Err(mut conflicts) =
                self.allocate_directly(now, owner, &role, &[(&agent, &growth)])
            && let Some((_, conflict)) = conflicts.pop()
        {
            return Err(conflict!("{conflict}; request less"));
        }

        let resize =
            Some(Box::new(Resize { framework_id: owner.into(), task_id: task_id.into(), size }));
        let info = v1::offer::Operation {
            r#type: Some(Type::Resize as i32),
            id,
            resize,
            ..Default::default()
        };
        let recorded =
            self.record_operation(caller, principal.as_deref(), &agent, info, Vec::new());
        let (uuid, placement, message) = recorded.ok_or_else(resize::disconnected)?;
        self.hold_for_resize(uuid);
        if let Some(request) = request {
            self.resizes.answer_later(uuid, request);
        }

        let position = self
            .output
            .persist(CommandKind::PutOperations(PutOperations { operations: vec![placement] }));
        self.send_to_agent(&agent, vec![message], position);
        Ok(position)
    }

    /// Shorthand for [`Resizes::hold`].
    fn hold_for_resize(&mut self, uuid: Uuid16) -> Option<(String, Resources)> {
        self.resizes.hold(self.operations.get(&uuid)?, &mut self.frameworks, &mut self.output)
    }

    /// Delays offers of the agent until `position` is committed.
    pub(crate) fn offer_after(&mut self, id: &AgentId, position: Position) {
        if let Some(agent) = self.agents.get_mut(id) {
            agent.depend_on(position);
        }
    }

    /// Adds an operation to the table, to the indexes of its agent and framework, and to the
    /// statistics.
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
            self.resizes.forget(uuid, &mut self.output);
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
        let agent_id = operation.agent.clone();
        let steps = operation.steps.clone();
        let task_owner =
            operation.info.resize.as_ref().map(|resize| FrameworkId::from(&resize.framework_id));

        let released = self.record_terminal_status(uuid, status);
        self.agents.work_ended(&agent_id);
        if let Some(owner) = task_owner {
            if !released.is_empty() {
                self.allocator.recover(now, &owner, &agent_id, &released, None);
            }
            return;
        }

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
    /// Returns the resources that a resized task has released.
    fn record_terminal_status(&mut self, uuid: Uuid16, status: v1::OperationStatus) -> Resources {
        let Some(operation) = self.operations.get_mut(&uuid) else { return Resources::new() };
        operation.set_latest(status, &self.statistics.operations);
        if let Some(agent) = self.agents.get_mut(&operation.agent) {
            agent.operations_mut().backlog.remove(&uuid);
        }
        let released = self.resizes.end(operation, &mut self.frameworks, &mut self.output);
        self.view_operation(uuid);
        released
    }

    /// Returns the total resources that the agent will have if its pending operations succeed.
    /// Skips operations that can no longer be applied.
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

    /// Replaces the agent's total resources after a failed operation, and rescinds its offers if
    /// the total changed.
    fn replace_total(&mut self, now: Now, id: &AgentId, total: Resources) {
        let Some(agent) = self.agents.get_mut(id) else { return };
        if !agent.correct_total(&total) {
            return;
        }
        self.rescind_offers_of_agent(now, id);
        self.allocator.update_agent(now, id, total);
        self.view_agent(id);
    }

    /// Writes the agent's confirmed resources, including reservations and volumes, to the registry
    /// for future leaders.
    fn persist_total(&mut self, now: Now, id: &AgentId) {
        let Some(agent) = self.agents.get(id) else { return };
        if agent.is_unreachable() {
            return;
        }
        let since = Now { unix_ns: agent.registered_unix_ns(), ..now };
        self.persist_agent(since, id, agent_record::State::Admitted);
    }

    /// Returns whether the operation has an id and its framework still exists to acknowledge
    /// statuses.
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

/// Returns whether any conversion in `steps` consumes a resource that matches one of `resources`,
/// ignoring amounts.
pub(crate) fn consumes_any(steps: &[Conversion], resources: &Resources) -> bool {
    steps.iter().any(|step| {
        step.consumed
            .iter()
            .any(|consumed| resources.iter().any(|resource| consumed.is_alike(resource)))
    })
}
