//! HTTP handlers for SUBSCRIBE and for state reads such as GET_STATE.

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::request::Parts;
use http::{Extensions, StatusCode, header};
use mezzo_access::Caller;
use mezzo_http_server::{MemoryGuard, ResponseMemory};
use mezzo_proto::v1::master::Call;
use mezzo_proto::v1::master::call::Type;

use super::Context;
use super::scheduler_http::Encoding;
use crate::view::{Read, Snapshot, View, Watch, heartbeat};

/// Returns the part of the state that a call reads, if any.
pub(crate) fn read_of(call: &Call) -> Option<Read> {
    Some(match call.r#type() {
        Type::GetState => Read::State,
        Type::GetAgents => Read::Agents,
        Type::GetFrameworks => Read::Frameworks,
        Type::GetExecutors => Read::Executors,
        Type::GetOperations => Read::Operations,
        Type::GetTasks => Read::Tasks,
        Type::GetRoles => Read::Roles,
        _ => return None,
    })
}

/// Drops all fields except `type` from a state read, GET_METRICS or SUBSCRIBE, which use no other
/// field. These calls may wait in a queue, so a client could otherwise use up memory by padding
/// them.
pub(super) fn without_unused_fields(call: Call) -> Call {
    if read_of(&call).is_some() || matches!(call.r#type(), Type::Subscribe | Type::GetMetrics) {
        Call { r#type: call.r#type, ..Call::default() }
    } else {
        call
    }
}

/// Returns a snapshot for `read`, filtered by the caller's permissions.
pub(crate) fn snapshot(view: &View, caller: &Caller, read: Read) -> Snapshot {
    let all = match read {
        Read::Roles => view.snapshot_with_roles(),
        _ => view.snapshot(),
    };
    all.seen_by(caller)
}

/// Answers a state read or SUBSCRIBE. Returns `None` for other calls.
pub(crate) async fn answer(
    context: &Context,
    caller: &Caller,
    call: &Call,
    request: &Parts,
    encoding: Encoding,
) -> Option<Result<Response, Response>> {
    if call.r#type() == Type::Subscribe {
        return Some(subscribe(context, caller, &request.extensions, encoding).await);
    }
    let read = read_of(call)?;
    let caller = caller.clone();
    let build = move |view: &View| snapshot(view, &caller, read).response(read, encoding);
    let response = context.readers.build(build);
    let send = |body| context.readers.send(body, encoding.mime(), request);
    Some(response.await.map(send))
}

/// Streams events as RecordIO until either side closes. Each record is one HTTP chunk, except for
/// very long records and large bursts.
async fn subscribe(
    context: &Context,
    caller: &Caller,
    extensions: &Extensions,
    encoding: Encoding,
) -> Result<Response, Response> {
    let (watch, mut first) = start_watch(context, caller.clone(), encoding).await?;
    // The first event contains the cluster state. For a caller with restricted permissions, that is
    // a filtered copy, which is not shared and stays in memory until the caller has read it. Count
    // the unshared chunks towards the connection's memory usage.
    let unshared_bytes = first.parts.iter().filter(|part| part.is_unique()).map(Bytes::len).sum();
    let first_memory = ResponseMemory::count(extensions, unshared_bytes);

    let heartbeat = heartbeat(encoding);
    first.parts.push(heartbeat.clone());
    let events = Events { watch, pieces: first.parts.into_iter(), heartbeat, first_memory };
    let stream = futures::stream::unfold(events, async |mut events| {
        Some((Ok::<Bytes, std::convert::Infallible>(events.next().await?), events))
    });

    let headers = [(header::CONTENT_TYPE, encoding.mime()), (header::CACHE_CONTROL, "no-store")];
    Ok((StatusCode::OK, headers, Body::from_stream(stream)).into_response())
}

/// The event stream of one operator API subscriber. Some client libraries handle an event only when
/// the next event begins. To spare them that delay, a heartbeat is sent after SUBSCRIBED (as in
/// Mesos) and after each burst of events.
struct Events {
    watch: Watch,
    pieces: std::vec::IntoIter<Bytes>,
    heartbeat: Bytes,
    /// Counts the size of the SUBSCRIBED event, which contains the whole cluster state, towards the
    /// connection's memory usage. Dropped once the event's last chunk has been sent.
    first_memory: Option<MemoryGuard>,
}

impl Events {
    /// Returns the next chunk of the response, or `None` when the stream has ended.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            if let Some(piece) = self.pieces.next() {
                return Some(piece);
            }

            drop(self.first_memory.take());
            match self.watch.records().await {
                Ok(mut records) => {
                    if records.last() != Some(&self.heartbeat) {
                        records.push(self.heartbeat.clone());
                    }
                    self.pieces = records.into_iter();
                }
                Err(reason) => {
                    self.watch.log_closing(&reason);
                    return None;
                }
            }
        }
    }
}

/// Subscribes to operator events. Returns the subscription and its first record, SUBSCRIBED.
pub(crate) async fn start_watch(
    context: &Context,
    caller: Caller,
    encoding: Encoding,
) -> Result<(Watch, crate::view::ChunkedBody), Response> {
    context
        .readers
        .build(move |view| {
            let mut watch = view.watch(&caller, encoding);
            let first = watch.subscribed();
            (watch, first)
        })
        .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::operator::decode;

    #[test]
    fn state_read_keeps_only_its_type() {
        for (kind, is_kept) in
            [("GET_STATE", false), ("SUBSCRIBE", false), ("STOP_MAINTENANCE", true)]
        {
            let body = format!(r#"{{"type":"{kind}","stop_maintenance":{{"machines":[{{}}]}}}}"#);
            let call = decode(Encoding::Json, &Bytes::from(body)).expect("valid");
            assert_eq!(
                (call.r#type().as_str_name(), call.stop_maintenance.is_some()),
                (kind, is_kept)
            );
        }
    }
}
