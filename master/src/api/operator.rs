//! `POST /api/v1`: the operator API over HTTP, and the call dispatch that gRPC shares.
//!
//! | module | purpose |
//! |---|---|
//! | `reads` | calls about the process; `api::reads` serves the cluster state |
//! | `settings` | reads of weights, quotas, maintenance and flags |
//! | `commands` | calls that change the cluster |
//! | `permissions` | authorization of calls |
//! | `logging` | the log level |

mod commands;
mod logging;
mod permissions;
mod reads;
mod settings;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::{StatusCode, header};
use mezzo_access::{AuditGuard, Caller};
use mezzo_master_core::Refusal;
use mezzo_proto::json;
use mezzo_proto::v1::master::call::Type;
use mezzo_proto::v1::master::response;
use mezzo_proto::v1::master::{Call, Response as OperatorResponse};
use mezzo_types::AgentId;
use prost::Message;
use tokio::task::JoinError;
use tracing::Instrument;

use super::refusal::to_http;
use super::scheduler_http::{Encoding, receive};
use super::{Context, files, reads as state_reads, reservations};
#[cfg(test)]
pub(crate) use commands::parse_command;

/// Returns the log level; 0 is the level at startup.
pub(super) fn logging_level() -> u32 {
    logging::level().get_logging_level.unwrap_or_default().level
}

/// Returns the body of `/version`. The field `version` holds the Mesos API version, because Mesos
/// clients use that field to choose features. Mezzo's own version is in `mezzo_version`.
pub(crate) fn version_json() -> serde_json::Value {
    serde_json::json!({
        "version": MESOS_VERSION,
        "mezzo_version": env!("CARGO_PKG_VERSION"),
    })
}

/// The Mesos release whose v1 API is served.
pub(crate) const MESOS_VERSION: &str = "1.11.0";

/// Handles one POST request to the operator API.
pub(crate) async fn handle(context: Context, request: Request) -> Response {
    match answer(context, request).await {
        Ok(response) | Err(response) => response,
    }
}

async fn answer(context: Context, request: Request) -> Result<Response, Response> {
    let (parts, body) = request.into_parts();
    let encoding = Encoding::of_body(&parts.headers)?;
    let received = receive(&context, &parts.headers, body).await?;
    let call = received.parse(move |body| decode(encoding, &body)).await.map_err(to_http)?;

    // Reject an unknown call type before checking `Accept`, as Mesos does. Clients probe for newer
    // streaming calls and expect 501, whatever `Accept` they send.
    if let Some(refusal) = unknown_type_error(&call) {
        return Err(to_http(refusal));
    }
    let response_encoding = Encoding::accepted(&parts.headers)?;

    let caller = Caller::of(&parts.extensions);
    if let Some(response) =
        state_reads::answer(&context, &caller, &call, &parts, response_encoding).await
    {
        return response;
    }

    // Mesos returns 202 for operations that the agent has yet to apply.
    let success_status =
        if reservations::is_operation(&call) { StatusCode::ACCEPTED } else { StatusCode::OK };
    match invoke(&context, call, &caller).await {
        Ok(Some(response)) => {
            let body = match response_encoding {
                Encoding::Json => json::to_vec(&response),
                Encoding::Protobuf => response.encode_to_vec(),
            };
            Ok(([(header::CONTENT_TYPE, response_encoding.mime())], body).into_response())
        }
        Ok(None) => Ok(success_status.into_response()),
        Err(refusal) => Err(to_http(refusal)),
    }
}

pub(super) fn decode(encoding: Encoding, body: &Bytes) -> Result<Call, Refusal> {
    let call = match encoding {
        Encoding::Json => json::from_slice(body).map_err(Refusal::invalid),
        Encoding::Protobuf => mezzo_proto::decode_checked(body).map_err(Refusal::invalid),
    };
    let call = call.map_err(|error| error.context("Failed to parse body into Call protobuf"))?;
    Ok(state_reads::without_unused_fields(call))
}

/// Executes a call; `None` means success without a response body. Calls that change state are
/// audited, even if they fail.
pub(crate) async fn invoke(
    context: &Context,
    call: Call,
    caller: &Caller,
) -> Result<Option<OperatorResponse>, Refusal> {
    if !is_command(call.r#type()) {
        return execute(context, call, caller).await;
    }

    let audit = AuditGuard::new(caller, audit_description(&call));
    let context = context.clone();
    let caller = caller.clone();
    let audited = async move {
        let outcome = execute(&context, call, &caller).await;
        audit.log_outcome(&outcome);
        outcome
    };
    uninterrupted(audited).await
}

