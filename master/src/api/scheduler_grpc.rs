//! The scheduler API over gRPC: calls, their results and events share one bidirectional stream.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{Stream, StreamExt};
use mezzo_access::Caller;
use mezzo_http_server::{
    Budget, Charge, MemoryGuard, Messages, QueuedErrors, for_same_connection, send_messages,
};
use mezzo_master_core::{Answer, Refusal, StreamId};
use mezzo_proto::v1::scheduler::connect_response::Message as Outgoing;
use mezzo_proto::v1::scheduler::{Call, CallResult, ConnectResponse, call};
use mezzo_proto::{DecodeError, decoded_size, raw};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status, Streaming};

use super::refusal::to_grpc;
use super::scheduler_http::decode_protobuf;
use super::{Context, MAX_MESSAGE_BYTES, may_subscribe, parse_message};
use crate::leader::handle::{LeaderGone, Responder, Subscription};

/// Maximum number of a client's calls that are in progress or have an unread result. At the limit,
/// the master stops reading calls from that client.
const CALLS_MAX: usize = 256;
/// Memory limit for one client's calls in progress, in KiB. At the limit, the master pauses reading
/// from that client. The limit is small enough that hundreds of clients fit into the global request
/// budget, so no call has to be rejected. A single call that is larger than the limit waits until
/// the client's other calls have finished, and then runs alone.
const CALLS_KIB: u32 = 2048;
/// Maximum length of the error message in a call's result. Without it, unread results could take a
/// lot of memory: an error can quote huge fields of the call, and a client can leave [`CALLS_MAX`]
/// results unread.
const MESSAGE_BYTES_MAX: usize = 4096;

#[derive(Debug, Clone)]
pub(crate) struct Api {
    context: Context,
}

impl Api {
    pub(crate) fn new(context: Context) -> Self {
        Self { context }
    }
}

pub(crate) type Responses = Pin<Box<dyn Stream<Item = Result<ConnectResponse, Status>> + Send>>;

impl Api {
    /// Opens a stream. The client sends encoded `ConnectRequest`s, and receives events and call
    /// results.
    pub(crate) async fn connect(
        &self,
        request: Request<Streaming<Bytes>>,
    ) -> Result<Response<Responses>, Status> {
        let principal = Caller::of(request.extensions()).principal();
        let mut calls = Messages::from_extensions(request.extensions(), MAX_MESSAGE_BYTES)?;
        let Some(first) = calls.message().await? else {
            return Err(Status::invalid_argument("the stream ended before SUBSCRIBE"));
        };

        let budget = self.context.budget.clone();
        let decode = move |first: Bytes| measure(&first).and_then(|first| first.decode(&budget));
        let DecodedCall { seq, call, charge, .. } =
            parse_message(first, Charge::default(), decode).await?;
        if call.r#type != Some(call::Type::Subscribe as i32) {
            return Err(Status::failed_precondition("the first call must be SUBSCRIBE"));
        }
        mezzo_master_core::validation::scheduler_call(&call).map_err(to_grpc)?;

        let shortage = may_subscribe(&self.context.store, &call);
        shortage.map_err(|shortage| Status::unavailable(shortage.to_string()))?;
        let handle = self.context.handle.charged(charge);
        let subscription = handle.subscribe(*call, principal).await.map_err(unavailable)?;
        let stream = subscription.stream;

        let (results, receiver) = mpsc::channel(CALLS_MAX);
        let subscribed = CallResult { seq, code: 200, message: String::new() };
        let sent = results.try_send((subscribed, None));
        sent.map_err(|error| Status::internal(error.to_string()))?;

        let (end_sender, end_receiver) = oneshot::channel();
        let results =
            Results { queue: results, errors: QueuedErrors::from_extensions(request.extensions()) };
        tokio::spawn(for_same_connection(read_calls(
            calls,
            self.clone(),
            stream,
            end_receiver,
            results,
        )));
        Ok(send_messages(responses(subscription, end_sender, receiver)))
    }
}

/// A result that the client has not read, and the memory of its message.
type QueuedResult = (CallResult, Option<MemoryGuard>);

