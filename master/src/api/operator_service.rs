//! Wraps tonic's generated operator service and overrides the methods that read the cluster state.
//! The overrides send large responses and events as cached bytes instead of encoding them for each
//! caller.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context as TaskContext, Poll};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::Stream;
use http::{Request, Response};
use mezzo_access::Caller;
use mezzo_http_server::{Budget, ResponseMemory, SMALL_MESSAGE_BYTES, send_messages};
use mezzo_proto::grpc::CheckedCodec;
use mezzo_proto::v1::master::operator_server::{self, OperatorServer};
use mezzo_proto::v1::master::{Call, ListPageRequest, SubscribeRequest};
use prost::Message;
use tonic::codegen::{Body, Service, StdError};
use tonic::server::{Grpc, NamedService, ServerStreamingService, UnaryService};
use tonic::{Code, Status};

use super::encoded_message::EncodedMessage;
use super::operator::invoke;
use super::operator_grpc::Api;
use super::reads;
use super::refusal::to_grpc;
use super::scheduler_grpc::unavailable;
use super::scheduler_http::Encoding;
use super::{Context, MAX_MESSAGE_BYTES, parse_message};
use crate::leader::handle::LeaderGone;
use crate::view::{CloseReason, PageQuery, Watch};

const INVOKE: &str = "/mezzo.v1.master.Operator/Invoke";
const LIST: &str = "/mezzo.v1.master.Operator/List";
const LIST_PAGE: &str = "/mezzo.v1.master.Operator/ListPage";
const SUBSCRIBE: &str = "/mezzo.v1.master.Operator/Subscribe";

#[derive(Debug, Clone)]
pub(crate) struct OperatorService {
    context: Context,
    generated: OperatorServer<Api>,
}

impl OperatorService {
    pub(crate) fn new(context: Context) -> Self {
        // tonic's generated server handles the methods that this service does not override. It
        // decodes on the async runtime's threads, so accept only small requests; these methods take
        // little more than ids.
        let generated = OperatorServer::new(Api::new(context.clone()))
            .max_decoding_message_size(SMALL_MESSAGE_BYTES)
            .max_encoding_message_size(usize::MAX);
        Self { context, generated }
    }
}

impl NamedService for OperatorService {
    const NAME: &'static str = operator_server::SERVICE_NAME;
}

impl<B> Service<Request<B>> for OperatorService
where
    B: Body + Send + 'static,
    B::Error: Into<StdError> + Send + 'static,
{
    type Response = Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut TaskContext<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let context = self.context.clone();
        match request.uri().path() {
            INVOKE => async move {
                let codec = CheckedCodec::<EncodedMessage, Bytes>::default();
                let mut grpc = Grpc::new(codec)
                    .apply_max_message_size_config(Some(MAX_MESSAGE_BYTES), Some(usize::MAX));
                Ok(grpc.unary(Invoke(context), request).await)
            }
            .boxed(),
            LIST => async move {
                let codec = CheckedCodec::<EncodedMessage, Bytes>::default();
                let mut grpc = Grpc::new(codec)
                    .apply_max_message_size_config(Some(MAX_MESSAGE_BYTES), Some(usize::MAX));
                Ok(grpc.server_streaming(List(context), request).await)
            }
            .boxed(),
            LIST_PAGE => async move {
                let codec = CheckedCodec::<EncodedMessage, ListPageRequest>::default();
                let mut grpc = Grpc::new(codec)
                    .apply_max_message_size_config(Some(SMALL_MESSAGE_BYTES), Some(usize::MAX));
                Ok(grpc.unary(ListPage(context), request).await)
            }
            .boxed(),
            SUBSCRIBE => async move {
                let codec = CheckedCodec::<EncodedMessage, SubscribeRequest>::default();
                let mut grpc = Grpc::new(codec)
                    .apply_max_message_size_config(Some(SMALL_MESSAGE_BYTES), Some(usize::MAX));
                Ok(grpc.server_streaming(Subscribe(context), request).await)
            }
            .boxed(),
            _ => self.generated.call(request),
        }
    }
}

/// Decodes a call, and drops the fields that the call does not use.
async fn decode_call(budget: &Budget, message: Bytes) -> Result<Call, Status> {
    let charge = budget.charge(message.len())?;
    let decode = |message: Bytes| {
        mezzo_proto::grpc::decode::<Call>(&message).map(reads::without_unused_fields)
    };
    parse_message(message, charge, decode).await
}

struct Invoke(Context);

impl UnaryService<Bytes> for Invoke {
    type Response = EncodedMessage;
    type Future = BoxFuture<'static, Result<tonic::Response<EncodedMessage>, Status>>;

    fn call(&mut self, request: tonic::Request<Bytes>) -> Self::Future {
        let context = self.0.clone();
        async move {
            let (_, extensions, message) = request.into_parts();
            let call = decode_call(&context.budget, message).await?;
            let caller = Caller::of(&extensions);

            if let Some(read) = reads::read_of(&call) {
                let build = move |view: &crate::view::View| {
                    reads::snapshot(view, &caller, read).response(read, Encoding::Protobuf)
                };
                let body = context.readers.build(build).await.map_err(build_failure_status)?;
                return Ok(tonic::Response::new(EncodedMessage(body.parts)));
            }

            let response =
                invoke(&context, call, &caller).await.map_err(to_grpc)?.unwrap_or_default();
            Ok(tonic::Response::new(EncodedMessage(vec![response.encode_to_vec().into()])))
        }
        .boxed()
    }
}

struct List(Context);

impl ServerStreamingService<Bytes> for List {
    type Response = EncodedMessage;
    type ResponseStream = Messages;
    type Future = BoxFuture<'static, Result<tonic::Response<Messages>, Status>>;

