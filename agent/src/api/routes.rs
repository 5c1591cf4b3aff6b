//! Routes requests as libprocess does: ignores a `/slave(1)` prefix and trailing slashes, and
//! matches the longest known prefix.

use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use http::{Method, StatusCode, header};
use mezzo_access::{Caller, known_endpoint};
use mezzo_authorization::Action;
use mezzo_http_server::{SMALL_MESSAGE_BYTES, attach_messages, detach_messages};
use mezzo_proto::v1::agent::built_images_server::BuiltImagesServer;
use mezzo_proto::v1::agent::images_server::ImagesServer;
use mezzo_proto::v1::agent::logs_server::LogsServer;
use mezzo_proto::v1::agent::operator_server::OperatorServer;
use mezzo_proto::v1::agent::sessions_server::SessionsServer;
use mezzo_proto::v1::agent::volumes_server::VolumesServer;
use mezzo_proto::v1::plugins_server::PluginsServer;
use mezzo_telemetry::Metrics;

use super::browse::json_text_response;
use super::encoding::HttpError;
use super::executor_service::ExecutorService;
use super::metrics::scrape;
use super::statistics::run_blocking;
use super::{
    Context, MAX_MESSAGE_BYTES, accept_executor_tokens, browse, built_images, executor_grpc,
    executor_http, images_grpc, kept_blobs, logging, logs_grpc, operator, operator_grpc, state,
    statistics,
};

/// Endpoints that need the `get_endpoints` permission: the same as in Mesos, plus the Prometheus
/// metrics.
pub(crate) const GUARDED_ENDPOINTS: &[&str] = &[
    "/containers",
    "/files/debug",
    "/logging/toggle",
    "/metrics",
    "/metrics/snapshot",
    "/monitor/statistics",
];

/// Read-only endpoints. They accept any HTTP method.
const READ_ONLY_ENDPOINTS: [&str; 11] = [
    "/health",
    "/version",
    "/metrics/snapshot",
    "/state",
    "/containers",
    "/monitor/statistics",
    "/flags",
    "/files/browse",
    "/files/read",
    "/files/download",
    "/files/debug",
];

