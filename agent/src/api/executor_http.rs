//! `POST /api/v1/executor`: the v1 HTTP executor API, byte for byte as Mesos' executors expect it.
//!
//! The order of request checks, the status codes and the error texts follow `src/slave/http.cpp` of
//! Mesos 1.11. Each RecordIO record of the event stream is sent as one HTTP chunk, because some
//! clients rely on that.

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::StreamExt;
use http::{StatusCode, header};
use mezzo_access::{ConnectionPrincipal, discard};
use mezzo_agent_core::{ExecutorRefusal, validate_call};
use mezzo_proto::recordio;
use mezzo_proto::v1::executor::{Call, call};

use super::encoding::{Encoding, HttpError};
use super::{Context, MAX_EXECUTOR_BYTES, executor};
use crate::event_loop::executors::{DispatchError, Subscription};

/// Answers one POST.
pub(super) async fn handle(context: Context, request: Request) -> Response {
    answer(context, request).await.unwrap_or_else(IntoResponse::into_response)
}

async fn answer(context: Context, request: Request) -> Result<Response, HttpError> {
    let (parts, body) = request.into_parts();
    let authorization = parts.headers.get(header::AUTHORIZATION);
    let claims = match executor::authenticate(&context, authorization) {
        Ok(claims) => claims,
        Err(error) => {
            discard(body).await;
            return Err(error);
        }
    };

    let encoding = Encoding::of_body(&parts.headers)?;
    let (call, _charge): (Call, _) =
        encoding.read_call(&context, &parts.headers, body, MAX_EXECUTOR_BYTES).await?;
    validate_call(&call).map_err(|error| HttpError::bad_request(error.to_string()))?;
    let container = executor::check_claims(claims.as_ref(), &call)?;
    ConnectionPrincipal::record(&parts.extensions, &call.framework_id.value);

    if call.r#type == Some(call::Type::Subscribe as i32) {
        let response_encoding = Encoding::accepted(&parts.headers)?;
        let subscription =
            context.executors.subscribe(call, container).await.map_err(unavailable)?;
        return Ok(event_stream_response(
            subscription.map_err(refusal_to_http_error)?,
            response_encoding,
        ));
    }

    let outcome = context.executors.call(call, container).await.map_err(unavailable)?;
    outcome.map_err(refusal_to_http_error)?;
    Ok(StatusCode::ACCEPTED.into_response())
}

fn unavailable(error: DispatchError) -> HttpError {
    HttpError { code: StatusCode::SERVICE_UNAVAILABLE, message: error.to_string() }
}

fn refusal_to_http_error(refusal: ExecutorRefusal) -> HttpError {
    let code = StatusCode::from_u16(refusal.http_code()).unwrap_or(StatusCode::BAD_REQUEST);
    HttpError { code, message: refusal.to_string() }
}

/// Builds the streaming response to SUBSCRIBE. The body contains the events in RecordIO framing,
/// one record per HTTP chunk. The body ends when the agent or the executor closes the subscription.
fn event_stream_response(subscription: Subscription, encoding: Encoding) -> Response {
    let records = executor::events(subscription).map(move |event| {
        Ok::<Bytes, std::convert::Infallible>(recordio::encode(&executor::encode(&event, encoding)))
    });
    let headers = [
        (header::CONTENT_TYPE, encoding.mime().to_owned()),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    (StatusCode::OK, headers, Body::from_stream(records)).into_response()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use mezzo_access::ExecutorTokens;

    use super::*;
    use crate::view::View;

    /// Simulates an attack: peers without a token send large request bodies to fill the agent's
    /// memory budget.
    #[tokio::test]
    async fn rejects_call_without_token_before_reading_its_body() {
        let tokens = Some(ExecutorTokens::new(b"secret"));
        let context = Context { tokens, ..Context::idle(View::default()) };
        let endless = Body::from_stream(futures::stream::pending::<std::io::Result<Bytes>>());
        let request = http::Request::post("/").header(header::CONTENT_TYPE, "application/json");
        let response = handle(context, request.body(endless).unwrap()).now_or_never();
        assert_eq!(
            response.expect("the response should be immediate").status(),
            StatusCode::UNAUTHORIZED
        );
    }
}
