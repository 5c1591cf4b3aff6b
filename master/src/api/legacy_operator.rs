//! Legacy Mesos operator endpoints, which predate the v1 API. Requests are translated to v1
//! operator calls.

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::request::Parts;
use http::{Method, StatusCode, header};
use mezzo_access::Caller;
use mezzo_authorization::Action;
use mezzo_proto::json::{self, JsonMessage};
use mezzo_proto::v1;
use mezzo_proto::v1::maintenance::Schedule;
use mezzo_proto::v1::master::Call;
use mezzo_proto::v1::master::call::{self, Type};
use mezzo_proto::v1::quota::QuotaRequest;
use serde::de::IgnoredAny;

use super::endpoints::json_or_jsonp;
use super::operator::invoke;
use super::refusal::to_http;
use super::reservations::is_operation;
use super::scheduler_http::{receive, refuse, unavailable};
use super::{Context, form};

/// Returns whether this module serves the path.
pub(super) fn serves(path: &str) -> bool {
    let exact_paths = [
        "/weights",
        "/quota",
        "/teardown",
        "/flags",
        "/maintenance/schedule",
        "/maintenance/status",
        "/machine/up",
        "/machine/down",
        "/reserve",
        "/unreserve",
        "/create-volumes",
        "/destroy-volumes",
        "/logging/toggle",
    ];
    exact_paths.contains(&path) || path.starts_with("/quota/")
}

/// Answers one request.
pub(super) async fn handle(context: Context, path: String, request: Request) -> Response {
    answer(context, &path, request).await.unwrap_or_else(|error_response| error_response)
}

/// Responds with `json` after a quorum has confirmed that this master is still the leader (a
/// linearizable read).
async fn confirmed_json(
    context: &Context,
    json: String,
    parts: &Parts,
) -> Result<Response, Response> {
    context.handle.confirm().await.map_err(|gone| unavailable(&gone))?;
    json_or_jsonp(json, parts.uri.query())
}

async fn answer(context: Context, path: &str, request: Request) -> Result<Response, Response> {
    let (parts, body) = request.into_parts();
    let caller = Caller::of(&parts.extensions);
    let settings = &context.settings;

    let call = match (path, &parts.method) {
        ("/flags", _) => {
            let allowed = caller.check(Action::ViewFlags, None);
            allowed.map_err(|denied| refuse(StatusCode::FORBIDDEN, denied.to_string()))?;
            return json_or_jsonp(flags(&context), parts.uri.query());
        }
        ("/weights", &Method::GET) => {
            let weights = settings.weights(&caller);
            let weights: Vec<String> = weights.iter().map(json::to_string).collect();
            return confirmed_json(&context, format!("[{}]", weights.join(",")), &parts).await;
        }
        ("/quota", &Method::GET) => {
            return confirmed_json(&context, json::to_string(&settings.quotas(&caller)), &parts)
                .await;
        }
        ("/maintenance/schedule", &Method::GET) => {
            return confirmed_json(&context, json::to_string(&settings.schedule(&caller)), &parts)
                .await;
        }
        ("/maintenance/status", &Method::GET) => {
            let status = json::to_string(&settings.maintenance_status(&caller));
            return confirmed_json(&context, status, &parts).await;
        }
        ("/logging/toggle", &Method::GET) => match form::toggle(parts.uri.query())? {
            Some(call) => call,
            None => return Ok(form::level().into_response()),
        },
        _ => read_call(&context, path, &parts, body).await?,
    };

    // Respond with 202 to a resource operation, because the agent applies the operation later.
    let code = if is_operation(&call) { StatusCode::ACCEPTED } else { StatusCode::OK };
    // The ACLs may have changed while the body arrived.
    match invoke(&context, call, &caller.refreshed()).await {
        Ok(_) => Ok(code.into_response()),
        Err(refusal) => Err(to_http(refusal)),
    }
}

