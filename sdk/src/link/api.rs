//! A trait that abstracts over the scheduler API and the executor API.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use mezzo_access::AuthChannel;
use mezzo_proto::json::JsonMessage;
use prost::Message;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::NumberedCall;
use crate::error::ServerKind;

/// The queued calls, as the request stream that gRPC sends.
pub(crate) struct Requests<A: Api>(pub(super) ReceiverStream<NumberedCall<A>>);

impl<A: Api> Stream for Requests<A> {
    type Item = A::Request;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<A::Request>> {
        let next = ready!(Pin::new(&mut self.0).poll_next(context));
        Poll::Ready(next.map(|(sequence, call)| A::request(sequence, call)))
    }
}

/// A gRPC stream that is being opened.
pub(crate) type ConnectFuture<A> = Pin<
    Box<
        dyn Future<Output = Result<tonic::Response<Streaming<<A as Api>::Response>>, Status>>
            + Send,
    >,
>;

/// An API in which SUBSCRIBE opens a stream of events, and the client then sends calls.
pub(crate) trait Api: Send + Sync + Sized + 'static {
    const SERVER: ServerKind;
    const HTTP_PATH: &'static str;
    /// Heartbeat interval to assume if the server does not announce it.
    const HEARTBEAT_INTERVAL: Duration;

    type Call: Message + JsonMessage + Clone + Send + Sync + 'static;
    type Event: Message + JsonMessage + Send + Sync + 'static;
    /// The gRPC message that carries a call and its sequence number.
    type Request: Send + 'static;
    type Response: Send + 'static;
    /// Context that the client keeps for a call until the response arrives.
    type CallContext: Send + 'static;

    fn request(sequence: u64, call: Self::Call) -> Self::Request;
    fn from_response(response: Self::Response) -> Option<ServerMessage<Self>>;
    fn connect(channel: AuthChannel, requests: Requests<Self>) -> ConnectFuture<Self>;
    fn liveness(event: &Self::Event) -> Liveness;
    fn call_context(call: &Self::Call) -> Option<Self::CallContext>;

    /// Returns the number of calls that the server takes as one call, according to the `first`
    /// event of a subscription.
    fn batch_max(_first: &Self::Event) -> u32 {
        1
    }

    /// Moves the content of `next` into `batch`, if one call can express both within
    /// `batch_max`. Otherwise changes nothing, and returns false.
    fn merge(_batch: &mut Self::Call, _next: &mut Self::Call, _batch_max: u32) -> bool {
        false
    }
}

/// A message from the server.
pub(crate) enum ServerMessage<A: Api> {
    Event(A::Event),
    Outcome(Outcome),
}

/// The result of a call: an HTTP status code and, for a refusal, an error message.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) sequence: u64,
    pub(crate) code: u32,
    pub(crate) message: String,
}

/// The effect of an event on heartbeat tracking.
pub(crate) enum Liveness {
    /// The server announced its heartbeat interval, or `None` for no interval.
    Announced(Option<Duration>),
    Heartbeat,
    /// Any other event, which only shows that the stream is alive.
    Alive,
}
