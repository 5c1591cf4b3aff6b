//! A request body that a second attempt can send if the first attempt has not read it.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use crate::lock;

/// hyper's client drops a request that it cannot send. The attempts therefore share the client's body, and the first
/// attempt that reads from the body takes it.
pub(crate) struct RequestBody {
    unread: Arc<Mutex<Option<Incoming>>>,
    taken: Option<Incoming>,
    size: SizeHint,
}

impl RequestBody {
    pub(crate) fn new(body: Incoming) -> Self {
        RequestBody {
            size: body.size_hint(),
            unread: Arc::new(Mutex::new(Some(body))),
            taken: None,
        }
    }

    /// Returns the body for one attempt.
    pub(crate) fn lend(&self) -> Self {
        RequestBody { unread: Arc::clone(&self.unread), taken: None, size: self.size_hint() }
    }

    /// Takes the body back from a failed attempt. Returns `None` if that attempt has begun to read it.
    pub(crate) fn reclaim(self) -> Option<Self> {
        lock(&self.unread).take().map(RequestBody::new)
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let RequestBody { unread, taken, .. } = self.get_mut();
        if taken.is_none() {
            *taken = lock(unread).take();
        }
        taken.as_mut().map_or(Poll::Ready(None), |body| Pin::new(body).poll_frame(context))
    }

    fn is_end_stream(&self) -> bool {
        self.size_hint().exact() == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        self.taken.as_ref().map_or(self.size, Body::size_hint)
    }
}
