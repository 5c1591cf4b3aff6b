//! Endpoints that a follower serves itself: its own health, version and metrics.

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use mezzo_store::Store;
use mezzo_telemetry::Metrics;

use super::endpoints::json_or_jsonp;
use super::operator::version_json;
use super::routes::{endpoint, health, open_metrics};

/// Answers the request if it does not need the leader.
pub(crate) fn answer(metrics: &Metrics, store: &Store, request: &Request) -> Option<Response> {
    let path = request.uri().path().trim_end_matches('/');
    let json =
        |body: String| json_or_jsonp(body, request.uri().query()).unwrap_or_else(|refusal| refusal);
    Some(match endpoint(path) {
        "/health" => health(store),
        "/version" => json(version_json().to_string()),
        "/metrics" => open_metrics(metrics.render_prometheus()),
        "/metrics/snapshot" => json(metrics.render_snapshot()),
        "" => (
            StatusCode::OK,
            "this master is not the leader; /redirect leads to the leading master\n",
        )
            .into_response(),
        _ => return None,
    })
}

/// Returns whether the path is `/redirect`, which asks for the leader's address.
pub(crate) fn is_redirect(path: &str) -> bool {
    endpoint(path.trim_end_matches('/')) == "/redirect"
}