/// The descriptors for gRPC reflection are invalid, which indicates a broken build.
#[derive(Debug, thiserror::Error)]
#[error("could not set up gRPC reflection")]
pub struct RoutesError(#[from] tonic_reflection::server::Error);

/// Builds the router for all of the agent's HTTP and gRPC endpoints.
pub(crate) async fn router(context: Context) -> Result<axum::Router, RoutesError> {
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(mezzo_proto::FILE_DESCRIPTOR_SET)
        .build_v1()?
        .max_decoding_message_size(SMALL_MESSAGE_BYTES);
    let (health, health_service) = tonic_health::server::health_reporter();
    let operator = OperatorServer::new(operator_grpc::Api::new(context.clone()))
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(usize::MAX);
    let plugins = PluginsServer::new(context.plugins.clone());
    health.set_serving::<OperatorServer<operator_grpc::Api>>().await;
    let executor = ExecutorService::new(executor_grpc::Api::new(context.clone()));
    health.set_serving::<ExecutorService>().await;
    let images = ImagesServer::new(images_grpc::Api(context.images.clone()));
    let built_images = BuiltImagesServer::new(built_images::Api {
        kept: context.kept.clone(),
        files: context.files.clone(),
    });
    let logs = LogsServer::new(logs_grpc::Api(context.clone()));

    let mut routes = tonic::service::Routes::new(operator)
        .add_service(images)
        .add_service(built_images.max_decoding_message_size(built_images::REQUEST_BYTES_MAX))
        .add_service(logs)
        .add_service(executor)
        .add_service(reflection)
        .add_service(plugins.max_decoding_message_size(SMALL_MESSAGE_BYTES))
        .add_service(health_service.max_decoding_message_size(SMALL_MESSAGE_BYTES));
    if let Some(containers) = context.containers.clone() {
        routes = routes.add_service(SessionsServer::new(containers));
    }
    if let Some(volumes) = context.volumes.clone().map(VolumesServer::new) {
        routes = routes
            .add_service(volumes.max_decoding_message_size(super::volumes::REQUEST_BYTES_MAX));
    }

    Ok(grpc_router(routes).fallback_service(axum::routing::any(dispatch).with_state(context)))
}

/// Builds a router that has only the executor API and the calls for nested containers.
pub(crate) fn executor_router(context: Context) -> axum::Router {
    let executor = ExecutorService::new(executor_grpc::Api::new(context.clone()));
    let router = grpc_router(tonic::service::Routes::new(executor))
        .fallback_service(axum::routing::any(dispatch_executor).with_state(context.clone()));
    accept_executor_tokens(router, context)
}

fn grpc_router(routes: tonic::service::Routes) -> axum::Router {
    routes
        .prepare()
        .into_axum_router()
        .layer(axum::middleware::map_request(detach_messages))
        .layer(axum::middleware::map_response(attach_messages))
        .with_state(())
}

async fn dispatch_executor(State(context): State<Context>, request: Request) -> Response {
    if !is_under(endpoint(request.uri().path()), "/api/v1/executor") {
        let message = "a task can use only /api/v1/executor here, and /api/v1 with its token\n";
        return (StatusCode::NOT_FOUND, message).into_response();
    }
    match request.method() {
        &Method::POST => executor_http::handle(context, request).await,
        other => not_allowed(other),
    }
}

async fn dispatch(State(context): State<Context>, request: Request) -> Response {
    let full_path = request.uri().path().trim_end_matches('/').to_owned();
    let path = endpoint(&full_path);
    let query = request.uri().query().map(str::to_owned);
    let caller = Caller::of(request.extensions());
    let json = |text: String| {
        json_text_response(query.as_deref(), text).unwrap_or_else(IntoResponse::into_response)
    };

    match path {
        "/health" => health(&context),
        "/version" => json(operator::version_json()),
        "/metrics" => {
            let content_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
            let metrics = context.metrics.clone();
            // Rendering the metrics reads the cgroup files of all tasks, so run it on a blocking
            // thread.
            match run_blocking(move || metrics.render_prometheus()).await {
                Ok(text) => ([(header::CONTENT_TYPE, content_type)], text).into_response(),
                Err(error) => error.into_response(),
            }
        }
        "/state" => state::answer(&context, caller, query).await,
        "/containers" => statistics::containers_json(&context, &caller, query.as_deref()).await,
        "/monitor/statistics" => {
            statistics::statistics_json(&context, &caller, query.as_deref()).await
        }
        "/logging/toggle" => logging::toggle(&caller, query.as_deref()),
        "/flags" => match caller.check(Action::ViewFlags, None) {
            Ok(()) => json(flags(&context)),
            Err(denied) => HttpError::from(denied).into_response(),
        },
        "/metrics/snapshot" => match scrape(&context, Metrics::render_snapshot).await {
            Ok(text) => json(text),
            Err(error) => error.into_response(),
        },
        _ if is_under(path, "/api/v1/executor") => dispatch_executor(State(context), request).await,
        _ if is_under(path, "/api/v1/resource_provider") => {
            let message = format!("'{full_path}' is not served by this version of Mezzo\n");
            (StatusCode::NOT_IMPLEMENTED, message).into_response()
        }
        _ if is_under(path, "/api/v1") => match request.method() {
            &Method::POST => operator::handle(context, request).await,
            other => not_allowed(other),
        },
        _ if is_under(path, "/files") => browse::handle(&context.files, &caller, path, query).await,
        _ if is_under(path, "/v2") && matches!(*request.method(), Method::GET | Method::HEAD) => {
            let headers = request.into_parts().0.headers;
            kept_blobs::serve(&context, &caller, path, &headers).await.into_response()
        }
        _ => {
            let message = format!(
                "no endpoint at '{}'; this is a Mezzo agent: try GET /state, /health or /metrics\n",
                request.uri().path()
            );
            (StatusCode::NOT_FOUND, message).into_response()
        }
    }
}

/// Answers `/health`. The body reports a full or slow disk. The status is 200 even then, because a
/// restart would not help.
fn health(context: &Context) -> Response {
    let shortage = context.store.check_disk_space().err().map(|shortage| format!("{shortage}\n"));
    let slowness = context.store.slowness().map(|slowness| format!("{slowness}\n"));
    let body = Vec::from_iter(shortage.into_iter().chain(slowness)).concat();
    (StatusCode::OK, body).into_response()
}

/// Returns the body of `/flags`: the name and value of every flag that is set.
fn flags(context: &Context) -> String {
    let flags = context
        .flags
        .iter()
        .map(|flag| (flag.name.clone(), flag.value.clone().unwrap_or_default()));
    let flags: std::collections::BTreeMap<String, String> = flags.collect();
    serde_json::json!({ "flags": flags }).to_string()
}

/// Returns the endpoint for a path. As in libprocess, the prefix `/slave(1)` is optional.
pub(crate) fn endpoint(path: &str) -> &str {
    let path = match path.strip_prefix("/slave(").and_then(|rest| rest.split_once(')')) {
        Some(("1", rest)) if rest.is_empty() || rest.starts_with('/') => rest,
        // Mesos' v1 executor library takes the prefix from `MESOS_SLAVE_PID`, which has a token
        // under `--allow-v0`.
        Some((_, rest @ "/api/v1/executor")) => rest,
        _ => path,
    };
    known_endpoint(&READ_ONLY_ENDPOINTS, path).unwrap_or(path)
}

pub(crate) fn is_under(path: &str, prefix: &str) -> bool {
    path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn not_allowed(method: &Method) -> Response {
    let message = format!("Expecting one of {{ 'POST' }}, but received '{method}'");
    (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "POST")], message).into_response()
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use tower::ServiceExt;

    use super::*;
    use crate::view::View;

    async fn router() -> axum::Router {
        let context = Context::idle(View::default());
        context.metrics.counter("slave/tasks_finished").inc();
        let router = super::router(context).await.unwrap();
        Caller::add_middleware(router, Default::default(), endpoint, GUARDED_ENDPOINTS)
    }

    async fn send_request(
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> (u16, String) {
        let mut request = http::Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Body::from(body.to_owned())).unwrap();
        let response = router().await.oneshot(request).await.unwrap();
        let code = response.status().as_u16();
        let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
        (code, String::from_utf8_lossy(&body).into_owned())
    }

    const JSON: (&str, &str) = ("Content-Type", "application/json");

    #[tokio::test]
    async fn serves_endpoints_with_and_without_slave_prefix() {
        for prefix in ["", "/slave(1)"] {
            let get =
                async |path: &str| send_request("GET", &format!("{prefix}{path}"), &[], "").await;
            assert_eq!(get("/health").await, (200, String::new()));
            assert!(get("/version").await.1.contains(r#""version":"1.11.0""#));
            assert!(get("/metrics/snapshot").await.1.contains(r#""slave/tasks_finished":1"#));
            assert!(get("/metrics").await.1.contains("mezzo_slave_tasks_finished_total 1"));
            assert!(
                get("/state").await.1.contains(r#""start_time":12.5,"id":"","pid":"slave(1)@"#)
            );
            assert_eq!(get("/containers").await, (200, "[]".into()));
            assert_eq!(get("/monitor/statistics").await, (200, "[]".into()));
            assert_eq!(get("/nowhere").await.0, 404);
            assert_eq!(get("/api/v1").await.0, 405);
        }
    }

    #[tokio::test]
    async fn root_path_suggests_endpoints() {
        let (code, body) = send_request("GET", "/", &[], "").await;
        assert_eq!(code, 404);
        assert!(body.contains("no endpoint at '/'") && body.contains("try GET /state"), "{body}");
    }

    #[tokio::test]
    async fn serves_jsonp_on_request() {
        for path in [
            "/version",
            "/flags",
            "/metrics/snapshot",
            "/state",
            "/containers",
            "/monitor/statistics",
            "/files/debug",
        ] {
            let get = |query: &str| {
                let request = http::Request::builder().uri(format!("{path}{query}"));
                request.body(Body::empty()).unwrap()
            };
            let content_type =
                |response: &Response| response.headers()[header::CONTENT_TYPE].clone();

            let plain = router().await.oneshot(get("")).await.unwrap();
            assert_eq!(content_type(&plain), "application/json", "{path}");

            let script = router().await.oneshot(get("?jsonp=show")).await.unwrap();
            assert_eq!(content_type(&script), "text/javascript", "{path}");
            let script = to_bytes(script.into_body(), 1 << 20).await.unwrap();
            assert!(script.starts_with(b"show(") && script.ends_with(b");"), "{path}");

            let bad = router().await.oneshot(get("?jsonp=alert(1)")).await.unwrap();
            assert_eq!(bad.status(), StatusCode::BAD_REQUEST, "{path}");
        }

        let get = async |path: &str| send_request("GET", path, &[], "").await;
        assert_eq!(get("/containers?executor_id=e").await.0, 400);
        assert_eq!(get("/monitor/statistics?executor_id=e").await.0, 200);
    }

    #[tokio::test]
    async fn logging_toggle_behaves_like_operator_call() {
        let get = async |query: &str| {
            send_request("GET", &format!("/logging/toggle{query}"), &[], "").await
        };
        assert_eq!(get("").await, (200, "0\n".into()));
        let missing_duration = (400, "Expecting 'duration=value' in query.\n".into());
        assert_eq!(get("?level=1").await, missing_duration);
        // Setting the level fails with 501, because tests do not initialize logging.
        assert_eq!(get("?level=1&duration=5secs").await.0, 501);
    }

    #[tokio::test]
    async fn executor_calls_are_checked_in_mesos_order() {
        let call = async |headers: &[(&str, &str)], body: &str| {
            send_request("POST", "/slave(1)/api/v1/executor", headers, body).await
        };

        assert_eq!(send_request("GET", "/api/v1/executor", &[], "").await.0, 405);
        assert_eq!(call(&[], "{}").await.0, 400);
        assert_eq!(call(&[("Content-Type", "text/plain")], "{}").await.0, 415);
        assert_eq!(call(&[JSON], "{").await.0, 400);

        let ids = r#""framework_id":{"value":"f"},"executor_id":{"value":"e"}"#;
        let missing_type = call(&[JSON], &format!("{{{ids}}}")).await;
        let message = "Failed to validate Executor::Call: Expecting 'type' to be present";
        assert_eq!(missing_type, (400, message.into()));

        let subscribe = format!(r#"{{{ids},"type":"SUBSCRIBE","subscribe":{{}}}}"#);
        assert_eq!(call(&[JSON, ("Accept", "text/html")], &subscribe).await.0, 406);
        // The call is valid, but fails with 503 because this test runs no event loop to receive it.
        assert_eq!(call(&[JSON], &subscribe).await, (503, "the agent is shutting down".into()));
    }

    #[tokio::test]
    async fn answers_valid_operator_calls_and_rejects_invalid_calls() {
        let call = async |headers: &[(&str, &str)], body: &str| {
            send_request("POST", "/api/v1/", headers, body).await
        };

        let health = call(&[JSON], r#"{"type":"GET_HEALTH"}"#).await;
        assert_eq!(health, (200, r#"{"type":"GET_HEALTH","get_health":{"healthy":true}}"#.into()));

        assert_eq!(call(&[], "{}").await.0, 400);
        assert_eq!(call(&[("Content-Type", "text/plain")], "{}").await.0, 415);
        assert_eq!(call(&[JSON], "{").await.0, 400);
        assert_eq!(call(&[JSON], "{}").await, (400, "Expecting 'type' to be present".into()));
        assert_eq!(call(&[JSON, ("Accept", "text/html")], r#"{"type":"GET_HEALTH"}"#).await.0, 406);
        let unsupported = call(&[JSON], r#"{"type":"MARK_RESOURCE_PROVIDER_GONE"}"#).await;
        assert_eq!(unsupported.0, 501, "{}", unsupported.1);
    }
}