/// Translates a request that changes state into the equivalent operator call.
#[expect(deprecated, reason = "legacy endpoints map to deprecated calls")]
async fn read_call(
    context: &Context,
    path: &str,
    parts: &Parts,
    body: Body,
) -> Result<Call, Response> {
    let call = match (path, &parts.method) {
        ("/maintenance/status", other) => return Err(not_allowed(&["GET"], other)),
        ("/weights", &Method::PUT) => {
            let body = receive(context, &parts.headers, body).await?;
            let weights = body.parse(|body| parse_array("weight_infos", "weights", &body)).await;
            Call { update_weights: Some(weights?), ..call_of(Type::UpdateWeights) }
        }
        ("/weights", other) => return Err(not_allowed(&["GET", "PUT"], other)),
        ("/quota", &Method::POST) => {
            let body = receive(context, &parts.headers, body).await?;
            let quota =
                body.parse(|body| parse_object::<QuotaRequest>("set quota request", &body)).await;
            let set_quota = Some(call::SetQuota { quota_request: quota? });
            Call { set_quota, ..call_of(Type::SetQuota) }
        }
        ("/quota", &Method::DELETE) => {
            let message = "the role is missing from the path: use DELETE /quota/ROLE";
            return Err(refuse(StatusCode::BAD_REQUEST, message.to_owned()));
        }
        ("/quota", other) => return Err(not_allowed(&["GET", "POST", "DELETE"], other)),
        ("/maintenance/schedule", &Method::POST) => {
            let body = receive(context, &parts.headers, body).await?;
            let schedule =
                body.parse(|body| parse_object::<Schedule>("maintenance schedule", &body));
            let schedule = schedule.await?;
            Call {
                update_maintenance_schedule: Some(call::UpdateMaintenanceSchedule { schedule }),
                ..call_of(Type::UpdateMaintenanceSchedule)
            }
        }
        ("/maintenance/schedule", other) => return Err(not_allowed(&["GET", "POST"], other)),
        ("/machine/down", &Method::POST) => {
            let body = receive(context, &parts.headers, body).await?;
            let machines =
                body.parse(|body| parse_array("machines", "list of machines", &body)).await;
            Call { start_maintenance: Some(machines?), ..call_of(Type::StartMaintenance) }
        }
        ("/machine/up", &Method::POST) => {
            let body = receive(context, &parts.headers, body).await?;
            let machines =
                body.parse(|body| parse_array("machines", "list of machines", &body)).await;
            Call { stop_maintenance: Some(machines?), ..call_of(Type::StopMaintenance) }
        }
        ("/teardown", &Method::POST) => {
            let body = receive(context, &parts.headers, body).await?;
            let value = body.parse(|body| form::required_field(&body, "frameworkId")).await?;
            let framework_id = v1::FrameworkId { value };
            Call { teardown: Some(call::Teardown { framework_id }), ..call_of(Type::Teardown) }
        }
        ("/reserve" | "/unreserve" | "/create-volumes" | "/destroy-volumes", &Method::POST) => {
            let body = receive(context, &parts.headers, body).await?;
            let path = path.to_owned();
            body.parse(move |body| form::operation(&path, &body)).await?
        }
        (
            "/machine/down" | "/machine/up" | "/teardown" | "/reserve" | "/unreserve"
            | "/create-volumes" | "/destroy-volumes",
            other,
        ) => {
            return Err(not_allowed(&["POST"], other));
        }
        ("/logging/toggle", other) => return Err(not_allowed(&["GET"], other)),
        (path, &Method::DELETE) => {
            let role = mezzo_http_server::percent_decoded(
                path.strip_prefix("/quota/").unwrap_or_default(),
            );
            let remove_quota = Some(call::RemoveQuota { role });
            Call { remove_quota, ..call_of(Type::RemoveQuota) }
        }
        (_, other) => return Err(not_allowed(&["DELETE"], other)),
    };
    Ok(call)
}

