//! Resource usage of tasks: GET_CONTAINERS, `/containers` and `/monitor/statistics` as in Mesos,
//! and the gRPC equivalent.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use mezzo_access::Caller;
use mezzo_http_server::{HeavyWork, query_value};
use mezzo_proto::json;
use mezzo_proto::v1;
use mezzo_proto::v1::agent::response::{GetContainers, get_containers};
use mezzo_proto::v1::agent::{
    StatisticsRequest, StatisticsResponse, TaskStatistics, UsageHistoryRequest,
    UsageHistoryResponse,
};
use mezzo_types::{FrameworkId, TaskId};
use serde_json::{Value, json};

use super::Context;
use super::browse::json_text_response;
use super::encoding::HttpError;
use crate::meter::{MeterTarget, Reading, Readings};
use crate::view::View;

/// Limits concurrent requests that list or measure all tasks, or look up their sandboxes.
static OVERVIEWS: HeavyWork = HeavyWork::new();

/// Runs slow work on a blocking thread, with limited concurrency.
pub(super) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, HttpError> {
    OVERVIEWS.run(work).await.map_err(|_| HttpError {
        code: StatusCode::INTERNAL_SERVER_ERROR,
        message: "the agent could not build the response; see the agent's log".to_owned(),
    })
}

/// Measures all containers that the caller may view, and passes the readings to `render`. Both
/// steps run on a blocking thread, because the task names can add up to hundreds of megabytes of
/// JSON.
async fn measure_visible<T: Send + 'static>(
    context: &Context,
    caller: &Caller,
    render: impl FnOnce(Readings) -> T + Send + 'static,
) -> Result<T, HttpError> {
    let meter = context.meter.clone();
    let view = context.view.clone();
    let caller = caller.clone();
    run_blocking(move || render(retain_visible(&view, &caller, meter.measure_all().0))).await
}

fn retain_visible(view: &View, caller: &Caller, mut readings: Readings) -> Readings {
    let viewer = view.seen_by(caller);
    readings.tasks.retain(|reading| viewer.sees_container(&reading.target));
    readings
}

/// Returns the executor id of a reading. For a command task, this is the task id.
fn executor_id(reading: &Reading) -> v1::ExecutorId {
    v1::ExecutorId { value: reading.target.task.to_string() }
}

/// Answers the operator call GET_CONTAINERS. Passes the response to `render` on a blocking thread.
pub(super) async fn containers<T: Send + 'static>(
    context: &Context,
    caller: &Caller,
    render: impl FnOnce(GetContainers) -> T + Send + 'static,
) -> Result<T, HttpError> {
    let container = |reading: Reading| get_containers::Container {
        framework_id: Some((&reading.target.framework).into()),
        executor_id: Some(executor_id(&reading)),
        executor_name: Some(reading.target.name),
        container_id: reading.target.container.to_proto(),
        container_status: reading.target.status,
        resource_statistics: Some(reading.statistics),
    };
    let respond = move |readings: Readings| {
        render(GetContainers { containers: readings.tasks.into_iter().map(container).collect() })
    };
    measure_visible(context, caller, respond).await
}

/// Handles the gRPC call `Statistics`.
pub(super) async fn task_statistics(
    context: &Context,
    caller: &Caller,
    request: StatisticsRequest,
) -> Result<StatisticsResponse, HttpError> {
    let selected_task = match (request.framework_id, request.task_id) {
        (None, None) => None,
        (Some(framework), Some(task)) => Some((FrameworkId::from(&framework), TaskId::from(&task))),
        _ => {
            let message = "Expecting 'framework_id' and 'task_id', or neither".to_owned();
            return Err(HttpError::bad_request(message));
        }
    };

    let meter = context.meter.clone();
    let (readings, mut denials) = match selected_task.clone() {
        Some(key) => {
            let (readings, denials) = run_blocking(move || meter.measure_task(&key)).await?;
            (retain_visible(&context.view, caller, readings), denials)
        }
        None => (measure_visible(context, caller, |readings| readings).await?, Vec::new()),
    };
    if let (Some((framework, task)), []) = (selected_task, readings.tasks.as_slice()) {
        return Err(HttpError {
            code: StatusCode::NOT_FOUND,
            message: format!("no task '{task}' of framework '{framework}' runs here"),
        });
    }

    let Readings { tasks, features } = readings;
    let statistics = |reading: Reading| TaskStatistics {
        framework_id: Some((&reading.target.framework).into()),
        task_id: Some((&reading.target.task).into()),
        executor_id: Some(executor_id(&reading)),
        container_id: Some(reading.target.container.to_proto()),
        kernel: reading.kernel(&features),
        name: reading.target.name,
        role: reading.target.role,
        statistics: Some(reading.statistics),
        // `denials` lists the port and device accesses that eBPF denied to the task. The list is
        // empty unless the request names a single task.
        denials: std::mem::take(&mut denials),
    };
    let tasks = tasks.into_iter().map(statistics).collect();
    Ok(StatisticsResponse { tasks, features_off: features.disabled() })
}

