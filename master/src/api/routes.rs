//! Request routing, compatible with libprocess: the prefix `/master` is optional, trailing slashes
//! are ignored, and the longest known prefix wins. For example, pymesos posts to
//! `/api/v1/operator`, which means `/api/v1`, and other clients request `/slaves/ID`.

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::{Method, StatusCode, header};
use mezzo_access::{Caller, known_endpoint};
use mezzo_http_server::{SMALL_MESSAGE_BYTES, attach_messages, detach_messages};
use mezzo_master_relay::Relay;
use mezzo_proto::internal::v1::agent_link_server::AgentLinkServer;
use mezzo_proto::internal::v1::names_server::NamesServer;
use mezzo_proto::v1::master::allocation_server::AllocationServer;
use mezzo_proto::v1::master::cluster_network_server::ClusterNetworkServer;
use mezzo_proto::v1::master::images_server::ImagesServer;
use mezzo_proto::v1::master::masters_server::MastersServer;
use mezzo_proto::v1::plugins_server::PluginsServer;
use mezzo_proto::v1::{secrets, state};
use mezzo_store::Store;
use mezzo_telemetry::Metrics;
use tonic::service::Routes;

use super::metrics::scrape;
use super::refusal::to_http;
use super::secrets::{SECRETS_GRPC_PATH, SECRETS_PATH};
use super::{
    Context, STATE_GRPC_PATH, STATE_PATH, agent_link, allocation_service, endpoints, enrollment,
    files, images, legacy_operator, masters_service, names_service, network_service, operator,
    operator_service::OperatorService, scheduler_grpc, scheduler_http,
    scheduler_service::SchedulerService, scrape_targets, unary, web,
};

/// Endpoints that require the `get_endpoints` permission: those of Mesos, plus the Prometheus
/// metrics.
pub(crate) const GUARDED_ENDPOINTS: &[&str] =
    &["/metrics/snapshot", "/metrics", "/logging/toggle", "/files/debug"];

/// Read-only endpoints, which accept any HTTP method.
const READ_ONLY_ENDPOINTS: [&str; 12] = [
    "/health",
    "/version",
    "/redirect",
    "/metrics/snapshot",
    "/state",
    "/state-summary",
    "/slaves",
    "/frameworks",
    "/tasks",
    "/roles",
    "/flags",
    "/files/debug",
];

/// Builds the routes that do not change between leadership terms: gRPC reflection. They are built
/// once at startup, because building takes milliseconds and would otherwise delay each failover.
///
/// # Errors
/// The descriptor set does not parse, which indicates a broken build.
pub(crate) fn static_routes() -> anyhow::Result<Routes> {
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(mezzo_proto::FILE_DESCRIPTOR_SET)
        .build_v1()?
        .max_decoding_message_size(SMALL_MESSAGE_BYTES);
    Ok(Routes::new(reflection))
}

/// Builds the router for all APIs of a leading master.
pub(crate) async fn router(context: Context, static_routes: Routes) -> axum::Router {
    let (health, health_service) = tonic_health::server::health_reporter();
    let scheduler = SchedulerService::new(scheduler_grpc::Api::new(context.clone()));
    let link = AgentLinkServer::new(agent_link::Api::new(context.clone()));
    let names = NamesServer::new(names_service::Api::new(context.clone()));
    let operator = OperatorService::new(context.clone());
    let masters = MastersServer::new(masters_service::Api::new(context.clone()));
    let allocation = AllocationServer::new(allocation_service::Api::new(context.clone()));
    let network = ClusterNetworkServer::new(network_service::Api::new(context.clone()));
    let images = ImagesServer::new(images::Api::new(&context));
    let plugins = PluginsServer::new(context.plugins.clone());

    health.set_serving::<SchedulerService>().await;
    health.set_serving::<OperatorService>().await;

    let routes = static_routes
        .add_service(scheduler)
        .add_service(link)
        .add_service(names.max_decoding_message_size(names_service::REQUEST_BYTES_MAX))
        .add_service(operator)
        .add_service(masters.max_decoding_message_size(SMALL_MESSAGE_BYTES))
        .add_service(allocation.max_decoding_message_size(SMALL_MESSAGE_BYTES))
        .add_service(network.max_decoding_message_size(network_service::REQUEST_BYTES_MAX))
        .add_service(images.max_decoding_message_size(images::REQUEST_BYTES_MAX))
        .add_service(plugins.max_decoding_message_size(SMALL_MESSAGE_BYTES))
        .add_service(health_service.max_decoding_message_size(SMALL_MESSAGE_BYTES));

    let relay = context.relay.clone();
    let divert = move |request: Request, next: Next| relay.clone().divert(request, next);
    let fallback = move |request: Request| dispatch(context.clone(), request);
    routes
        .prepare()
        .into_axum_router()
        .layer(axum::middleware::map_request(detach_messages))
        .layer(axum::middleware::map_response(attach_messages))
        .layer(axum::middleware::from_fn(divert))
        .fallback(fallback)
}

