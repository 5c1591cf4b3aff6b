//! Legacy Mesos read endpoints: `/state`, `/state-summary`, `/slaves`, `/frameworks`, `/tasks`,
//! `/roles`.
//!
//! These differ from Mesos:
//! - `/roles` has `guarantee_deficit` for a caller who may view all roles, if the free resources do
//!   not cover the unmet guarantees. The `quota` of a role may have `preemptible`.
//! - A framework's `used_resources` lists each port that any of its tasks uses. Mesos' list can be
//!   wrong if tasks on different agents use the same port (MESOS-2623).

use std::sync::Arc;

use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::request::Parts;
use http::{StatusCode, header};
use mezzo_access::Caller;
use mezzo_authorization::Action;
use mezzo_http_server::query_value;

use super::Context;
use super::scheduler_http::refuse;
use crate::view::{ChunkedBody, TasksQuery, View};

/// Default `limit` of `/tasks`, as in Mesos.
const DEFAULT_TASKS_LIMIT: usize = 100;

/// An endpoint with its query parameters.
#[derive(Debug, Clone)]
enum Endpoint {
    State,
    Summary,
    Slaves { id: Option<String> },
    Frameworks { id: Option<String> },
    Tasks(TasksQuery),
    Roles,
}

/// Answers a request if it is for one of these endpoints. `path` has been stripped of the `/master`
/// prefix.
pub(super) async fn answer(context: &Context, path: &str, request: &Parts) -> Option<Response> {
    let query = request.uri.query();
    let endpoint = endpoint(path, query)?;
    Some(respond(context, endpoint, query, request).await.unwrap_or_else(|refusal| refusal))
}

fn endpoint(path: &str, query: Option<&str>) -> Option<Endpoint> {
    let id = |name: &str| query_value(query, name);
    Some(match path {
        "/state" => Endpoint::State,
        "/state-summary" => Endpoint::Summary,
        "/slaves" => Endpoint::Slaves { id: id("slave_id") },
        "/frameworks" => Endpoint::Frameworks { id: id("framework_id") },
        "/tasks" => Endpoint::Tasks(tasks_query(query)),
        "/roles" => Endpoint::Roles,
        _ => return None,
    })
}

/// Parses the query of `/tasks`. As in Mesos, invalid numbers are ignored and a negative number
/// means unlimited: the Mesos CLI sends `limit=-1`.
fn tasks_query(query: Option<&str>) -> TasksQuery {
    let number = |name: &str| query_value(query, name)?.trim().parse::<i64>().ok();
    let count = |number: i64| usize::try_from(number).unwrap_or(usize::MAX);
    TasksQuery {
        limit: number("limit").map_or(DEFAULT_TASKS_LIMIT, count),
        offset: number("offset").map_or(0, count),
        ascending: query_value(query, "order").is_some_and(|order| order == "asc"),
        framework_id: query_value(query, "framework_id"),
        task_id: query_value(query, "task_id"),
    }
}

async fn respond(
    context: &Context,
    endpoint: Endpoint,
    query: Option<&str>,
    request: &Parts,
) -> Result<Response, Response> {
    let callback = jsonp_callback(query)?;
    let caller = Caller::of(&request.extensions);
    let mut facts = Arc::clone(&context.master_facts);
    if !caller.may(Action::ViewFlags, None) {
        let facts = Arc::make_mut(&mut facts);
        facts.cluster = None;
        facts.flags = Arc::default();
    }

    let drivers = Arc::clone(&context.drivers);
    let build = move |view: &View| {
        let snapshot = match endpoint {
            Endpoint::Roles => view.snapshot_with_roles(),
            _ => view.snapshot(),
        };
        let mut snapshot = snapshot.seen_by(&caller);
        if caller.acls().is_administrator(caller.name()) {
            snapshot.upids = drivers.upids();
        }

        match &endpoint {
            Endpoint::State => snapshot.state(&facts),
            Endpoint::Summary => snapshot.summary(&facts),
            Endpoint::Slaves { id } => snapshot.slaves(id.as_deref()),
            Endpoint::Frameworks { id } => snapshot.frameworks(id.as_deref()),
            Endpoint::Tasks(query) => snapshot.tasks(query),
            Endpoint::Roles => snapshot.roles(),
        }
    };

    let body = context.readers.build(build).await?;
    let (body, content_type) = wrap_jsonp(body, callback);
    Ok(context.readers.send(body, content_type, request))
}

/// Returns the JSONP callback name, if the query has the parameter.
pub(super) fn jsonp_callback(query: Option<&str>) -> Result<Option<String>, Response> {
    let Some(function) = query_value(query, "jsonp") else { return Ok(None) };
    // The callback name becomes part of a script, so allow only harmless characters to prevent code
    // injection.
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '$' | '.');
    if function.is_empty() || !function.chars().all(allowed) {
        let message = format!(
            "invalid jsonp function name '{function}': use only letters, digits, '_', '$' and '.'"
        );
        return Err(refuse(StatusCode::BAD_REQUEST, message));
    }
    Ok(Some(function))
}

/// Wraps the response in the JSONP callback, if any. Also returns the content type.
pub(super) fn wrap_jsonp(
    mut body: ChunkedBody,
    callback: Option<String>,
) -> (ChunkedBody, &'static str) {
    let Some(function) = callback else { return (body, "application/json") };
    let head = Bytes::from(format!("{function}("));
    let tail = Bytes::from_static(b");");
    body.bytes += head.len() + tail.len();
    body.parts.insert(0, head);
    body.parts.push(tail);
    (body, "text/javascript")
}

/// Builds a small JSON or JSONP response.
pub(super) fn json_or_jsonp(json: String, query: Option<&str>) -> Result<Response, Response> {
    let (body, content_type) = wrap_jsonp(json.into_bytes().into(), jsonp_callback(query)?);
    Ok(([(header::CONTENT_TYPE, content_type)], body.concat()).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_read_as_mesos_reads_them() {
        let query = tasks_query(Some("limit=5&offset=x&order=asc&task_id=a%2Fb"));
        assert_eq!((query.limit, query.offset, query.ascending), (5, 0, true));
        assert_eq!(query.task_id.as_deref(), Some("a/b"));
        let query = tasks_query(Some("limit=-1&order=des"));
        assert_eq!((query.limit, query.ascending, query.framework_id), (usize::MAX, false, None));
        assert_eq!(tasks_query(Some("limit=many")).limit, DEFAULT_TASKS_LIMIT);
    }

    #[test]
    fn jsonp_accepts_only_function_names() {
        assert_eq!(jsonp_callback(None).expect("none"), None);
        let name = jsonp_callback(Some("jsonp=jQuery1_2.cb")).expect("a name");
        let (body, content_type) = wrap_jsonp(b"{}".to_vec().into(), name);
        assert_eq!((&*body.concat(), content_type), (&b"jQuery1_2.cb({});"[..], "text/javascript"));
        for bad in ["jsonp=alert(1)//", "jsonp=", "jsonp=a%3Cb"] {
            jsonp_callback(Some(bad)).expect_err(bad);
        }
    }
}
