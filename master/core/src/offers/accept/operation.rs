//! Resource operations in an ACCEPT, such as RESERVE and CREATE. Each is validated and applied
//! before the agent confirms it, so that later operations of the same ACCEPT see its result.

use std::collections::BTreeSet;

use mezzo_proto::v1;
use mezzo_types::{AgentId, Now, OfferId, Resource, ResourceOperation, Resources};

use super::transaction::AcceptTransaction;
use crate::agents::Agent;
use crate::frameworks::Framework;
use crate::master::Master;
use crate::refusal::{Refusal, conflict, invalid};
use crate::validation;

/// Maximum number of unacknowledged operations per framework. The limit exists because each such
/// operation takes space in the registry and on an agent.
const OPERATIONS_MAX: usize = 10_000;

/// Maximum memory of an agent's unacknowledged operations. The agent reports them in its
/// registration message, which is limited to 64 MiB.
const AGENT_BYTES_MAX: usize = 24 << 20;

/// Maximum memory of a framework's unacknowledged operations. The same limit applies to a
/// principal's operations on one agent, so that a single principal cannot use up
/// [`AGENT_BYTES_MAX`]. At a limit, further operations with an `id` get `OPERATION_ERROR`.
const FRAMEWORK_BYTES_MAX: usize = 16 << 20;

