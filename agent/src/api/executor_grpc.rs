//! The executor API over gRPC. It has the same calls as the HTTP API, on one bidirectional stream;
//! each call gets a result.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{Stream, StreamExt};
use http::header::AUTHORIZATION;
use mezzo_access::{ConnectionPrincipal, ExecutorClaims};
use mezzo_agent_core::{ExecutorAnswer, ExecutorRefusal, validate_call};
use mezzo_http_server::{BufferedBody, MemoryGuard, Messages, QueuedErrors, send_messages};
use mezzo_proto::grpc::decode;
use mezzo_proto::v1::executor::{Call, CallResult, ConnectRequest, call};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::encoding::Encoding;
use super::{Context, MAX_EXECUTOR_BYTES, executor};

/// Maximum number of call results that are queued for one executor. When the queue is full, the
/// agent stops reading that executor's calls.
const RESULTS_MAX: usize = 256;
/// Maximum length of the error message in a call's result; longer messages are truncated. An error
/// can quote huge fields of the call, and the agent holds up to [`RESULTS_MAX`] unread results per
/// stream in memory.
const MESSAGE_BYTES_MAX: usize = 4096;

#[derive(Clone, Debug)]
pub(super) struct Api {
    context: Context,
}

/// An `executor::ConnectResponse` whose event is already encoded. Exactly one field is set.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RawResponse {
    #[prost(bytes = "bytes", optional, tag = "1")]
    event: Option<Bytes>,
    #[prost(message, optional, tag = "2")]
    result: Option<CallResult>,
}

pub(super) type Responses = Pin<Box<dyn Stream<Item = Result<RawResponse, Status>> + Send>>;

impl Api {
    pub(super) fn new(context: Context) -> Self {
        Api { context }
    }

    /// Opens a bidirectional stream: the executor sends calls, and receives events and call
    /// results.
    pub(super) async fn connect(
        &self,
        request: Request<Streaming<ConnectRequest>>,
    ) -> Result<Response<Responses>, Status> {
        let (metadata, extensions, _) = request.into_parts();
        let mut calls = Messages::from_extensions(&extensions, MAX_EXECUTOR_BYTES)?;
        let authorization = metadata.into_headers().remove(AUTHORIZATION);
        let claims = executor::authenticate(&self.context, authorization.as_ref())
            .map_err(|error| Status::unauthenticated(error.message))?;

        let Some(first) = calls.message().await? else {
            return Err(Status::invalid_argument("the stream ended before SUBSCRIBE"));
        };
        let first = parse(first).await?;
        let call = first.call.unwrap_or_default();
        if call.r#type != Some(call::Type::Subscribe as i32) {
            return Err(Status::failed_precondition("the first call must be SUBSCRIBE"));
        }
        validate_call(&call).map_err(|error| Status::invalid_argument(error.to_string()))?;

        let admitted = executor::check_claims(claims.as_ref(), &call);
        let container = admitted.map_err(|error| Status::permission_denied(error.message))?;
        ConnectionPrincipal::record(&extensions, &call.framework_id.value);

        let subscribed = self.context.executors.subscribe(call, container).await;
        let subscription = subscribed
            .map_err(|error| Status::unavailable(error.to_string()))?
            .map_err(|refusal| match refusal {
                // The token belongs to an earlier run of the executor, so use a code that clients
                // do not retry.
                ExecutorRefusal::StaleToken(_) => Status::permission_denied(refusal.to_string()),
                _ => Status::failed_precondition(refusal.to_string()),
            })?;

        let (results, receiver) = mpsc::channel(RESULTS_MAX);
        let subscribe_result = CallResult { seq: first.seq, code: 200, message: String::new() };
        results
            .try_send((subscribe_result, None))
            .map_err(|error| Status::internal(error.to_string()))?;

        // The event stream owns `close_guard`. When the stream ends or is dropped, `closed`
        // resolves and `read_calls` stops.
        let (close_guard, closed) = oneshot::channel::<()>();
        let errors = QueuedErrors::from_extensions(&extensions);
        tokio::spawn(read_calls(calls, self.clone(), claims, closed, results, errors));