/// The queue of results to one client.
struct Results {
    queue: mpsc::Sender<QueuedResult>,
    errors: QueuedErrors,
}

impl Results {
    /// Waits until the queue has room for a result. Returns `None` if the stream has ended.
    async fn reserve(&self) -> Option<ResultSlot> {
        let permit = self.queue.clone().reserve_owned().await.ok()?;
        Some(ResultSlot { permit, errors: self.errors.clone() })
    }
}

/// Room for one result in the queue to the client.
#[derive(Debug)]
struct ResultSlot {
    permit: mpsc::OwnedPermit<QueuedResult>,
    errors: QueuedErrors,
}

impl ResultSlot {
    fn send(self, result: CallResult) {
        let memory = self.errors.count(&result.message);
        self.permit.send((result, memory));
    }
}

/// A call that is queued for the leader loop.
#[derive(Debug)]
struct PendingCall {
    seq: u64,
    errors_only: bool,
    /// Keeps the call's memory reserved in the global request budget and in the client's own limit,
    /// [`CALLS_KIB`].
    _reservations: (Arc<Charge>, OwnedSemaphorePermit),
    slot: ResultSlot,
}

impl Responder for PendingCall {
    /// Queues the result. Frees the call's memory even if the client does not read the result.
    fn respond(self: Box<Self>, result: Result<Answer, Refusal>) {
        if result.is_err() || !self.errors_only {
            self.slot.send(to_result(self.seq, result));
        }
    }
}

/// Merges events and call results into one stream. It ends when the events have ended and every
/// call that was read has its result.
fn responses(
    subscription: Subscription,
    ended: oneshot::Sender<()>,
    results: mpsc::Receiver<QueuedResult>,
) -> Responses {
    let state = (subscription, ended);
    let events = futures::stream::unfold(state, |(mut subscription, ended)| async move {
        let event = subscription.events.recv().await?;
        Some((Outgoing::Event(event), (subscription, ended)))
    });
    let results = ReceiverStream::new(results).map(|(result, _)| Outgoing::Result(result));
    let merged = futures::stream::select(events, results)
        .map(|message| Ok(ConnectResponse { message: Some(message) }));
    Box::pin(merged)
}

/// Reads calls until the client closes its half of the stream, or until `ended` signals the end of
/// the subscription. A client that closes its half still receives events, because the response
/// stream stays open.
async fn read_calls(
    mut calls: Messages,
    api: Api,
    stream: StreamId,
    mut ended: oneshot::Receiver<()>,
    results: Results,
) {
    let memory_limit = Arc::new(Semaphore::new(CALLS_KIB as usize));
    loop {
        // Release the memory budget of the previous call before reserving a slot for the next
        // result. Reserving blocks while the client has too many unread results, so the client
        // could otherwise hold that memory indefinitely.
        calls.release();
        let Some(slot) = results.reserve().await else { return };

        // Both arms are cancel-safe: a partly read message stays in `calls`.
        let request = tokio::select! {
            biased;
            request = calls.message() => request,
            _ = &mut ended => return,
        };
        let Ok(Some(request)) = request else { break };

        let received = async {
            let measured =
                parse_message(request.clone(), Charge::default(), |bytes: Bytes| measure(&bytes));
            let measured = measured.await?;
            // Acquiring cannot fail in practice, because the semaphore is never closed.
            let permit = Arc::clone(&memory_limit).acquire_many_owned(measured.kib()).await;
            let permit = permit.map_err(|error| Status::internal(error.to_string()))?;
            let bytes = measured.request.call.clone();
            let budget = api.context.budget.clone();
            let decode = move |_: Bytes| measured.decode(&budget);
            Ok((parse_message(bytes, Charge::default(), decode).await?, permit))
        };
        let (DecodedCall { seq, errors_only, call, task_infos, charge }, permit) =
            match received.await {
                Ok(received) => received,
                // Only this call is invalid. The stream's message boundaries are intact, so report
                // the error and keep reading.
                Err(status) => {
                    slot.send(decode_failure(&request, &status));
                    continue;
                }
            };

        if let Err(refusal) = mezzo_master_core::validation::scheduler_call(&call) {
            slot.send(to_result(seq, Err(refusal)));
            continue;
        }

        let charge = Arc::new(charge);
        let pending = Box::new(PendingCall {
            seq,
            errors_only,
            _reservations: (Arc::clone(&charge), permit),
            slot,
        });
        if api.context.handle.begin_call(stream, call, task_infos, charge, pending).await.is_err() {
            return;
        }
    }
}