    fn call(&mut self, request: tonic::Request<Bytes>) -> Self::Future {
        let context = self.0.clone();
        async move {
            let (_, extensions, message) = request.into_parts();
            let call = decode_call(&context.budget, message).await?;
            let caller = Caller::of(&extensions);
            let Some(read) = reads::read_of(&call) else {
                let name = call.r#type().as_str_name();
                return Err(Status::invalid_argument(format!(
                    "call {name} does not return a list; send it with the gRPC method Invoke \
                     instead of List"
                )));
            };

            let build =
                move |view: &crate::view::View| reads::snapshot(view, &caller, read).pieces(read);
            let pieces = context.readers.build(build).await.map_err(build_failure_status)?;

            // The response stays in memory until the client has read it, so count it against the
            // memory budget. Most chunks are shared with the view's cache and take no extra memory.
            // Count only the unshared chunks, such as those that were filtered for a client with
            // restricted permissions.
            let unshared =
                pieces.iter().flat_map(|piece| &piece.parts).filter(|part| part.is_unique());
            let memory = ResponseMemory::count(&extensions, unshared.map(Bytes::len).sum());
            let pieces = pieces.into_iter().map(move |piece| {
                let _ = &memory;
                Ok(EncodedMessage(piece.parts))
            });
            Ok(tonic::Response::new(Box::pin(futures::stream::iter(pieces)) as Messages))
        }
        .boxed()
    }
}

struct ListPage(Context);

impl UnaryService<ListPageRequest> for ListPage {
    type Response = EncodedMessage;
    type Future = BoxFuture<'static, Result<tonic::Response<EncodedMessage>, Status>>;

    fn call(&mut self, request: tonic::Request<ListPageRequest>) -> Self::Future {
        let context = self.0.clone();
        let caller = Caller::of(request.extensions());
        let query = PageQuery::new(request.get_ref());
        async move {
            let query = query.map_err(|error| Status::invalid_argument(error.to_string()))?;
            let response = context.readers.build(move |view| view.snapshot().page(&caller, &query));
            let page = response.await.map_err(build_failure_status)?;
            Ok(tonic::Response::new(EncodedMessage(page.parts)))
        }
        .boxed()
    }
}

fn build_failure_status(response: axum::response::Response) -> Status {
    if response.status() == http::StatusCode::SERVICE_UNAVAILABLE {
        return unavailable(LeaderGone);
    }
    Status::internal("could not build the response; see the master's log")
}

struct Subscribe(Context);

type Messages = Pin<Box<dyn Stream<Item = Result<EncodedMessage, Status>> + Send>>;

impl ServerStreamingService<SubscribeRequest> for Subscribe {
    type Response = EncodedMessage;
    type ResponseStream = Messages;
    type Future = BoxFuture<'static, Result<tonic::Response<Messages>, Status>>;

    fn call(&mut self, request: tonic::Request<SubscribeRequest>) -> Self::Future {
        let context = self.0.clone();
        let caller = Caller::of(request.extensions());
        async move {
            let subscription = context.readers.build(move |view| {
                let mut watch = view.watch(&caller, Encoding::Protobuf);
                let first = watch.subscribed_message();
                (watch, first)
            });
            let (watch, first) = subscription.await.map_err(build_failure_status)?;

            let state = (Some(watch), vec![EncodedMessage(first.parts)].into_iter());
            let events = futures::stream::unfold(state, |(watch, mut pending)| async move {
                // `watch` is `None` after the final error was sent, which ends the stream.
                let mut watch = watch?;
                loop {
                    if let Some(event) = pending.next() {
                        return Some((Ok(event), (Some(watch), pending)));
                    }
                    match next_events(&mut watch).await {
                        Ok(events) => pending = events.into_iter(),
                        Err(reason) => {
                            return Some((Err(close_status(&watch, &reason)), (None, pending)));
                        }
                    }
                }
            });
            Ok(send_messages(events))
        }
        .boxed()
    }
}

async fn next_events(watch: &mut Watch) -> Result<Vec<EncodedMessage>, CloseReason> {
    let events = watch.messages().await?;
    Ok(events.into_iter().map(|event| EncodedMessage(vec![event])).collect())
}

fn close_status(watch: &Watch, reason: &CloseReason) -> Status {
    watch.log_closing(reason);
    let code = match reason {
        CloseReason::Slow { .. } | CloseReason::Evicted => Code::ResourceExhausted,
        CloseReason::ShuttingDown => Code::Unavailable,
    };
    Status::new(code, reason.to_string())
}

#[cfg(test)]
mod tests {
    use mezzo_proto::v1::FrameworkId;
    use mezzo_proto::v1::master::call::Teardown;

    use super::*;

    /// Large calls must not be decoded on the async runtime's threads. Otherwise even a principal
    /// without permissions could occupy all of these threads by sending large messages.
    #[test]
    fn decodes_large_call_on_blocking_thread() {
        let framework_id = FrameworkId { value: "f".repeat(2 << 20) };
        let call = Call { teardown: Some(Teardown { framework_id }), ..Call::default() };
        let budget = Budget::new(3 << 20);

        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build();
        runtime.expect("a runtime").block_on(async {
            let (release, released) = std::sync::mpsc::channel::<()>();
            let blocker = tokio::task::spawn_blocking(move || released.recv().ok());
            let mut decoded = std::pin::pin!(decode_call(&budget, call.encode_to_vec().into()));
            assert!(futures::poll!(decoded.as_mut()).is_pending());
            budget.charge(2 << 20).expect_err("the waiting message is charged");

            drop(release);
            blocker.await.expect("ends");
            assert!(decoded.await.expect("valid").teardown.is_some());
        });
    }
}
