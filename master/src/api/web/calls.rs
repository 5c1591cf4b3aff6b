//! Translates the page's calls to the handlers of the API, which check permissions and write the
//! audit log.

use http::StatusCode;
use mezzo_access::{Caller, SocketAddresses};
use mezzo_authorization::{Object, PermissionSet};
use mezzo_master_web::{
    AppDefaults, Cluster, Explain, Failure, HandOver, KillTask, Permission, to_json,
};
use mezzo_proto::v1::master::allocation_server::Allocation;
use mezzo_proto::v1::master::explain_request::Subject;
use mezzo_proto::v1::master::masters_server::Masters;
use mezzo_proto::v1::master::operator_server::Operator;
use mezzo_proto::v1::master::{Call, Claim, ExplainRequest, HandOverRequest, KillTaskRequest};
use mezzo_proto::{json, v1};
use serde_json::Value;

use crate::access::local_callers;
use crate::api::refusal::to_grpc;
use crate::api::{
    Context, Encoding, allocation_service, masters_service, operator_grpc, reads, secrets,
};

pub(super) fn permission(
    caller: &Caller,
    permission: &Permission,
) -> Result<Option<String>, Failure> {
    let action = permission.action.parse().map_err(Failure::invalid)?;
    let object = permission.object.as_deref();
    let denied = match &permission.role {
        Some(role) => caller.check_on(action, Object::named(object).in_role(role)).err(),
        None => caller.check(action, object).err(),
    };
    Ok(denied.map(|denied| denied.to_string()))
}

pub(super) fn app_defaults(caller: &Caller) -> AppDefaults {
    match caller.acls().main_grant(caller.name()) {
        Some(grant) if grant.permissions() == PermissionSet::Developer => {
            AppDefaults { roles: grant.roles().to_vec(), user: grant.users().first().cloned() }
        }
        _ => AppDefaults::default(),
    }
}

pub(super) async fn operator(
    context: Context,
    caller: Caller,
    call: Value,
) -> Result<Value, Failure> {
    let call: Call = json::from_slice(call.to_string().as_bytes()).map_err(Failure::invalid)?;
    if reads::read_of(&call).is_some() {
        let name = call.r#type().as_str_name();
        return Err(Failure::invalid(format!("{name} can be too large for a tab; open a window")));
    }
    let response = operator_grpc::Api::new(context).invoke(request(caller, call)).await?;
    Ok(to_json(response.get_ref()))
}

pub(super) async fn secrets(
    context: Context,
    caller: Caller,
    is_confidential: bool,
    call: Value,
) -> Result<Value, Failure> {
    let call = secrets::decode(Encoding::Json, call.to_string().as_bytes()).map_err(to_grpc)?;
    let response =
        secrets::invoke(&context, &caller, is_confidential, call).await.map_err(to_grpc)?;
    Ok(to_json(&response))
}

pub(super) async fn kill_task(
    context: Context,
    caller: Caller,
    task: KillTask,
) -> Result<(), Failure> {
    let kill = KillTaskRequest {
        framework_id: Some(v1::FrameworkId { value: task.framework_id }),
        task_id: Some(v1::TaskId { value: task.task_id }),
        kill_policy: None,
    };
    operator_grpc::Api::new(context).kill_task(request(caller, kill)).await?;
    Ok(())
}

pub(super) async fn resize_task(
    context: Context,
    caller: Caller,
    resize: Value,
) -> Result<(), Failure> {
    let resize = json::from_slice(resize.to_string().as_bytes()).map_err(Failure::invalid)?;
    operator_grpc::Api::new(context).resize_task(request(caller, resize)).await?;
    Ok(())
}

pub(super) async fn hand_over(
    context: Context,
    caller: Caller,
    peer: Option<SocketAddresses>,
    HandOver { node_id }: HandOver,
) -> Result<(), Failure> {
    if caller.name().is_none() {
        let allowed = local_callers::check_hand_over(peer).await;
        allowed.map_err(|reason| Failure::new(StatusCode::FORBIDDEN, reason))?;
    }
    masters_service::Api::new(context)
        .hand_over(request(caller, HandOverRequest { node_id }))
        .await?;
    Ok(())
}

pub(super) async fn explain(
    context: Context,
    caller: Caller,
    subject: Explain,
) -> Result<Value, Failure> {
    let subject = Some(match subject {
        Explain::FrameworkId(id) => Subject::FrameworkId(id),
        Explain::Role(role) => Subject::Role(role),
        Explain::AgentId(id) => Subject::AgentId(id),
    });
    let api = allocation_service::Api::new(context.clone());
    let response = api.explain(request(caller, ExplainRequest { subject })).await?.into_inner();
    let mut explanation = to_json(&response);
    explanation["names"] = names(context.readers.view(), &response.claims);
    Ok(explanation)
}

/// Returns the names of the claims' frameworks and agents by id. A caller who may explain may see
/// all frameworks.
fn names(cluster: &impl Cluster, claims: &[Claim]) -> Value {
    let claimants = std::collections::BTreeSet::from_iter(
        claims.iter().map(|claim| claim.framework_id.as_str()),
    );
    let frameworks = (cluster.frameworks().into_iter())
        .filter(|framework| claimants.contains(framework.id()))
        .map(|framework| (framework.id().to_owned(), framework.info().name.clone()));
    let agents = (claims.iter().flat_map(|claim| &claim.agents))
        .filter_map(|verdict| cluster.agent(&verdict.example_agent_id))
        .map(|agent| (agent.id().to_owned(), agent.info().hostname.clone()));
    frameworks.chain(agents).collect()
}

fn request<T>(caller: Caller, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.extensions_mut().insert(caller);
    request
}
