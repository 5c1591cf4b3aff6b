//! `POST /api/v1`: the operator API over HTTP, and the call handling that gRPC shares.

use std::time::Duration;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use mezzo_access::{AuditGuard, Caller};
use mezzo_authorization::Action;
use mezzo_proto::json;
use mezzo_proto::v1;
use mezzo_proto::v1::agent::call::{SetLoggingLevel, Type};
use mezzo_proto::v1::agent::response::{
    self, GetAgent, GetFlags, GetHealth, GetLoggingLevel, GetMetrics, GetOperations,
    GetResourceProviders, GetState, GetVersion, ListFiles, ReadFile,
};
use mezzo_proto::v1::agent::{Call, Response as OperatorResponse};
use mezzo_telemetry::{Metrics, Verbosity};
use prost::Message;

use super::encoding::{Encoding, HttpError};
use super::metrics::scrape;
use super::{Context, MAX_MESSAGE_BYTES, MESOS_VERSION, containers, images, statistics};
use crate::view::Viewer;

/// Returns the body of `/version`: the Mesos API version and Mezzo's own version.
pub(super) fn version_json() -> String {
    let mezzo_version = env!("CARGO_PKG_VERSION");
    format!(r#"{{"version":"{MESOS_VERSION}","mezzo_version":"{mezzo_version}"}}"#)
}

/// Answers one POST.
pub(super) async fn handle(context: Context, request: Request) -> Response {
    answer(context, request).await.unwrap_or_else(IntoResponse::into_response)
}

async fn answer(context: Context, request: Request) -> Result<Response, HttpError> {
    let (parts, body) = request.into_parts();
    if containers::is_input_stream(&parts.headers) {
        return context.containers()?.receive_input(&parts, body, context.limits.body).await;
    }

    let encoding = Encoding::of_body(&parts.headers)?;
    let (call, _charge): (Call, _) =
        encoding.read_call(&context, &parts.headers, body, MAX_MESSAGE_BYTES).await?;

    // Reject unimplemented calls before checking the `Accept` header, as Mesos does.
    if let Some(error) = not_implemented(&call) {
        return Err(error);
    }
    if let Some(containers) = &context.containers {
        containers.check_call_in_scope(call.r#type())?;
    }

    let caller = Caller::of(&parts.extensions);
    if matches!(call.r#type(), Type::LaunchNestedContainerSession | Type::AttachContainerOutput) {
        return context.containers()?.send_output(&caller, &parts.headers, call).await;
    }

    let response_encoding = Encoding::accepted(&parts.headers)?;
    let encode = move |response: OperatorResponse| {
        if response == OperatorResponse::default() {
            return None;
        }
        Some(match response_encoding {
            Encoding::Json => json::to_vec(&response),
            Encoding::Protobuf => response.encode_to_vec(),
        })
    };
    let Some(body) = invoke(&context, &caller, call, encode).await? else {
        return Ok(StatusCode::OK.into_response());
    };
    Ok(([(header::CONTENT_TYPE, response_encoding.mime())], body).into_response())
}

/// Carries out a call, and passes the response to `render`. If the response grows with the number
/// of tasks or operations, the call and `render` run on a blocking thread, with limited
/// concurrency.
pub(super) async fn invoke<T: Send + 'static>(
    context: &Context,
    caller: &Caller,
    call: Call,
    render: impl FnOnce(OperatorResponse) -> T + Send + 'static,
) -> Result<T, HttpError> {
    let kind = call.r#type();
    let fill: fn(&Viewer<'_>, &mut OperatorResponse) = match kind {
        Type::GetTasks => |view, response| response.get_tasks = Some(view.tasks()),
        Type::GetExecutors => |view, response| response.get_executors = Some(view.executors()),
        Type::GetFrameworks => |view, response| response.get_frameworks = Some(view.frameworks()),
        Type::GetOperations => |view, response| {
            response.get_operations = Some(GetOperations { operations: view.operations() });
        },
        Type::GetState => |view, response| {
            response.get_state = Some(GetState {
                get_tasks: Some(view.tasks()),
                get_executors: Some(view.executors()),
                get_frameworks: Some(view.frameworks()),
            });
        },
        Type::GetContainers => {
            let _charge = context.charge(&call)?;
            let launched =
                containers::list(context, caller, call.get_containers.unwrap_or_default()).await?;
            let respond = move |mut containers: response::GetContainers| {
                containers.containers.extend(launched);
                render(OperatorResponse {
                    r#type: response_type(kind),
                    get_containers: Some(containers),
                    ..Default::default()
                })
            };
            return statistics::containers(context, caller, respond).await;
        }
        _ => {
            let _charge = context.charge(&call)?;
            return invoke_other(context, caller, &call).await.map(render);
        }
    };

    // For the calls that list state, only the call's type (`kind`) matters. Drop the rest, because
    // it could hold much memory while the request waits for a blocking thread.
    drop(call);

    let view = context.view.clone();
    let caller = caller.clone();
    let list = move || {
        let mut response = OperatorResponse { r#type: response_type(kind), ..Default::default() };
        fill(&view.seen_by(&caller), &mut response);
        render(response)
    };
    statistics::run_blocking(list).await
}

fn response_type(kind: Type) -> Option<i32> {
    response::Type::from_str_name(kind.as_str_name()).map(|kind| kind as i32)
}

/// Carries out a call other than the calls that list tasks, executors, frameworks, operations or
/// containers, which [`invoke`] handles itself.
async fn invoke_other(
    context: &Context,
    caller: &Caller,
    call: &Call,
) -> Result<OperatorResponse, HttpError> {
    let kind = call.r#type();
    let mut response = OperatorResponse::default();
    match kind {
        Type::GetHealth => {
            let healthy = context.store.check_disk_space().is_ok();
            response.get_health = Some(GetHealth { healthy });
        }
        Type::GetFlags => {
            caller.check(Action::ViewFlags, None)?;
            response.get_flags = Some(GetFlags { flags: context.flags.clone() });
        }
        Type::GetVersion => {
            let version_info =
                v1::VersionInfo { version: MESOS_VERSION.to_owned(), ..Default::default() };
            response.get_version = Some(GetVersion { version_info });
        }
        Type::GetMetrics => {
            caller.check(Action::GetEndpoints, Some("/metrics/snapshot"))?;
            let metric = |(name, value)| v1::Metric { name, value: Some(value) };
            let snapshot = scrape(context, Metrics::snapshot).await?;
            let metrics = snapshot.into_iter().map(metric).collect();
            response.get_metrics = Some(GetMetrics { metrics });
        }
        Type::ListFiles => {
            let request = call.list_files.as_ref().ok_or_else(|| missing_field("list_files"))?;
            let file_infos = context.files.list(caller, &request.path, |infos| infos).await?;
            response.list_files = Some(ListFiles { file_infos });
        }
        Type::ReadFile => {
            let request = call.read_file.as_ref().ok_or_else(|| missing_field("read_file"))?;
            let read =
                context.files.read_range(caller, &request.path, request.offset, request.length);
            let (size, data) = read.await?;
            response.read_file = Some(ReadFile { size, data });
        }
        Type::GetAgent => {
            let (drain_config, since) = context.view.drain().unzip();
            response.get_agent = Some(GetAgent {
                agent_info: context.view.seen_by(caller).agent(),
                drain_config,
                estimated_drain_start_time: since.map(|nanoseconds| v1::TimeInfo { nanoseconds }),
            });
        }
        Type::GetLoggingLevel => {
            let level = logging_level();
            response.get_logging_level = Some(GetLoggingLevel { level });
        }
        Type::SetLoggingLevel => {
            let change = call.set_logging_level.as_ref();
            set_logging_level(caller, change.ok_or_else(|| missing_field("set_logging_level"))?)?;
            return Ok(response);
        }
        Type::PruneImages => {
            let excluded =
                call.prune_images.as_ref().map(|prune| images::image_names(&prune.excluded_images));
            images::prune(&context.images, caller, excluded.unwrap_or_default()).await?;
            return Ok(response);
        }
        Type::GetResourceProviders => {
            caller.check(Action::ViewResourceProviders, None)?;
            response.get_resource_providers = Some(GetResourceProviders::default());
        }
        _ => {
            if let Some(error) = not_implemented(call) {
                return Err(error);
            }
            let call = containers::ContainerCall::parse(call)?;
            return context.containers()?.invoke(caller, call).await;
        }
    }

    response.r#type = response_type(kind);
    Ok(response)
}

/// Returns an error if the call's type is unknown or not implemented.
fn not_implemented(call: &Call) -> Option<HttpError> {
    let number = call.r#type?;
    let message = match Type::try_from(number) {
        Err(_) => format!("call type {number} is unknown"),
        Ok(
            kind @ (Type::AddResourceProviderConfig
            | Type::UpdateResourceProviderConfig
            | Type::RemoveResourceProviderConfig
            | Type::MarkResourceProviderGone),
        ) => {
            format!("call {} is not supported by this version of Mezzo", kind.as_str_name())
        }
        Ok(_) => return None,
    };
    Some(unimplemented(message))
}

/// Returns the level for GET_LOGGING_LEVEL.
pub(super) fn logging_level() -> u32 {
    Verbosity::of_this_process().map_or(0, |verbosity| verbosity.level())
}

/// Handles SET_LOGGING_LEVEL, which sets the level temporarily.
pub(super) fn set_logging_level(
    caller: &Caller,
    change: &SetLoggingLevel,
) -> Result<(), HttpError> {
    let audit_guard =
        AuditGuard::new(caller, format!("SET_LOGGING_LEVEL {}", json::to_string(change)));
    let outcome = match caller.check(Action::SetLogLevel, None) {
        Ok(()) => set_level(change),
        Err(denied) => Err(denied.into()),
    };
    audit_guard.log_outcome(&outcome.as_ref().map_err(|error| error.message.trim_end()));
    outcome
}

fn set_level(change: &SetLoggingLevel) -> Result<(), HttpError> {
    let nanoseconds = change.duration.nanoseconds;
    let nanoseconds = u64::try_from(nanoseconds).map_err(|_| {
        HttpError::bad_request(format!(
            "set_logging_level.duration is {nanoseconds} ns: it must not be negative"
        ))
    })?;

    let verbosity = Verbosity::of_this_process().ok_or_else(|| {
        unimplemented(
            "cannot set the log level: logging is not initialized in this process".to_owned(),
        )
    })?;
    verbosity.set(change.level, Duration::from_nanos(nanoseconds));
    Ok(())
}

pub(super) fn missing_field(field: &str) -> HttpError {
    HttpError::bad_request(format!("Expecting '{field}' to be present"))
}

fn unimplemented(message: String) -> HttpError {
    HttpError { code: StatusCode::NOT_IMPLEMENTED, message }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::thread;

    use axum::body::Body;
    use mezzo_agent_core::ViewChange;

    use super::*;
    use crate::view::View;

    /// Simulates an attack: a principal without permissions sends many calls such as GET_TASKS.
    /// Each call copies all tasks, which would occupy all worker threads of the async runtime.
    #[tokio::test]
    async fn builds_lists_on_blocking_threads() {
        let context = Context::idle(View::default());
        let caller = Caller::new(None, Default::default());

        for kind in [
            Type::GetState,
            Type::GetTasks,
            Type::GetExecutors,
            Type::GetFrameworks,
            Type::GetOperations,
            Type::GetContainers,
        ] {
            let call = Call { r#type: Some(kind as i32), ..Call::default() };
            let render = |response: OperatorResponse| (response.r#type(), thread::current().id());
            let (response_kind, thread) = invoke(&context, &caller, call, render).await.unwrap();
            assert_eq!(response_kind.as_str_name(), kind.as_str_name());
            assert_ne!(thread, thread::current().id(), "{kind:?}");
        }
    }

    /// Simulates an attack: a client never reads its large responses. If they counted against the
    /// memory budget for requests, the large calls of executors would fail.
    #[tokio::test]
    async fn unread_response_takes_no_memory_from_requests() {
        let view = View::default();
        let info = v1::FrameworkInfo { name: "n".repeat(700_000), ..Default::default() };
        view.apply(ViewChange::Framework("f".into(), Arc::new(info)));
        let context = Context::idle(view);

        let request = http::Request::post("/api/v1")
            .header(header::CONTENT_TYPE, "application/json")
            .extension(Caller::new(None, Default::default()))
            .body(Body::from(r#"{"type":"GET_FRAMEWORKS"}"#));
        let unread = handle(context.clone(), request.unwrap()).await;
        context.budget.charge(700_000).expect("the budget should have room for a large request");

        let body = axum::body::to_bytes(unread.into_body(), usize::MAX).await.unwrap();
        assert!(body.len() > 700_000);
    }

    /// Simulates an attack: a principal without permissions queues small calls that are huge once
    /// they are decoded.
    #[tokio::test]
    async fn counts_decoded_call_in_memory_budget() {
        let context = Context::idle(View::default());
        let caller = Caller::new(None, Default::default());
        let excluded_images = vec![v1::Image::default(); 50_000];
        let call = Call {
            r#type: Some(Type::GetContainers as i32),
            prune_images: Some(v1::agent::call::PruneImages { excluded_images }),
            ..Call::default()
        };
        let error = invoke(&context, &caller, call, drop).await.unwrap_err();
        assert_eq!(error.code, StatusCode::SERVICE_UNAVAILABLE);
    }
}
