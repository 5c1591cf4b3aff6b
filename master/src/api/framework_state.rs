//! The API for the state of frameworks: `POST /api/v1/state` and the gRPC service `State`.

use std::time::Duration;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::{StatusCode, header};
use mezzo_access::{AuditGuard, Caller, may_log_refusal};
use mezzo_authorization::Action;
use mezzo_http_server::read_body;
use mezzo_master_authority::ENROLLMENT_NAMESPACE;
use mezzo_master_core::{COMMAND_BYTES_MAX, Refusal};
use mezzo_master_relay::SESSIONS_NAMESPACE;
use mezzo_master_state::StateError;
use mezzo_proto::grpc::CheckedCodec;
use mezzo_proto::v1::state::{self, Call, GetLease, call};
use mezzo_proto::{decode_checked, json};
use prost::Message;
use tokio::time::{Instant, timeout_at};
use tonic::server::Grpc;

use super::operator_grpc::status;
use super::scheduler_http::{Encoding, refuse};
use super::{Context, parse_message};
use crate::leader::framework_state::StateAnswer;
use crate::leader::handle::{Handle, LeaderGone};

pub(crate) const STATE_PATH: &str = "/api/v1/state";
pub(crate) const STATE_GRPC_PATH: &str = "/mezzo.v1.state.State/Invoke";

/// Maximum size of a request: the largest write, with room for Base64 in JSON.
const CALL_BYTES_MAX: usize = 2 * COMMAND_BYTES_MAX;
/// Maximum time for which `GetLease` waits. Proxies commonly close a connection that is silent for a minute.
const WAIT_MAX: Duration = Duration::from_secs(30);

pub(super) async fn over_http(context: Context, request: Request) -> Response {
    let answer = async {
        let (head, body) = request.into_parts();
        let (encoding, accepted) =
            (Encoding::of_body(&head.headers)?, Encoding::accepted(&head.headers)?);
        let body = read_body(&head.headers, body, CALL_BYTES_MAX, &context.limits, &context.budget);
        let body = body.await.map_err(|error| refuse(error.status(), error.to_string()))?;
        let call = body.parse(move |body| decode(encoding, &body)).await.map_err(to_http)?;
        let response =
            invoke(&context, &Caller::of(&head.extensions), call).await.map_err(to_http)?;
        let body = match accepted {
            Encoding::Json => json::to_vec(&response),
            Encoding::Protobuf => response.encode_to_vec(),
        };
        Ok::<_, Response>(([(header::CONTENT_TYPE, accepted.mime())], body))
    };
    answer.await.into_response()
}

/// Serves the gRPC method. tonic's generated server would decode large calls on the threads of the async runtime.
pub(super) async fn over_grpc(context: Context, request: Request) -> Response {
    let method = tower::service_fn(move |request| invoke_encoded(context.clone(), request));
    let codec = CheckedCodec::<state::Response, Bytes>::default();
    let mut grpc = Grpc::new(codec).max_decoding_message_size(CALL_BYTES_MAX);
    grpc.unary(method, request).await.into_response()
}

async fn invoke_encoded(
    context: Context,
    request: tonic::Request<Bytes>,
) -> tonic::Result<tonic::Response<state::Response>> {
    let (_, extensions, message) = request.into_parts();
    let charge = context.budget.charge(message.len())?;
    let to_grpc = |refusal: Refusal| status(refusal.http_code(), refusal.to_string());
    let call = parse_message(message, charge, |message| decode(Encoding::Protobuf, &message));
    let call = call.await.map_err(to_grpc)?;
    invoke(&context, &Caller::of(&extensions), call)
        .await
        .map(tonic::Response::new)
        .map_err(to_grpc)
}

fn decode(encoding: Encoding, body: &[u8]) -> Result<Call, Refusal> {
    let call = match encoding {
        Encoding::Json => json::from_slice(body).map_err(|error| error.to_string()),
        Encoding::Protobuf => decode_checked(body).map_err(|error| error.to_string()),
    };
    call.map_err(|error| Refusal::BadRequest(format!("could not parse the call: {error}")))
}

async fn invoke(
    context: &Context,
    caller: &Caller,
    call: Call,
) -> Result<state::Response, Refusal> {
    if let namespace @ (SESSIONS_NAMESPACE | ENROLLMENT_NAMESPACE) = call.namespace.as_str() {
        return Err(Refusal::BadRequest(format!(
            "the namespace '{namespace}' is reserved; choose another name"
        )));
    }
    let allowed = caller.check(Action::StoreState, Some(&call.namespace));
    if allowed.is_err() {
        AuditGuard::new(caller, format!("STATE namespace '{}'", call.namespace))
            .log_outcome(&allowed);
    }
    allowed?;
    let handle = context.handle_for(&call).map_err(unavailable)?;
    let answer = match call.call {
        Some(call::Call::GetLease(get)) => watch_lease(&handle, caller, call, get).await,
        _ => handle.call_state(caller.principal(), call).await,
    };
    let result = answer.map_err(unavailable)?.result;
    handle.confirm().await.map_err(unavailable)?;
    // Clients retry this error silently, and only an operator can resolve it.
    if let Err(error @ StateError::OldFormat) = &result
        && may_log_refusal(caller.name(), 0)
    {
        tracing::warn!(%error, "refused a call of a framework");
    }
    Ok(result?)
}

/// Executes a `GetLease`, and repeats it whenever the known lease ends or is due to expire.
async fn watch_lease(
    handle: &Handle,
    caller: &Caller,
    call: Call,
    get: GetLease,
) -> Result<StateAnswer, LeaderGone> {
    let deadline = Instant::now() + Duration::from_millis(get.wait_ms).min(WAIT_MAX);
    loop {
        let mut answer = handle.call_state(caller.principal(), call.clone()).await?;
        let lease = answer.result.as_ref().ok().and_then(|response| response.lease.as_ref());
        let known =
            lease.filter(|lease| lease.epoch == get.known_epoch && Instant::now() < deadline);
        let (Some(lease), Some(end)) = (known, &mut answer.lease_end) else { return Ok(answer) };
        let expiry = Instant::now() + Duration::from_millis(lease.remaining_ms);
        timeout_at(deadline.min(expiry), end.changed()).await.ok();
    }
}

fn unavailable(error: impl std::error::Error) -> Refusal {
    Refusal::Unavailable(error.to_string())
}

fn to_http(refusal: Refusal) -> Response {
    let code = StatusCode::from_u16(refusal.http_code()).unwrap_or(StatusCode::BAD_REQUEST);
    refuse(code, refusal.to_string())
}