impl Master {
    /// Applies the operation to the unused resources of the offers. A failure is reported to the
    /// framework only if the operation has an id.
    pub(super) fn operate(
        &mut self,
        now: Now,
        transaction: &mut AcceptTransaction,
        message: v1::offer::Operation,
    ) {
        let outcome = self.try_operate(now, transaction, &message);
        self.audit(
            &transaction.framework,
            audit_description(&message, &transaction.agent),
            outcome.as_ref().copied(),
        );

        if let Err(error) = outcome {
            self.statistics.operations_refused += 1;
            let state = v1::OperationState::OperationError;
            self.statistics.operations.count_new(message.r#type(), state);

            let Some(id) = &message.id else { return };
            let name = message.r#type().as_str_name();
            let error_message = format!("{name} on agent '{}': {error}", transaction.agent);
            self.send_operation_error(
                &transaction.framework,
                Some(&transaction.agent),
                id,
                &error_message,
            );
        }
    }

    fn try_operate(
        &mut self,
        now: Now,
        transaction: &mut AcceptTransaction,
        message: &v1::offer::Operation,
    ) -> Result<(), Refusal> {
        let Some(framework) = self.frameworks.get(&transaction.framework) else { return Ok(()) };
        let Some(agent) = self.agents.get(&transaction.agent) else { return Ok(()) };
        if let Some(id) = &message.id {
            self.check_operation_id(framework, agent, id)?;
        }

        let operation = ResourceOperation::from_proto(message).map_err(Refusal::invalid)?;
        let operation = operation.with_volumes_of(agent.total());
        framework.may_apply_operation(&self.acls, &operation, agent.total())?;
        // Frameworks may omit the allocation role of the resources.
        let operation = operation.map(|resource| {
            resource.allocation_role.get_or_insert_with(|| transaction.role.as_str().into());
        });

        let used = self.used_volumes(&transaction.agent, &operation);
        let context = validation::operation::Context {
            caller: validation::operation::Caller::Framework(framework, &transaction.role),
            principal: framework.info().principal.as_deref(),
            total: agent.total(),
            used: &used,
        };
        validation::operation::check(&operation, &context)?;
        let principal = framework.acl_principal().map(str::to_owned);
        agent.operations().backlog.check(principal.as_deref(), operation.kind())?;

        let steps = operation.conversions();
        let unallocated_steps = operation.unallocated().conversions();
        agent.total_after(&unallocated_steps)?;

        // As in Mesos, a resized volume is not available to the rest of this ACCEPT.
        let resizes =
            matches!(operation, ResourceOperation::Grow { .. } | ResourceOperation::Shrink { .. });
        let (remaining, resized) = if resizes {
            let remaining =
                transaction.remaining.checked_sub(&operation.consumed()).ok_or_else(|| {
                    let needed = operation.consumed();
                    let available = &transaction.remaining;
                    conflict!(
                        "the operation needs {}, but only {} is available",
                        needed.unallocated(),
                        available.unallocated()
                    )
                })?;
            (remaining, operation.converted())
        } else {
            // Try the operation first on a copy of the resources without allocation roles, and
            // discard the result. If the operation fails, the error message is then not cluttered
            // with those roles.
            transaction
                .remaining
                .unallocated()
                .convert(&unallocated_steps)
                .map_err(Refusal::conflict)?;
            let remaining = transaction.remaining.convert(&steps).map_err(Refusal::conflict)?;
            (remaining, Resources::default())
        };

        if matches!(operation, ResourceOperation::Destroy { .. }) {
            self.rescind_volumes(now, &transaction.agent, &operation.consumed().unallocated());
        }
        self.allocator
            .convert_allocated(now, &transaction.framework, &transaction.agent, &steps)
            .map_err(Refusal::conflict)?;

        if !resizes {
            transaction.shared = remaining.shared();
        }
        transaction.remaining = remaining;
        transaction.resized += resized;

        let begun = self.begin_operation(
            Some(&transaction.framework),
            principal.as_deref(),
            &transaction.agent,
            message.id.clone(),
            &operation,
        );
        if let Some((placement, agent_message)) = begun {
            transaction.operations.push(placement);
            transaction.messages.push(agent_message);
        }
        Ok(())
    }

    /// Checks that the framework may begin an operation with this id, which the master keeps until
    /// its acknowledgement.
    pub(crate) fn check_operation_id(
        &self,
        framework: &Framework,
        agent: &Agent,
        id: &v1::OperationId,
    ) -> Result<(), Refusal> {
        validation::id::check("operation id", &id.value)?;
        if framework.operations().len() >= OPERATIONS_MAX {
            return Err(invalid!(
                "the framework has reached the limit of {OPERATIONS_MAX} unacknowledged \
                 operations: acknowledge their terminal statuses first"
            ));
        }

        for (owner_kind, bytes, limit) in [
            ("framework", framework.operations().bytes(), FRAMEWORK_BYTES_MAX),
            (
                "principal",
                agent.operations().bytes_of(framework.acl_principal()),
                FRAMEWORK_BYTES_MAX,
            ),
            ("agent", agent.operations().bytes(), AGENT_BYTES_MAX),
        ] {
            if bytes >= limit {
                return Err(invalid!(
                    "the {owner_kind} has {bytes} bytes of unacknowledged offer operations: the limit is {limit}; \
                     try again after the terminal statuses of these operations have been acknowledged"
                ));
            }
        }
        self.frameworks.check_operation_budget(framework)?;

        if framework.operations().get(&id.value).is_some() {
            return Err(invalid!(
                "operation id '{}' is in use: the framework already has an operation with this \
                 id, and has not acknowledged its terminal status",
                id.value
            ));
        }
        Ok(())
    }

    /// Rescinds the agent's offers that contain any of the volumes that are about to be destroyed.
    fn rescind_volumes(&mut self, now: Now, agent: &AgentId, volumes: &Resources) {
        let Some(agent) = self.agents.get(agent) else { return };
        let contains_volume = |id: &&OfferId| {
            let offer = self.offers.get(id).map(|offer| offer.resources.unallocated());
            offer.is_some_and(|offer| volumes.iter().any(|volume| offer.contains_resource(volume)))
        };
        let offers: Vec<OfferId> = agent.offers().iter().filter(contains_volume).cloned().collect();
        for offer in offers {
            self.rescind_offer(now, &offer);
        }
    }

    /// Returns the volumes of a DESTROY that tasks on the agent use, without allocation roles. The
    /// result is empty for other operations.
    pub(crate) fn used_volumes(&self, agent: &AgentId, operation: &ResourceOperation) -> Resources {
        let ResourceOperation::Destroy { volumes } = operation else { return Resources::new() };
        let Some(agent) = self.agents.get(agent) else { return Resources::new() };

        let tasks = agent.tasks().iter().filter_map(|(f, task)| self.frameworks.task(f, task));
        let held = tasks.filter(|task| task.holds_resources).flat_map(|task| task.resources.iter());

        // Compare only keys, because thousands of tasks can share volumes that have thousands of
        // labels.
        let mut unused: BTreeSet<_> = volumes.iter().filter_map(Resource::volume_key).collect();
        for key in held.filter_map(Resource::volume_key) {
            unused.remove(&key);
        }

        let is_used =
            |volume: &Resource| volume.volume_key().is_some_and(|key| !unused.contains(&key));
        volumes.filter(is_used).unallocated()
    }
}

/// Describes the operation for the audit log.
fn audit_description(message: &v1::offer::Operation, agent: &AgentId) -> String {
    let name = message.r#type().as_str_name();
    match ResourceOperation::from_proto(message) {
        Ok(operation) => format!("{name} {} on {agent}", operation.subject().unallocated()),
        Err(_) => format!("{name} on {agent}"),
    }
}
