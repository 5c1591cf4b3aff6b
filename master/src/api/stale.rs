//! Stale reads from a follower: `POST /api/v1?stale`.
//!
//! The response shows the last committed state that this master received, which is what a new
//! leader would start with: the registry's agents, frameworks and tasks, without their live status.
//! Without a quorum, only stale reads work.

use axum::extract::Request;
use axum::response::Response;
use http::{HeaderValue, Method, StatusCode};
use mezzo_access::Caller;
use mezzo_http_server::query_value;

use super::Readers;
use super::operator::decode;
use super::reads::{read_of, snapshot};
use super::refusal::to_http;
use super::routes::endpoint;
use super::scheduler_http::{Encoding, refuse};

/// Response header that marks a stale read.
const STALE_HEADER: &str = "mezzo-stale";
/// Maximum request size; read calls are small.
const BODY_BYTES_MAX: usize = 64 * 1024;

/// Returns whether the request asks for a stale read.
pub(crate) fn is_requested(request: &Request) -> bool {
    let path = request.uri().path().trim_end_matches('/');
    request.method() == Method::POST
        && endpoint(path) == "/api/v1"
        && query_value(request.uri().query(), "stale").is_some_and(|value| value != "false")
}

/// Answers state reads. Rejects other calls, which need the leader.
pub(crate) async fn answer(readers: &Readers, request: Request) -> Response {
    match answer_or_refuse(readers, request).await {
        Ok(response) | Err(response) => response,
    }
}

async fn answer_or_refuse(readers: &Readers, request: Request) -> Result<Response, Response> {
    let (parts, body) = request.into_parts();
    let encoding = Encoding::of_body(&parts.headers)?;
    let response_encoding = Encoding::accepted(&parts.headers)?;

    let bad_request = |message: String| refuse(StatusCode::BAD_REQUEST, message);
    let body = axum::body::to_bytes(body, BODY_BYTES_MAX).await;
    let body = body.map_err(|error| bad_request(format!("Failed to read the body: {error}")))?;
    let call = decode(encoding, &body).map_err(to_http)?;
    let Some(read) = read_of(&call) else {
        return Err(bad_request(format!(
            "call {} needs the leader and cannot be a stale read; omit the query parameter \
             `stale` to be redirected to the leader",
            call.r#type().as_str_name()
        )));
    };

    let caller = Caller::of(&parts.extensions);
    let build = move |view: &_| snapshot(view, &caller, read).response(read, response_encoding);
    let response_body = readers.build_unconfirmed(build).await?;
    let mut response = readers.send(response_body, response_encoding.mime(), &parts);
    response.headers_mut().insert(STALE_HEADER, HeaderValue::from_static("true"));
    Ok(response)
}
