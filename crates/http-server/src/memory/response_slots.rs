//! Limits how many responses each connection prepares at once, because a response takes memory
//! before its first byte is sent. A request needs a semaphore permit, called a *slot*, to prepare
//! its response.
//!
//! A request with a body takes a slot only once the body has arrived. Otherwise uploads could
//! deadlock: unfinished uploads would hold all slots, while the unread bodies of the requests that
//! wait for a slot would fill the connection's flow control window.

use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, ready};

use axum::body::Body;
use bytes::Bytes;
use http::{Method, Request};
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::PollSemaphore;

use crate::grpc::frames::takes_one_message;
use crate::limits::RESPONSE_SLOTS;

/// A semaphore that limits how many responses one connection prepares at once. Each permit is
/// called a *slot*. Clones share the semaphore.
#[derive(Debug, Clone)]
pub(crate) struct ResponseSlots(Arc<Semaphore>);

/// A request's semaphore permit to prepare its response. Empty until the request has acquired the
/// permit.
type Slot = OnceLock<Option<OwnedSemaphorePermit>>;

impl ResponseSlots {
    pub(crate) fn new() -> ResponseSlots {
        ResponseSlots(Arc::new(Semaphore::new(RESPONSE_SLOTS)))
    }

    /// Runs `handler` on `request`, and limits how many responses the connection prepares at once.
    /// The request holds a semaphore permit (a slot) from the end of its body until its response
    /// starts.
    pub(crate) async fn run<F: Future>(
        self,
        request: Request<Body>,
        handler: impl FnOnce(Request<Body>) -> F,
    ) -> F::Output {
        // Handlers of GET and HEAD requests do not read a body, so these requests take their slot
        // at once.
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        if is_read || request.body().is_end_stream() {
            // `acquire` cannot fail, because the semaphore is never closed.
            let _slot = self.0.acquire().await;
            return handler(request).await;
        }

        let slots = PollSemaphore::new(self.0);
        let slot = Arc::new(Slot::new());
        let weak_slot = Arc::downgrade(&slot);
        let is_single = takes_one_message(request.uri().path());
        let gate = |body| SlotGatedBody {
            body,
            has_ended: false,
            is_single,
            held_frame: None,
            slots,
            slot: weak_slot,
        };

        let response = handler(request.map(|body| Body::new(gate(body)))).await;
        drop(slot);
        response
    }
}

/// A request body that delays its end until the request has a slot, which is a semaphore permit to
/// prepare a response. A handler that reads the whole body therefore waits while its connection
/// prepares too many responses.
struct SlotGatedBody {
    body: Body,
    has_ended: bool,
    /// True if the body is a single gRPC message. Its last frame is then held back until the
    /// request has a permit to prepare its response. Otherwise tonic would decode the message
    /// first, and every waiting request would hold a decoded message that no memory limit counts.
    is_single: bool,
    held_frame: Option<Frame<Bytes>>,
    slots: PollSemaphore,
    /// A weak reference to the cell that stores the request's permit to prepare a response. The
    /// cell is dropped when the response starts. If the request body ends after that, as in a
    /// streaming call, it does not wait for a permit.
    slot: Weak<Slot>,
}

impl HttpBody for SlotGatedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if !self.has_ended {
            let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
            match frame {
                Some(Ok(last)) if self.is_single && self.body.is_end_stream() => {
                    self.has_ended = true;
                    self.held_frame = Some(last);
                }
                frame => {
                    self.has_ended = frame.is_none();
                    // The wait for a permit (below) must not trigger the reader's timeout. So when
                    // the body ends, first return an empty frame: the reader then sees that
                    // `is_end_stream` is true and stops applying the timeout.
                    return Poll::Ready(frame.or_else(|| Some(Ok(Frame::data(Bytes::new())))));
                }
            }
        }

        if let Some(slot) = self.slot.upgrade()
            && slot.get().is_none()
        {
            let permit = ready!(self.slots.poll_acquire(context));
            slot.get_or_init(|| permit);
        }
        Poll::Ready(self.held_frame.take().map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended && self.held_frame.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    /// Guards against a memory attack with a thousand gRPC requests that are small on the wire but
    /// huge when decoded. A request must not be decoded while it waits for a slot (a permit to
    /// prepare its response).
    #[tokio::test]
    async fn grpc_message_is_incomplete_until_request_has_slot() {
        let slots = ResponseSlots::new();
        let slot_count = u32::try_from(RESPONSE_SLOTS).unwrap();
        let permits = Arc::clone(&slots.0).acquire_many_owned(slot_count).await.unwrap();

        let request = Request::post("/mezzo.v1.agent.Operator/Invoke");
        let request = request.body(Body::from("message")).unwrap();
        let read = |request: Request<Body>| async move {
            let mut body = request.into_body();
            body.frame().await.unwrap().unwrap().into_data().unwrap()
        };
        let mut response = std::pin::pin!(slots.run(request, read));
        assert!(futures::poll!(response.as_mut()).is_pending());

        drop(permits);
        assert_eq!(response.await, "message");
    }
}
