//! Legacy Mesos read endpoints: `/state`, `/state-summary`, `/slaves`, `/frameworks`, `/tasks`, `/roles`.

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
const TASKS: usize = 100;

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

/// Answers a request if it is for one of these endpoints. `path` has been stripped of the `/master` prefix.
pub(super) async fn answer(context: &Context, path: &str, request: &Parts) -> Option<Response> {
    let query = request.uri.query();
    let endpoint = endpoint(path, query)?;
    Some(give(context, endpoint, query, request).await.unwrap_or_else(|refusal| refusal))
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

/// Parses the query of `/tasks`. As in Mesos, invalid numbers are ignored and a negative number means
/// unlimited: the Mesos CLI sends `limit=-1`.
fn tasks_query(query: Option<&str>) -> TasksQuery {
    let number = |name: &str| query_value(query, name)?.trim().parse::<i64>().ok();
    let count = |number: i64| usize::try_from(number).unwrap_or(usize::MAX);
    TasksQuery {
        limit: number("limit").map_or(TASKS, count),
        offset: number("offset").map_or(0, count),
        ascending: query_value(query, "order").is_some_and(|order| order == "asc"),
        framework_id: query_value(query, "framework_id"),
        task_id: query_value(query, "task_id"),
    }
}

async fn give(
    context: &Context,
    endpoint: Endpoint,
    query: Option<&str>,
    request: &Parts,
) -> Result<Response, Response> {
    let script = script(query)?;
    let caller = Caller::of(&request.extensions);
    let mut master = Arc::clone(&context.master_facts);
    if !caller.may(Action::ViewFlags, None) {
        let master = Arc::make_mut(&mut master);
        (master.cluster, master.flags) = (None, Arc::default());
    }
    let make = move |view: &View| {
        let seen = match endpoint {
            Endpoint::Roles => view.snapshot_with_roles(),
            _ => view.snapshot(),
        };
        let seen = seen.seen_by(&caller);
        match &endpoint {
            Endpoint::State => seen.state(&master),
            Endpoint::Summary => seen.summary(&master),
            Endpoint::Slaves { id } => seen.slaves(id.as_deref()),
            Endpoint::Frameworks { id } => seen.frameworks(id.as_deref()),
            Endpoint::Tasks(query) => seen.tasks(query),
            Endpoint::Roles => seen.roles(),
        }
    };
    let answer = context.readers.make(make).await?;
    let (answer, kind) = wrap(answer, script);
    Ok(context.readers.send(answer, kind, request))
}

/// Returns the JSONP callback name, if the query has the parameter.
#[expect(clippy::result_large_err, reason = "the error is the HTTP response, built once")]
pub(super) fn script(query: Option<&str>) -> Result<Option<String>, Response> {
    let Some(function) = query_value(query, "jsonp") else { return Ok(None) };
    // The callback name becomes part of a script, so allow only harmless characters to prevent code injection.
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
pub(super) fn wrap(mut answer: ChunkedBody, script: Option<String>) -> (ChunkedBody, &'static str) {
    let Some(function) = script else { return (answer, "application/json") };
    let head = Bytes::from(format!("{function}("));
    let tail = Bytes::from_static(b");");
    answer.bytes += head.len() + tail.len();
    answer.parts.insert(0, head);
    answer.parts.push(tail);
    (answer, "text/javascript")
}

/// Builds a small JSON or JSONP response.
#[expect(clippy::result_large_err, reason = "the error is the HTTP response, built once")]
pub(super) fn json_or_script(json: String, query: Option<&str>) -> Result<Response, Response> {
    let (answer, kind) = wrap(json.into_bytes().into(), script(query)?);
    Ok(([(header::CONTENT_TYPE, kind)], answer.concat()).into_response())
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
        assert_eq!(tasks_query(Some("limit=many")).limit, TASKS);
    }

    #[test]
    fn jsonp_accepts_only_function_names() {
        assert_eq!(script(None).expect("none"), None);
        let name = script(Some("jsonp=jQuery1_2.cb")).expect("a name");
        let (answer, kind) = wrap(b"{}".to_vec().into(), name);
        assert_eq!((&*answer.concat(), kind), (&b"jQuery1_2.cb({});"[..], "text/javascript"));
        for bad in ["jsonp=alert(1)//", "jsonp=", "jsonp=a%3Cb"] {
            script(Some(bad)).expect_err(bad);
        }
    }
}
