//! The transport-independent part of a subscription: sends calls, receives events and results.
//!
//! ```text
//! open      finds a server, follows redirects, subscribes and reads the first event
//! Link      a queue of outgoing calls and a stream of incoming messages, over gRPC or HTTP
//! Session   wraps a link, and tracks pending calls and heartbeats
//! Queues    carry the application's calls and events, and outlive the sessions
//! ```

mod api;
mod open;
mod over_grpc;
mod over_http;
mod queues;
mod session;

use mezzo_discovery::Term;
use tokio::sync::mpsc;

pub(crate) use api::{Api, ConnectFuture, Liveness, Outcome, Requests, ServerMessage};
pub(crate) use open::{Finder, OpenLink};
pub(crate) use over_grpc::leader_of;
pub(crate) use queues::Queues;
pub(crate) use session::{Command, Session, Step};

use crate::error::{ConnectError, ServerKind, SubscriptionEnd};

/// Capacity of the queue of outgoing calls. A full queue applies backpressure.
const OUTGOING_QUEUE: usize = 64;

/// Sequence number of the SUBSCRIBE call. Later calls get the following numbers.
const FIRST_SEQUENCE: u64 = 1;

/// Sequence number of all calls whose result the client does not need.
pub(crate) const UNTRACKED_SEQUENCE: u64 = 0;

/// A call with its sequence number. The server's response repeats the number.
type NumberedCall<A> = (u64, <A as Api>::Call);

/// One connection with an established subscription.
pub(crate) struct Link<A: Api> {
    outgoing: mpsc::Sender<NumberedCall<A>>,
    incoming: Incoming<A>,
    /// `None` for an agent or a Mesos master.
    term: Option<Term>,
}

enum Incoming<A: Api> {
    Grpc(over_grpc::Incoming<A>),
    Http(Box<over_http::Incoming<A>>),
}

impl<A: Api> Incoming<A> {
    /// Returns the next message. `pending` is the number of unanswered calls. Cancel-safe.
    async fn next(&mut self, pending: usize) -> Result<ServerMessage<A>, LinkError> {
        match self {
            Incoming::Grpc(incoming) => incoming.next().await,
            Incoming::Http(incoming) => incoming.next(pending).await,
        }
    }
}

/// The reason why a subscription's connection ended. Reconnecting may succeed, except after
/// `Fatal`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    #[error("the {0} closed the stream")]
    EventsClosed(ServerKind),
    #[error("the stream to the {0} is closed")]
    CallsClosed(ServerKind),
    #[error("the HTTP connection used for sending calls broke")]
    CallsBroken,
    #[error("the heartbeats of the {0} stopped")]
    Silent(ServerKind),
    #[error("{}", .0.message())]
    Grpc(tonic::Status),
    #[error(transparent)]
    Http(hyper::Error),
    #[error(transparent)]
    Fatal(ConnectError),
}

impl LinkError {
    /// Returns the reason to end the subscription if this error is fatal.
    pub(crate) fn fatal_reason(&self) -> Option<SubscriptionEnd> {
        let Self::Fatal(error) = self else { return None };
        error.fatal_reason()
    }
}
