//! Parses the forms of legacy Mesos endpoints: resource operations and the log level.

use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use mezzo_http_server::{parse_log_toggle, query_value};
use mezzo_proto::json::{self, JsonMessage};
use mezzo_proto::v1;
use mezzo_proto::v1::master::Call;
use mezzo_proto::v1::master::call::{self, Type};

use super::legacy_operator::{call_of, parse_with_array};
use super::operator;
use super::scheduler_http::refuse;

/// Maximum length of `slaveId`. Real ids are far shorter, and escaping an id for JSON can make it
/// six times as long.
const AGENT_ID_BYTES_MAX: usize = 1024;

/// Converts a request to `/reserve` or a similar endpoint to an operator call. The form has
/// `slaveId` and a JSON array in `resources` or `volumes`.
pub(super) fn operation(path: &str, body: &Bytes) -> Result<Call, Response> {
    Ok(match path {
        "/reserve" => Call {
            reserve_resources: Some(agent_message("resources", body)?),
            ..call_of(Type::ReserveResources)
        },
        "/unreserve" => Call {
            unreserve_resources: Some(agent_message("resources", body)?),
            ..call_of(Type::UnreserveResources)
        },
        "/create-volumes" => Call {
            create_volumes: Some(agent_message("volumes", body)?),
            ..call_of(Type::CreateVolumes)
        },
        _ => Call {
            destroy_volumes: Some(agent_message("volumes", body)?),
            ..call_of(Type::DestroyVolumes)
        },
    })
}

/// Builds a message from the form's `slaveId` and the resources in the form field named `field`.
fn agent_message<M: JsonMessage>(field: &str, body: &Bytes) -> Result<M, Response> {
    let agent = required_field(body, "slaveId")?;
    if agent.len() > AGENT_ID_BYTES_MAX {
        let message = format!(
            "slaveId is too long: it has {} bytes, but at most {AGENT_ID_BYTES_MAX} are \
                 allowed",
            agent.len()
        );
        return Err(refuse(StatusCode::BAD_REQUEST, message));
    }

    let text = required_field(body, field)?;
    let members = format!("\"agent_id\":{},", json::to_string(&v1::AgentId { value: agent }));
    parse_with_array(&members, field, field, text.as_bytes())
}

/// Converts `/logging/toggle?level=1&duration=15mins` to a call. Returns `None` if the request only
/// reads the level.
pub(super) fn toggle(query: Option<&str>) -> Result<Option<Call>, Response> {
    let toggle = parse_log_toggle(query)
        .map_err(|error| refuse(StatusCode::BAD_REQUEST, error.to_string()))?;
    let Some((level, duration)) = toggle else { return Ok(None) };
    let nanoseconds = i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX);
    let duration = v1::DurationInfo { nanoseconds };
    let set_logging_level = Some(call::SetLoggingLevel { level, duration });
    Ok(Some(Call { set_logging_level, ..call_of(Type::SetLoggingLevel) }))
}

/// Returns the log level in the format of `/logging/toggle`.
pub(super) fn level() -> String {
    format!("{}\n", operator::logging_level())
}

/// Returns a required form field.
pub(super) fn required_field(body: &Bytes, name: &str) -> Result<String, Response> {
    let value = query_value(Some(String::from_utf8_lossy(body).trim()), name);
    value.filter(|value| !value.is_empty()).ok_or_else(|| {
        let message = format!("Missing '{name}' in the request's body: post the form {name}=…");
        refuse(StatusCode::BAD_REQUEST, message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_missing_or_empty_required_field() {
        let form = Bytes::from_static(b"x=1&frameworkId=a%2db+c&frameworkId=second\n");
        assert_eq!(required_field(&form, "frameworkId").expect("the entry should exist"), "a-b c");
        for bad in ["frameworkId=", "x=1", ""] {
            required_field(&Bytes::from(bad), "frameworkId").expect_err(bad);
        }
    }

    #[test]
    fn converts_form_to_operation_by_path() {
        let cpus = r#"[{"name":"cpus","type":"SCALAR","scalar":{"value":1}}]"#;
        let body = Bytes::from(format!("slaveId=S1&resources={cpus}&volumes={cpus}"));
        let call = |path| operation(path, &body).expect("a call");

        let reserve = call("/reserve").reserve_resources.expect("reserve");
        assert_eq!((&*reserve.agent_id.value, reserve.resources.len()), ("S1", 1));
        assert_eq!(call("/unreserve").unreserve_resources.expect("unreserve").resources.len(), 1);
        assert_eq!(call("/create-volumes").create_volumes.expect("create").volumes.len(), 1);
        assert_eq!(call("/destroy-volumes").destroy_volumes.expect("destroy").volumes.len(), 1);

        for bad in ["resources=[]", "slaveId=S1", "slaveId=S1&resources={}"] {
            let refused = operation("/reserve", &Bytes::from(bad)).expect_err(bad);
            assert_eq!(refused.status(), StatusCode::BAD_REQUEST, "{bad}");
        }
    }

    #[test]
    fn parses_logging_toggle_like_mesos() {
        assert!(toggle(None).expect("a question").is_none());
        let call = toggle(Some("level=2&duration=15mins"))
            .expect("the form should be valid")
            .expect("an order");
        let set_level = call.set_logging_level.expect("set");
        assert_eq!((set_level.level, set_level.duration.nanoseconds), (2, 900_000_000_000));
        toggle(Some("level=2")).expect_err("no duration");
    }
}
