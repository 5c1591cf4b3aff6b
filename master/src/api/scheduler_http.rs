//! `POST /api/v1/scheduler`: the v1 HTTP scheduler API, byte for byte as Mesos clients expect it.
//!
//! The order of the checks, the status codes and the headers follow `src/master/http.cpp` of Mesos
//! 1.11. Each record of the event stream is sent as one HTTP chunk, because some clients rely on
//! that.

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::{HeaderMap, StatusCode, header};
use mezzo_access::Caller;
use mezzo_http_server::{Budget, BufferedBody, Charge, read_body};
use mezzo_master_core::Answer;
use mezzo_proto::v1::scheduler::Call;
use mezzo_proto::v1::scheduler::call::Type;
use mezzo_proto::{DecodeError, json};
use prost::Message;

use super::event_records::EventRecords;
use super::refusal::to_http;
use super::{Context, MAX_MESSAGE_BYTES, may_subscribe};
use crate::leader::handle::Subscription;

const STREAM_ID: &str = "Mesos-Stream-Id";

/// Encoding of request and response bodies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    Json,
    Protobuf,
}

impl Encoding {
    pub(crate) fn mime(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Protobuf => "application/x-protobuf",
        }
    }

    /// Returns the request's encoding, from `Content-Type`.
    pub(crate) fn of_body(headers: &HeaderMap) -> Result<Self, Response> {
        let Some(value) = headers.get(header::CONTENT_TYPE) else {
            return Err(refuse(
                StatusCode::BAD_REQUEST,
                "Expecting 'Content-Type' to be present".to_owned(),
            ));
        };

        let value = String::from_utf8_lossy(value.as_bytes());
        match value.split(';').next().unwrap_or_default().trim() {
            "application/json" => Ok(Self::Json),
            "application/x-protobuf" => Ok(Self::Protobuf),
            _ => Err(refuse(
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                format!(
                    "Expecting 'Content-Type' of application/json or application/x-protobuf, but \
                     received '{value}'"
                ),
            )),
        }
    }

    /// Returns the response's encoding, from `Accept`. JSON is preferred and the default.
    pub(crate) fn accepted(headers: &HeaderMap) -> Result<Self, Response> {
        let mut has_accept = false;
        let mut protobuf = false;
        for value in headers.get_all(header::ACCEPT) {
            has_accept = true;
            let value = String::from_utf8_lossy(value.as_bytes()).into_owned();
            for range in value.split(',') {
                match range.split(';').next().unwrap_or_default().trim() {
                    "application/json" | "*/*" | "application/*" => return Ok(Self::Json),
                    "application/x-protobuf" => protobuf = true,
                    _ => {}
                }
            }
        }

        match (has_accept, protobuf) {
            (false, _) => Ok(Self::Json),
            (true, true) => Ok(Self::Protobuf),
            (true, false) => Err(refuse(
                StatusCode::NOT_ACCEPTABLE,
                "Expecting 'Accept' to allow application/json or application/x-protobuf".to_owned(),
            )),
        }
    }
}

pub(crate) fn refuse(code: StatusCode, message: String) -> Response {
    (code, [(header::CONTENT_TYPE, "text/plain; charset=utf-8")], message).into_response()
}

/// Handles one POST request to the scheduler API.
pub(crate) async fn handle(context: Context, request: Request) -> Response {
    match answer(context, request).await {
        Ok(response) | Err(response) => response,
    }
}

async fn answer(context: Context, request: Request) -> Result<Response, Response> {
    let (parts, body) = request.into_parts();
    let principal = Caller::of(&parts.extensions).principal();
    let headers = parts.headers;
    let encoding = Encoding::of_body(&headers)?;
    let received = receive(&context, &headers, body).await?;
    let budget = context.budget.clone();
    let decoded = received.parse(move |body| decode(&budget, encoding, &body)).await;
    let (call, task_infos, charge) = decoded?;

    let handle = context.handle.charged(charge);
    let stream_name = headers.get(STREAM_ID).map(|v| String::from_utf8_lossy(v.as_bytes()));
    if call.r#type == Some(Type::Subscribe as i32) {
        let response_encoding = Encoding::accepted(&headers)?;
        if stream_name.is_some() {
            return Err(refuse(
                StatusCode::BAD_REQUEST,
                "Subscribe calls should not include the 'Mesos-Stream-Id' header".to_owned(),
            ));
        }
        may_subscribe(&context.store, &call).map_err(|shortage| unavailable(&shortage))?;
        let subscription =
            handle.subscribe(call, principal).await.map_err(|gone| unavailable(&gone))?;
        return Ok(event_stream_response(subscription, response_encoding));
    }

    // Mesos checks `Accept` for RECONCILE_OPERATIONS too, although the response to that call has no
    // body.
    if call.r#type == Some(Type::ReconcileOperations as i32) {
        Encoding::accepted(&headers)?;
    }

    let result = handle
        .call_by_stream_name(stream_name.as_deref(), principal.as_deref(), call, task_infos)
        .await
        .map_err(|gone| unavailable(&gone))?;
    match result {
        Ok(Answer::Done) => Ok(StatusCode::OK.into_response()),
        Ok(_) => Ok(StatusCode::ACCEPTED.into_response()),
        Err(refusal) => Err(to_http(refusal)),
    }
}

