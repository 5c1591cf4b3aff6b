//! Builds successful responses.

use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_TYPE, LOCATION, WARNING};
use http::{HeaderValue, StatusCode};
use mezzo_apps_core::Plan;
use serde::Serialize;

use crate::json::Lazy;
use crate::view::StartedDeployment;

pub(crate) const EVENT_STREAM: &str = "text/event-stream";

pub(crate) fn json(value: &impl Serialize) -> Response {
    match serde_json::to_vec(value) {
        Ok(body) => ([(CONTENT_TYPE, "application/json")], body).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Returns `[items]`.
pub(super) fn array(items: impl Iterator<Item: Serialize>) -> Response {
    json(&Lazy::new(items))
}

pub(super) fn deployment(plan: &Plan) -> Response {
    with_deployment(plan, &StartedDeployment::new(plan))
}

pub(super) fn with_deployment(plan: &Plan, body: &impl Serialize) -> Response {
    let mut response =
        ([("marathon-deployment-id", plan.id.to_string())], json(body)).into_response();
    // Some of Marathon's clients refuse unknown fields in the body, and proxies limit the size of
    // the headers.
    if let Some(warning) = plan.warnings.first()
        && let Ok(value) = HeaderValue::try_from(format!("299 - {warning:?}"))
    {
        response.headers_mut().insert(WARNING, value);
    }
    response
}

pub(super) fn created(location: String, response: Response) -> Response {
    (StatusCode::CREATED, [(LOCATION, location)], response).into_response()
}