/// Handles the gRPC call `UsageHistory`.
pub(super) async fn usage_history(
    context: &Context,
    caller: Caller,
    request: UsageHistoryRequest,
) -> Result<UsageHistoryResponse, HttpError> {
    let UsageHistoryRequest { framework_id, task_id_prefix, container_id, current_only } = request;
    let meter = context.meter.clone();
    let view = context.view.clone();

    let read = move || {
        let viewer = view.seen_by(&caller);
        meter.usage_history(current_only, |target| {
            target.framework.as_str() == framework_id
                && target.task.as_str().starts_with(&task_id_prefix)
                && (container_id.is_empty() || target.container.to_proto().value == container_id)
                && viewer.sees_container(target)
        })
    };
    run_blocking(read).await
}

/// The query's container filter: by container, by framework, by executor, or empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Filter {
    container: Option<String>,
    framework: Option<String>,
    executor: Option<String>,
}

impl Filter {
    fn of(query: Option<&str>) -> Result<Self, HttpError> {
        let filter = Filter {
            container: query_value(query, "container_id"),
            framework: query_value(query, "framework_id"),
            executor: query_value(query, "executor_id"),
        };
        match (&filter.container, &filter.framework, &filter.executor) {
            (Some(_), None, None) | (None, Some(_), _) | (None, None, None) => Ok(filter),
            _ => Err(HttpError::bad_request(
                "Supported query parameters are container_id only, framework_id only, or \
                 executor_id and framework_id only"
                    .to_owned(),
            )),
        }
    }

    fn accepts(&self, target: &MeterTarget) -> bool {
        let id_matches =
            |wanted: &Option<String>, id: &str| wanted.as_ref().is_none_or(|wanted| wanted == id);
        id_matches(&self.container, target.container.as_str())
            && id_matches(&self.framework, target.framework.as_str())
            // For the container of an executor, the field `task` holds the executor id.
            && id_matches(&self.executor, target.task.as_str())
    }
}

/// Answers `/containers` with the usage and status of the containers that match the query.
pub(super) async fn containers_json(
    context: &Context,
    caller: &Caller,
    query: Option<&str>,
) -> Response {
    let filter = match Filter::of(query) {
        Ok(filter) => filter,
        Err(error) => return error.into_response(),
    };

    let meter = context.meter.clone();
    let render = |readings: Readings| readings_to_json(&readings, entry_with_status);
    let text = if filter == Filter::default() {
        measure_visible(context, caller, render).await
    } else {
        let view = context.view.clone();
        let caller = caller.clone();
        let measure =
            move || {
                let viewer = view.seen_by(&caller);
                render(meter.measure_matching(|target| {
                    filter.accepts(target) && viewer.sees_container(target)
                }))
            };
        run_blocking(measure).await
    };
    json_or_error(query, text)
}

/// Answers `/monitor/statistics`.
pub(super) async fn statistics_json(
    context: &Context,
    caller: &Caller,
    query: Option<&str>,
) -> Response {
    json_or_error(
        query,
        measure_visible(context, caller, |readings| readings_to_json(&readings, entry)).await,
    )
}

fn json_or_error(query: Option<&str>, text: Result<String, HttpError>) -> Response {
    text.and_then(|text| json_text_response(query, text))
        .unwrap_or_else(IntoResponse::into_response)
}

fn readings_to_json(readings: &Readings, entry: fn(&Reading) -> Value) -> String {
    Value::from_iter(readings.tasks.iter().map(entry)).to_string()
}

fn entry_with_status(reading: &Reading) -> Value {
    let mut entry = entry(reading);
    entry["container_id"] = reading.target.container.as_str().into();
    let status = reading.target.status.as_ref();
    entry["status"] = status.map_or_else(|| json!({}), |s| parse_json(&json::to_vec(s)));
    entry
}

fn entry(reading: &Reading) -> Value {
    json!({
        "executor_id": reading.target.task.as_str(),
        "executor_name": reading.target.name,
        "framework_id": reading.target.framework.as_str(),
        "source": reading.target.source,
        "statistics": parse_json(&json::to_vec(&reading.statistics)),
    })
}

/// Parses JSON that this module has just serialized.
fn parse_json(json: &[u8]) -> Value {
    serde_json::from_slice(json).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_containers_like_mesos() {
        let target = MeterTarget {
            framework: "f".into(),
            task: "e".into(),
            name: String::new(),
            source: String::new(),
            role: "*".to_owned(),
            container: "c".into(),
            user: None,
            status: None,
            cpus: 1.0,
            cpus_limit: None,
            memory_bytes: 0,
            bandwidth: None,
        };

        for (query, expected) in [
            (None, true),
            (Some("jsonp=show"), true),
            (Some("container_id=c"), true),
            (Some("container_id=zzz"), false),
            (Some("container_id="), false),
            (Some("framework_id=f"), true),
            (Some("framework_id=g"), false),
            (Some("framework_id=f&executor_id=e"), true),
            (Some("framework_id=f&executor_id=x"), false),
            (Some("framework_id=g&executor_id=e"), false),
        ] {
            assert_eq!(Filter::of(query).unwrap().accepts(&target), expected, "{query:?}");
        }

        for bad in
            ["executor_id=e", "container_id=c&framework_id=f", "container_id=c&executor_id=e"]
        {
            assert_eq!(Filter::of(Some(bad)).unwrap_err().code, StatusCode::BAD_REQUEST, "{bad}");
        }
    }
}
