//! A subscription's connection over gRPC: one stream of calls to the server, and one stream of
//! events and responses from it.

use mezzo_access::{AuthChannel, ErrorCode};
use mezzo_discovery::{Address, LEADER_METADATA, MASTER_PORT, Term};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::api::Requests;
use super::open::OpenError;
use super::{Api, FIRST_SEQUENCE, Link, LinkError, OUTGOING_QUEUE, ServerMessage};
use crate::endpoint::Target;
use crate::error::ConnectError;

pub(super) struct Incoming<A: Api>(Streaming<A::Response>);

/// Sends SUBSCRIBE.
pub(super) async fn open<A: Api>(
    target: &Target,
    channel: AuthChannel,
    subscribe: A::Call,
) -> Result<Link<A>, OpenError> {
    let (outgoing, queue) = mpsc::channel(OUTGOING_QUEUE);
    // Cannot fail: the queue is new, so it has room and a receiver.
    let _ = outgoing.try_send((FIRST_SEQUENCE, subscribe));
    let requests = Requests(ReceiverStream::new(queue));
    let response = A::connect(channel, requests).await;
    let response = response.map_err(|status| classify_status(target, &status))?;
    let term = Term::from_headers(response.metadata().as_ref());
    Ok(Link { outgoing, incoming: super::Incoming::Grpc(Incoming(response.into_inner())), term })
}

impl<A: Api> Incoming<A> {
    pub(super) async fn next(&mut self) -> Result<ServerMessage<A>, LinkError> {
        loop {
            match self.0.message().await {
                Ok(Some(response)) => {
                    if let Some(received) = A::from_response(response) {
                        return Ok(received);
                    }
                }
                Ok(None) => return Err(LinkError::EventsClosed(A::SERVER)),
                Err(status) => {
                    let without_address = Target::without_address(A::SERVER);
                    return Err(match classify_status(&without_address, &status) {
                        OpenError::Failed(error) if !error.is_temporary() => {
                            LinkError::Fatal(error)
                        }
                        _ => LinkError::Grpc(status),
                    });
                }
            }
        }
    }
}

/// Returns the leader's address from the gRPC status with which a follower refused a call. Such a
/// status is the equivalent of an HTTP redirect.
pub(crate) fn leader_of(status: &tonic::Status) -> Option<Address> {
    let leader = status.metadata().get(LEADER_METADATA)?.to_str().ok()?;
    Address::parse(leader, MASTER_PORT).ok()
}

/// Classifies the status of a failed stream as a redirect, a temporary or a permanent error.
fn classify_status(target: &Target, status: &tonic::Status) -> OpenError {
    if let Some(leader) = leader_of(status) {
        return OpenError::Redirect(leader);
    }

    let Target { server, address, .. } = target.clone();
    let message = status.message().to_owned();
    let refused = |code| ConnectError::Refused {
        server,
        address: address.clone(),
        code,
        message: message.clone(),
    };

    OpenError::Failed(match status.code() {
        tonic::Code::Unimplemented => ConnectError::Protocol {
            server,
            address,
            problem: "it does not implement this gRPC service".to_owned(),
        },
        tonic::Code::InvalidArgument => refused(400),
        tonic::Code::Unauthenticated => refused(401),
        tonic::Code::PermissionDenied => refused(403),
        _ => {
            let error_code = ErrorCode::from_headers(status.metadata().as_ref());
            ConnectError::NotReady { server, address, message, error_code }
        }
    })
}