pub(crate) fn unavailable(error: &dyn std::error::Error) -> Response {
    refuse(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

/// Reads the body of a call.
pub(crate) async fn receive(
    context: &Context,
    headers: &HeaderMap,
    body: Body,
) -> Result<BufferedBody, Response> {
    let read = read_body(headers, body, MAX_MESSAGE_BYTES, &context.limits, &context.budget);
    read.await.map_err(|refusal| refuse(refusal.status(), refusal.to_string()))
}

/// Decodes and validates a call. Returns the call, the original bytes of its tasks, and its share
/// of the memory budget. Keep that share for as long as the call is in memory.
fn decode(
    budget: &Budget,
    encoding: Encoding,
    bytes: &Bytes,
) -> Result<(Call, Vec<Bytes>, Charge), Response> {
    let parse_error = |error: &dyn std::error::Error| {
        let message = format!("Failed to parse body into scheduler::Call: {error}");
        refuse(StatusCode::BAD_REQUEST, message)
    };

    let decoded = match encoding {
        Encoding::Json => {
            let call = json::from_slice::<Call>(bytes).map_err(|error| parse_error(&error))?;
            let charge = budget.charge(mezzo_proto::memory_of(&call));
            (call, Vec::new(), charge.map_err(|error| unavailable(&error))?)
        }
        Encoding::Protobuf => {
            let size =
                mezzo_proto::decoded_size::<Call>(bytes).map_err(|error| parse_error(&error))?;
            let charge = budget.charge(size).map_err(|error| unavailable(&error))?;
            let (call, tasks) = decode_protobuf(bytes).map_err(|error| parse_error(&error))?;
            (call, tasks, charge)
        }
    };

    mezzo_master_core::validation::scheduler_call(&decoded.0).map_err(to_http)?;
    Ok(decoded)
}

/// Decodes a call, and returns it with the original bytes of its tasks. Both are copies: a slice of
/// `bytes`, such as the `data` of an executor, would keep the whole request in memory for as long
/// as the master stores or queues the slice.
pub(super) fn decode_protobuf(bytes: &Bytes) -> Result<(Call, Vec<Bytes>), DecodeError> {
    let call = Call::decode(&bytes[..])?;
    let tasks = mezzo_proto::raw::task_infos(bytes)?;
    Ok((call, tasks.iter().map(|task| Bytes::copy_from_slice(task)).collect()))
}

/// Builds the response to SUBSCRIBE: a RecordIO stream of events, with one HTTP chunk per record,
/// until either side closes.
fn event_stream_response(subscription: Subscription, encoding: Encoding) -> Response {
    let name = subscription.name.clone();
    let records =
        EventRecords::new(subscription, |subscription| &mut subscription.events, encoding);
    let records = futures::stream::unfold(records, async |mut records| {
        Some((Ok::<Bytes, std::convert::Infallible>(records.next().await?), records))
    });

    let headers = [
        (header::CONTENT_TYPE.as_str(), encoding.mime().to_owned()),
        (STREAM_ID, name),
        (header::CACHE_CONTROL.as_str(), "no-store".to_owned()),
    ];
    (StatusCode::OK, headers, Body::from_stream(records)).into_response()
}

#[cfg(test)]
mod tests {
    use mezzo_proto::v1::TaskInfo;
    use mezzo_proto::v1::offer::{Operation, operation};
    use mezzo_proto::v1::scheduler::call;

    use super::*;

    /// Returns an ACCEPT with one task that has `data`.
    fn accept(data: Vec<u8>) -> Call {
        let task = TaskInfo { data: Some(data.into()), ..TaskInfo::default() };
        let launch = Some(operation::Launch { task_infos: vec![task] });
        let operations = vec![Operation { launch, ..Operation::default() }];
        Call {
            accept: Some(call::Accept { operations, ..call::Accept::default() }),
            ..Call::default()
        }
    }

    /// Regression test: the decoded `data` field shared the request's buffer. A single byte of
    /// `data` could therefore keep a whole request in memory, even a request that was padded to
    /// 64 MiB with unknown fields.
    #[test]
    fn decoded_call_does_not_keep_request_in_memory() {
        let request = Bytes::from(accept(vec![7]).encode_to_vec());
        let (call, tasks) = decode_protobuf(&request).expect("valid");
        assert!(request.is_unique());
        assert_eq!((call, tasks.len()), (accept(vec![7]), 1));
    }

    #[test]
    fn json_call_needs_memory_of_budget() {
        let request = Bytes::from(json::to_vec(&accept(vec![7; 100_000])));
        let refused = decode(&Budget::new(0), Encoding::Json, &request).expect_err("no memory");
        assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
    }
}