        let events = executor::events(subscription).map(|event| RawResponse {
            event: Some(executor::encode(&event, Encoding::Protobuf)),
            result: None,
        });
        let end = futures::stream::once(async move { drop(close_guard) });
        let events = events.chain(end.filter_map(|()| std::future::ready(None::<RawResponse>)));
        let results = ReceiverStream::new(receiver)
            .map(|(result, _)| RawResponse { event: None, result: Some(result) });
        Ok(send_messages(futures::stream::select(events, results).map(Ok)))
    }

    async fn handle_call(&self, claims: Option<&ExecutorClaims>, call: Call) -> (u32, String) {
        if call.r#type == Some(call::Type::Subscribe as i32) {
            return code_and_message(&ExecutorRefusal::MisplacedSubscribe);
        }
        if let Err(error) = validate_call(&call) {
            return (400, error.to_string());
        }
        let container = match executor::check_claims(claims, &call) {
            Ok(container) => container,
            Err(error) => return (u32::from(error.code.as_u16()), error.message),
        };

        match self.context.executors.call(call, container).await {
            Ok(Ok(ExecutorAnswer::Accepted | ExecutorAnswer::Subscribed)) => (202, String::new()),
            Ok(Err(refusal)) => code_and_message(&refusal),
            Err(error) => (503, error.to_string()),
        }
    }
}

/// Decodes a request. Large requests are decoded on blocking threads, a few at a time, like HTTP
/// bodies.
async fn parse(bytes: Bytes) -> Result<ConnectRequest, Status> {
    // Use an empty `charge`: the gRPC stream has already reserved these bytes in the API's memory
    // budget when it read them.
    let received = BufferedBody { bytes, charge: Arc::default() };
    received.parse(|bytes| decode::<ConnectRequest>(&bytes)).await
}

fn code_and_message(refusal: &ExecutorRefusal) -> (u32, String) {
    (u32::from(refusal.http_code()), refusal.to_string())
}