/// Runs an audited request to its end, even if the client disconnects. Otherwise each disconnect
/// would write an "interrupted" line to the audit log, and a client could flood the log with these
/// lines. They cannot be rate-limited, because an interrupted request may have changed the cluster.
pub(super) async fn uninterrupted<T: Send + 'static>(
    request: impl Future<Output = T> + Send + 'static,
) -> T {
    match tokio::spawn(request.in_current_span()).await.map_err(JoinError::try_into_panic) {
        Ok(outcome) => outcome,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, so no response is needed.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// Describes a call for the audit log. A large call is described only by its type and size, because
/// its JSON can be six times as large and the audit log would keep only the beginning.
fn audit_description(call: &Call) -> String {
    const CONVERTED_BYTES_MAX: usize = 1 << 20;
    match prost::Message::encoded_len(call) {
        0..=CONVERTED_BYTES_MAX => json::to_string(call),
        bytes => format!("{} of {bytes} bytes", call.r#type().as_str_name()),
    }
}

/// Returns whether the call changes state.
fn is_command(kind: Type) -> bool {
    let name = kind.as_str_name();
    !["GET_", "LIST_", "READ_"].iter().any(|prefix| name.starts_with(prefix))
}

async fn execute(
    context: &Context,
    call: Call,
    caller: &Caller,
) -> Result<Option<OperatorResponse>, Refusal> {
    permissions::check(caller, &call)?;
    if let Some(refusal) = files::refusal(&call) {
        return Err(refusal);
    }

    let handle = context.handle_for(&call).map_err(Refusal::unavailable)?;
    let number = call.r#type.unwrap_or_default();
    let kind = Type::try_from(number).unwrap_or(Type::Unknown);
    let mut response = match kind {
        Type::GetHealth | Type::GetVersion | Type::GetMetrics | Type::GetMaster => {
            reads::answer(context, kind).await?
        }
        Type::GetWeights
        | Type::GetQuota
        | Type::GetMaintenanceSchedule
        | Type::GetMaintenanceStatus
        | Type::GetFlags => settings::answer(context, caller, kind).await?,
        Type::GetLoggingLevel => logging::level(),
        Type::SetLoggingLevel => {
            let request =
                call.set_logging_level.ok_or_else(|| Refusal::missing("set_logging_level"))?;
            logging::set_level(&request)?;
            return Ok(None);
        }
        #[expect(deprecated, reason = "old clients use the deprecated quota calls")]
        Type::Teardown
        | Type::MarkAgentGone
        | Type::UpdateWeights
        | Type::UpdateQuota
        | Type::SetQuota
        | Type::RemoveQuota
        | Type::UpdateMaintenanceSchedule
        | Type::StartMaintenance
        | Type::StopMaintenance
        | Type::DrainAgent
        | Type::DeactivateAgent
        | Type::ReactivateAgent => {
            commands::execute(&handle, caller, kind, call).await?;
            return Ok(None);
        }
        Type::ReserveResources
        | Type::UnreserveResources
        | Type::CreateVolumes
        | Type::DestroyVolumes
        | Type::GrowVolume
        | Type::ShrinkVolume => {
            let (agent, operation) = reservations::operation_of(call)?;
            let agent = AgentId::from(&agent);
            commands::into_call_result(handle.operate(agent, operation, caller.principal()).await)?;
            return Ok(None);
        }
        Type::Unknown => {
            return Err(unknown_type_error(&call).unwrap_or_else(|| Refusal::missing("type")));
        }
        other => return Err(unsupported(other)),
    };

    response.r#type = response::Type::from_str_name(kind.as_str_name()).map(|t| t as i32);
    Ok(Some(response))
}

/// Returns an error if the call's type number is unknown.
fn unknown_type_error(call: &Call) -> Option<Refusal> {
    let number = call.r#type.filter(|number| Type::try_from(*number).is_err())?;
    Some(Refusal::unsupported(format!("call type {number} is unknown")))
}

fn unsupported(kind: Type) -> Refusal {
    let message = format!("call {} is not supported by this version of Mezzo", kind.as_str_name());
    Refusal::unsupported(message)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn audited_request_ends_after_client_disconnects() {
        let (end, ended) = oneshot::channel();
        assert!(uninterrupted(async move { end.send(()) }).now_or_never().is_none());
        ended.await.expect("the request ran to its end");
    }
}
