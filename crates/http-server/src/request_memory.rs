//! Counts the headers and small bodies of requests against the memory of their connection.
//!
//! Small bodies are exempt from the memory budget (see `budget`), so that small requests always succeed. But one HTTP/2
//! connection can leave a thousand such requests unfinished, and HPACK encodes a repeated header in a single byte.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::Request;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use crate::limits::FREE_BYTES;
use crate::unread_responses::{ConnectionMemory, MemoryGuard};

/// Headers or a body of up to this size are not counted, because the estimate for the stream already covers them.
const TYPICAL_BYTES: usize = 2 * 1024;

/// Estimated memory of an entry in a `HeaderMap`, without its name and value. Includes the map's spare capacity.
const HEADER_ENTRY_BYTES: usize = 160;

/// A varying number of bytes that count against the memory of a connection.
#[derive(Debug)]
pub(crate) struct MemoryGauge {
    connection: Arc<ConnectionMemory>,
    /// Values up to this size count as zero, so that ordinary requests do not touch the shared counters.
    free_bytes: usize,
    guard: Option<MemoryGuard>,
}

impl MemoryGauge {
    pub(crate) fn new(connection: Arc<ConnectionMemory>, free_bytes: usize) -> Self {
        Self { connection, free_bytes, guard: None }
    }

    /// Returns a gauge for the headers or the body of one request.
    pub(crate) fn for_request(connection: &Arc<ConnectionMemory>) -> Self {
        Self::new(Arc::clone(connection), TYPICAL_BYTES)
    }

    /// Counts `bytes` instead of the previous value.
    pub(crate) fn set(&mut self, bytes: usize) {
        if self.guard.as_ref().map(MemoryGuard::bytes) != Some(bytes) {
            // Release the previous value first, so that the two values are never counted together.
            self.guard = None;
            self.guard = (bytes > self.free_bytes).then(|| self.connection.count(bytes));
        }
    }

    /// Returns whether the gauge counts any bytes while all connections together are far above the memory limit.
    pub(crate) fn adds_to_overload(&self) -> bool {
        self.guard.is_some() && self.connection.is_far_over_limit()
    }
}

/// Returns the estimated memory of the request's URI and headers, in bytes.
pub(crate) fn head_bytes<B>(request: &Request<B>) -> usize {
    let uri = request.uri();
    let authority = uri.authority().map_or(0, |authority| authority.as_str().len());
    let path = uri.path_and_query().map_or(0, |path| path.as_str().len());
    let headers = request.headers().iter();
    let headers =
        headers.map(|(name, value)| HEADER_ENTRY_BYTES + name.as_str().len() + value.len());
    authority + path + headers.sum::<usize>()
}

/// A request body that counts the bytes that have been read from it, until it is dropped. It counts at most
/// [`FREE_BYTES`], because larger bodies count against the memory budget.
pub(crate) struct MeteredBody {
    body: Incoming,
    received: usize,
    gauge: MemoryGauge,
}

impl MeteredBody {
    pub(crate) fn new(body: Incoming, gauge: MemoryGauge) -> Self {
        Self { body, received: 0, gauge }
    }
}

impl Body for MeteredBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let this = &mut *self;
        let frame = ready!(Pin::new(&mut this.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            this.received = (this.received + data.len()).min(FREE_BYTES);
            this.gauge.set(this.received);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