async fn dispatch(context: Context, request: Request) -> Response {
    let full_path = request.uri().path().trim_end_matches('/').to_owned();
    let path = endpoint(&full_path);
    match path {
        "/health" => health(&context.store),
        "/version" => json(operator::version_json().to_string(), &request),
        "/metrics" => match scrape(&context.metrics, Metrics::render_prometheus).await {
            Ok(text) => open_metrics(text),
            Err(refusal) => to_http(refusal),
        },
        "/metrics/snapshot" => match scrape(&context.metrics, Metrics::render_snapshot).await {
            Ok(text) => json(text, &request),
            Err(refusal) => to_http(refusal),
        },
        "/metrics/targets" => {
            let caller = Caller::of(request.extensions());
            Box::pin(scrape_targets::answer(&context, &caller)).await.unwrap_or_else(to_http)
        }
        "/redirect" => redirect(&context),
        // Match the full path: the rules for logins and sessions do not know the prefix `/master`.
        _ if full_path == mezzo_master_web::SOCKET_PATH => web::socket(context, request),
        STATE_PATH => {
            post(request, |request| unary::over_http::<state::Call>(context, request)).await
        }
        STATE_GRPC_PATH => {
            post(request, |request| unary::over_grpc::<state::Call>(context, request)).await
        }
        SECRETS_PATH => {
            post(request, |request| unary::over_http::<secrets::Call>(context, request)).await
        }
        SECRETS_GRPC_PATH => {
            post(request, |request| unary::over_grpc::<secrets::Call>(context, request)).await
        }
        _ if is_under(path, "/api/v1/scheduler") => {
            post(request, |request| scheduler_http::handle(context, request)).await
        }
        _ if is_under(path, "/api/v1") => {
            post(request, |request| operator::handle(context, request)).await
        }
        _ if is_under(&full_path, mezzo_enrollment::api::PREFIX) => {
            post(request, |request| enrollment::handle(context, request)).await
        }
        _ if Relay::serves(&full_path) => Box::pin(context.relay.answer(request)).await,
        _ if legacy_operator::serves(path) => {
            let path = path.to_owned();
            legacy_operator::handle(context, path, request).await
        }
        _ => {
            let (head, _) = request.into_parts();
            if let Some(response) = files::answer(path, &head) {
                return response;
            }
            if let Some(response) = endpoints::answer(&context, path, &head).await {
                return response;
            }

            let message = format!(
                "no endpoint at '{}'; this is a Mezzo master: try GET /state, /health or /metrics, or run \
                 `mezzo ps` to list the tasks\n",
                head.uri.path()
            );
            (StatusCode::NOT_FOUND, message).into_response()
        }
    }
}

/// Answers `/health`. The body reports a full or slow disk. The status is still 200, because a
/// restart would not help.
pub(super) fn health(store: &Store) -> Response {
    let shortage = store.check_disk_space().err().map(|shortage| format!("{shortage}\n"));
    let slowness = store.slowness().map(|slowness| format!("{slowness}\n"));
    let body = Vec::from_iter(shortage.into_iter().chain(slowness)).concat();
    (StatusCode::OK, body).into_response()
}

/// Normalises a path by stripping the prefix `/master`. For read-only endpoints, also strips any
/// subpath (as libprocess does) and the `.json` suffix that old tools append.
pub(crate) fn endpoint(path: &str) -> &str {
    let path = match path.strip_prefix("/master") {
        Some(rest) if rest.is_empty() || rest.starts_with('/') => rest,
        _ => path,
    };
    known_endpoint(&READ_ONLY_ENDPOINTS, path).unwrap_or(path)
}

pub(crate) fn is_under(path: &str, prefix: &str) -> bool {
    path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

async fn post<F>(request: Request, handler: impl FnOnce(Request) -> F) -> Response
where
    F: Future<Output = Response>,
{
    if request.method() == Method::POST {
        return handler(request).await;
    }
    let message = format!("Expecting one of {{ 'POST' }}, but received '{}'", request.method());
    (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "POST")], message).into_response()
}

/// Redirects to this master, which is the leader.
fn redirect(context: &Context) -> Response {
    let info = &context.master_info;
    let host = info.hostname.as_deref().unwrap_or("127.0.0.1");
    let location = format!("//{host}:{}", info.port);
    (StatusCode::TEMPORARY_REDIRECT, [(header::LOCATION, location)]).into_response()
}

fn json(text: String, request: &Request) -> Response {
    endpoints::json_or_jsonp(text, request.uri().query()).unwrap_or_else(|refusal| refusal)
}

/// Builds a response in the OpenMetrics format.
pub(super) fn open_metrics(text: String) -> Response {
    let content_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, content_type)], text).into_response()
}