pub(super) fn call_of(kind: Type) -> Call {
    Call { r#type: Some(kind as i32), ..Call::default() }
}

/// Reads a body that is one JSON object.
fn parse_object<M: JsonMessage>(description: &str, body: &Bytes) -> Result<M, Response> {
    json::from_slice(body).map_err(|error| malformed(description, &error))
}

/// Parses `body` as a JSON array. Returns a message of type `M` that has the array in `field`, and
/// no other fields.
fn parse_array<M: JsonMessage>(
    field: &str,
    description: &str,
    body: &Bytes,
) -> Result<M, Response> {
    parse_with_array("", field, description, body)
}

/// Parses a message of type `M` whose field `field` has the JSON array `array` as its value.
/// `members` is the JSON of the message's other fields, each followed by a comma. `description`
/// names the array in errors.
pub(super) fn parse_with_array<M: JsonMessage>(
    members: &str,
    field: &str,
    description: &str,
    array: &[u8],
) -> Result<M, Response> {
    // The text of `array` is pasted into a JSON object below. Check first that it is exactly one
    // JSON array, so that it cannot inject other fields. This check discards the elements, because
    // `serde_json` has no memory limit; the `json::from_slice` below has one.
    serde_json::from_slice::<Vec<IgnoredAny>>(array)
        .map_err(|error| malformed(description, &error))?;
    let text = [format!("{{{members}\"{field}\":").as_bytes(), array, b"}"].concat();
    json::from_slice(&text).map_err(|error| malformed(description, &error))
}

pub(super) fn malformed(description: &str, error: &dyn std::error::Error) -> Response {
    refuse(
        StatusCode::BAD_REQUEST,
        format!("Failed to parse the {description} in the body: {error}"),
    )
}

fn not_allowed(allowed: &[&str], received: &Method) -> Response {
    let list = allowed.iter().map(|name| format!("'{name}'")).collect::<Vec<_>>().join(", ");
    let message = format!("Expecting one of {{ {list} }}, but received '{received}'");
    let allow = [(header::ALLOW, allowed.join(", "))];
    (StatusCode::METHOD_NOT_ALLOWED, allow, message).into_response()
}

fn flags(context: &Context) -> String {
    let flags: serde_json::Map<String, serde_json::Value> = context
        .flags
        .iter()
        .map(|flag| (flag.name.clone(), flag.value.clone().unwrap_or_default().into()))
        .collect();
    serde_json::json!({ "flags": flags }).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn array_body_cannot_inject_other_fields() {
        let parse = |text: &'static str| {
            let body = Bytes::from_static(text.as_bytes());
            let result = parse_array::<call::StartMaintenance>("machines", "list", &body);
            result.map_err(|refused| refused.status())
        };
        let machines = parse(r#"[{"hostname":"a","ip":"10.0.0.1"}]"#).expect("valid").machines;
        assert_eq!(machines[0].hostname.as_deref(), Some("a"));
        for bad in ["", "{}", "[1]", r#"[],"x":[]"#] {
            assert_eq!(parse(bad), Err(StatusCode::BAD_REQUEST), "{bad}");
        }
    }

    /// Regression test for a memory exhaustion attack: an array of tiny elements took 160 times its
    /// length when it was parsed as a `serde_json::Value`.
    #[tokio::test]
    async fn rejects_array_above_memory_limit() {
        let body = Bytes::from(format!("[{}0]", "[[[[[[[[0]]]]]]]],".repeat(1_000_000)));
        let refused = parse_array::<call::UpdateWeights>("weight_infos", "weights", &body);
        let message = axum::body::to_bytes(refused.unwrap_err().into_body(), 4096).await.unwrap();
        let limit = mezzo_proto::MAX_DECODED_BYTES.to_string();
        assert!(String::from_utf8_lossy(&message).contains(&limit), "{message:?}");
    }
}
