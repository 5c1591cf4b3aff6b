//! Calls to the master, without the framework id.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::Call;
use mezzo_proto::v1::scheduler::call::{self, Type};
use mezzo_types::{AgentId, OfferId, TaskId};

fn of_type(kind: Type) -> Call {
    Call { r#type: Some(kind as i32), ..Call::default() }
}

/// Returns ACCEPT, or DECLINE if there are no operations.
pub fn answer(id: v1::OfferId, operations: Vec<v1::offer::Operation>, refuse: Duration) -> Call {
    let offer_ids = vec![id];
    let filters = Some(v1::Filters { refuse_seconds: Some(refuse.as_secs_f64()) });
    if operations.is_empty() {
        return Call {
            decline: Some(call::Decline { offer_ids, filters }),
            ..of_type(Type::Decline)
        };
    }
    Call { accept: Some(call::Accept { offer_ids, operations, filters }), ..of_type(Type::Accept) }
}

/// Returns COMMIT, which places the launches on all agents or on none.
pub fn commit(
    id: String,
    role: String,
    launches: BTreeMap<AgentId, Vec<v1::offer::Operation>>,
) -> Call {
    let agents = launches
        .into_iter()
        .map(|(agent, operations)| call::commit::Agent { agent_id: agent.to_proto(), operations });
    let commit = call::Commit { id, role: Some(role), agents: agents.collect() };
    Call { commit: Some(Box::new(commit)), ..of_type(Type::Commit) }
}

pub fn decline_inverse_offer(id: &OfferId) -> Call {
    let decline =
        call::DeclineInverseOffers { inverse_offer_ids: vec![id.to_proto()], filters: None };
    Call { decline_inverse_offers: Some(decline), ..of_type(Type::DeclineInverseOffers) }
}

pub fn accept_inverse_offer(id: &OfferId) -> Call {
    let accept =
        call::AcceptInverseOffers { inverse_offer_ids: vec![id.to_proto()], filters: None };
    Call { accept_inverse_offers: Some(accept), ..of_type(Type::AcceptInverseOffers) }
}

pub fn revive(roles: Vec<String>) -> Call {
    Call { revive: Some(call::Revive { roles }), ..of_type(Type::Revive) }
}

pub fn suppress(roles: Vec<String>) -> Call {
    Call { suppress: Some(call::Suppress { roles }), ..of_type(Type::Suppress) }
}

/// Returns DEMAND, which replaces the demands of `role`. Set `limit_offers` only if they describe
/// all offers that the role needs.
pub fn demand(role: String, demands: Vec<v1::scheduler::Demand>, limit_offers: bool) -> Call {
    let list = call::Demands { role, demands, limit_offers: limit_offers.then_some(true) };
    Call { demand: Some(Box::new(list)), ..of_type(Type::Demand) }
}

pub fn resize(task: &TaskId, resources: Vec<v1::Resource>) -> Call {
    let resize = call::Resize { task_id: task.to_proto(), resources, ..call::Resize::default() };
    Call { resize: Some(Box::new(resize)), ..of_type(Type::Resize) }
}

/// Returns `None` if the status needs no acknowledgement.
pub fn acknowledge(status: v1::TaskStatus) -> Option<Call> {
    let acknowledge = call::Acknowledge {
        agent_id: status.agent_id?,
        task_id: status.task_id,
        uuid: status.uuid?,
    };
    Some(Call { acknowledge: Some(acknowledge), ..of_type(Type::Acknowledge) })
}

/// Returns `None` if the status needs no acknowledgement.
pub fn acknowledge_operation(status: v1::OperationStatus) -> Option<Call> {
    let acknowledge = call::AcknowledgeOperationStatus {
        agent_id: status.agent_id,
        resource_provider_id: status.resource_provider_id,
        uuid: status.uuid?.value,
        operation_id: status.operation_id?,
    };
    Some(Call {
        acknowledge_operation_status: Some(acknowledge),
        ..of_type(Type::AcknowledgeOperationStatus)
    })
}

pub fn reconcile_operation(operation_id: v1::OperationId, agent: &AgentId) -> Call {
    let operation = call::reconcile_operations::Operation {
        operation_id,
        agent_id: Some(agent.to_proto()),
        resource_provider_id: None,
    };
    let reconcile = call::ReconcileOperations { operations: vec![operation] };
    Call { reconcile_operations: Some(reconcile), ..of_type(Type::ReconcileOperations) }
}