/// Reads an executor's calls until the executor closes its side of the gRPC stream, or until
/// `closed` signals the end of the subscription. The agent keeps sending events after the executor
/// has closed its side, so an executor that only receives events may close its side early.
async fn read_calls(
    mut calls: Messages,
    api: Api,
    claims: Option<ExecutorClaims>,
    mut closed: oneshot::Receiver<()>,
    results: mpsc::Sender<(CallResult, Option<MemoryGuard>)>,
    errors: QueuedErrors,
) {
    loop {
        // Both branches are cancel-safe: a partly read message stays in `calls`.
        let request = tokio::select! {
            biased;
            request = calls.message() => request,
            _ = &mut closed => return,
        };
        let Ok(Some(bytes)) = request else { return };
        let Ok(ConnectRequest { seq, call }) = parse(bytes).await else { return };

        let (code, mut message) = api.handle_call(claims.as_ref(), call.unwrap_or_default()).await;
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        message.shrink_to_fit();

        // Release the memory reserved for this call before sending its result, because `send` waits
        // indefinitely if the executor reads no results.
        calls.release();
        let memory = errors.count(&message);
        if results.send((CallResult { seq, code, message }, memory)).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, BodyDataStream};
    use mezzo_agent_core::{ExecutorEvent, ExecutorStreamId, Input};
    use mezzo_proto::v1;
    use mezzo_proto::v1::executor::{ConnectResponse, Event, connect_response, event};
    use prost::Message;
    use tower::ServiceExt;

    use super::*;
    use crate::api::router;
    use crate::event_loop::executors::{ExecutorHandle, Executors};
    use crate::view::View;

    /// Opens a stream that sends SUBSCRIBE and then `calls`. Returns the event loop's executor
    /// state, the stream's id and the response body.
    async fn open_stream(calls: Vec<Call>) -> (Executors, ExecutorStreamId, BodyDataStream) {
        let (handle, mut messages) = ExecutorHandle::new();
        let context = Context { executors: handle, ..Context::idle(View::default()) };

        let subscribe = Call {
            r#type: Some(call::Type::Subscribe as i32),
            subscribe: Some(call::Subscribe::default()),
            ..Call::default()
        };
        let mut body = Vec::new();
        for call in [subscribe].into_iter().chain(calls) {
            let message = ConnectRequest { seq: 1, call: Some(call) }.encode_to_vec();
            body.push(0_u8);
            body.extend(u32::try_from(message.len()).unwrap().to_be_bytes());
            body.extend(message);
        }

        let request = http::Request::post("/mezzo.v1.executor.Executor/Connect");
        let request = request.body(Body::from(body)).unwrap();
        let response = tokio::spawn(router(context).await.unwrap().oneshot(request));

        let mut executors = Executors::new();
        let input = executors.accept_message(messages.recv().await.unwrap());
        let Input::ExecutorCall { request, stream: Some(stream), .. } = input else {
            panic!("SUBSCRIBE comes first: {input:?}")
        };
        executors.answer(request, Ok(ExecutorAnswer::Subscribed));
        (executors, stream, response.await.unwrap().unwrap().into_body().into_data_stream())
    }

    /// Simulates an attack: a framework sends one large message to each of its executors. The agent
    /// would run out of memory if each gRPC stream kept a buffer of that size.
    #[tokio::test]
    async fn stream_keeps_no_memory_of_sent_event() {
        let (mut executors, stream, mut body) = open_stream(Vec::new()).await;
        let accepted = body.next().await.unwrap().unwrap();
        let accepted = ConnectResponse::decode(&accepted[5..]).unwrap().message;
        let result = CallResult { seq: 1, code: 200, message: String::new() };
        assert_eq!(accepted, Some(connect_response::Message::Result(result)));

        let message = Some(event::Message { data: vec![7; 100_000].into() });
        let event = Event { message, ..Event::default() };
        assert!(executors.send(stream, ExecutorEvent::Other(event.clone()), |_| None));
        let sent = body.next().await.unwrap().unwrap();
        assert!(sent.is_unique());
        let sent = ConnectResponse::decode(&sent[5..]).unwrap().message;
        assert_eq!(sent, Some(connect_response::Message::Event(event)));
    }

    /// Simulates an attack on the agent's memory: an executor sends calls whose error messages
    /// quote a huge id, and never reads the results.
    #[tokio::test]
    async fn truncates_message_of_result() {
        let status = v1::TaskStatus {
            uuid: Some(vec![1; 16].into()),
            executor_id: Some(v1::ExecutorId { value: "x".repeat(100_000) }),
            ..v1::TaskStatus::default()
        };
        let update = Call {
            r#type: Some(call::Type::Update as i32),
            update: Some(call::Update { status }),
            ..Call::default()
        };

        let (mut executors, stream, body) = open_stream(vec![update]).await;
        executors.close(stream);
        let chunks: Vec<_> = body.collect().await;
        let bytes: usize = chunks.into_iter().map(|chunk| chunk.unwrap().len()).sum();
        assert!((MESSAGE_BYTES_MAX..2 * MESSAGE_BYTES_MAX).contains(&bytes), "{bytes}");
    }

    /// Simulates an attack: executors send large messages, so that decoding them would occupy all
    /// worker threads of the async runtime.
    #[test]
    fn decodes_large_request_on_blocking_thread() {
        let message = Some(call::Message { data: vec![7; 2 << 20].into() });
        let request = ConnectRequest { seq: 7, call: Some(Call { message, ..Call::default() }) };
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build();
        runtime.unwrap().block_on(async {
            let (release, released) = std::sync::mpsc::channel::<()>();
            let blocking_task = tokio::task::spawn_blocking(move || released.recv().ok());
            let mut parsed = std::pin::pin!(parse(request.encode_to_vec().into()));
            assert!(futures::poll!(parsed.as_mut()).is_pending());

            drop(release);
            blocking_task.await.unwrap();
            assert_eq!(parsed.await.unwrap().seq, 7);
        });
    }
}