/// A decoded call, with the original bytes of its tasks.
struct DecodedCall {
    seq: u64,
    errors_only: bool,
    call: Box<Call>,
    task_infos: Vec<Bytes>,
    /// Holds the call's share of the request memory budget until the call has been processed.
    charge: Charge,
}

/// A call whose size is known but that is not decoded yet.
struct MeasuredCall {
    request: raw::ConnectRequest,
    /// Memory that the call will take once it is decoded, in bytes.
    size: usize,
}

/// Computes the memory that a call will take once it is decoded. Applies the same checks and error
/// messages as the HTTP API.
fn measure(request: &Bytes) -> Result<MeasuredCall, Status> {
    let request = raw::connect_request(request).map_err(parse_error)?;
    let size = decoded_size::<Call>(&request.call).map_err(parse_error)?;
    Ok(MeasuredCall { request, size })
}

impl MeasuredCall {
    fn kib(&self) -> u32 {
        u32::try_from(self.size / 1024 + 1).unwrap_or(u32::MAX).min(CALLS_KIB)
    }

    fn decode(self, budget: &Budget) -> Result<DecodedCall, Status> {
        let raw::ConnectRequest { seq, call, errors_only } = self.request;
        let charge = budget.charge(self.size)?;
        let (call, task_infos) = decode_protobuf(&call).map_err(parse_error)?;
        Ok(DecodedCall { seq, errors_only, call: Box::new(call), task_infos, charge })
    }
}

fn parse_error(error: DecodeError) -> Status {
    Status::invalid_argument(format!("Failed to parse body into scheduler::Call: {error}"))
}

/// Builds the result for a call that could not be decoded, with the status code of the HTTP API.
fn decode_failure(request: &Bytes, status: &Status) -> CallResult {
    let seq = raw::connect_request(request).map_or(0, |request| request.seq);
    let code = match status.code() {
        Code::InvalidArgument => 400,
        _ => 503,
    };
    failure(seq, code, status.message())
}

fn failure(seq: u64, code: u32, message: &str) -> CallResult {
    let message = message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned();
    CallResult { seq, code, message }
}

fn to_result(seq: u64, result: Result<Answer, Refusal>) -> CallResult {
    match result {
        Ok(Answer::Done) => CallResult { seq, code: 200, message: String::new() },
        Ok(_) => CallResult { seq, code: 202, message: String::new() },
        Err(refusal) => failure(seq, u32::from(refusal.http_code()), &refusal.message),
    }
}

pub(crate) fn unavailable(gone: LeaderGone) -> Status {
    Status::unavailable(gone.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn errors_only_omits_only_successful_results() {
        let (queue, mut unread) = mpsc::channel(1);
        let errors = QueuedErrors::from_extensions(&http::Extensions::new());
        let results = Results { queue, errors };
        let memory_limit = Arc::new(Semaphore::new(1));

        for (errors_only, result, code) in [
            (true, Ok(Answer::Accepted), None),
            (true, Err(Refusal::missing("task_id")), Some(400)),
            (false, Ok(Answer::Accepted), Some(202)),
        ] {
            let permit = Arc::clone(&memory_limit).try_acquire_owned().unwrap();
            let slot = results.reserve().await.unwrap();
            let call =
                PendingCall { seq: 2, errors_only, _reservations: (Arc::default(), permit), slot };
            Box::new(call).respond(result);
            assert_eq!(unread.try_recv().ok().map(|(result, _)| result.code), code);
        }
    }

    #[test]
    fn truncates_message_of_result() {
        let result = to_result(1, Err(Refusal::invalid("x".repeat(100_000))));
        assert_eq!(result.message.len(), MESSAGE_BYTES_MAX);
    }
}
