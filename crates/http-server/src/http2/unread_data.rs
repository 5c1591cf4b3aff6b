//! Counts the HTTP/2 DATA frames that have arrived, but that no handler has read yet.
//!
//! A client can stop the handler of a stream by not reading its responses, and then fill the flow
//! control window. The `h2` crate keeps each frame as a slice of its read buffer, so even a small
//! frame can keep a whole buffer in memory. hyper does not report these frames. This module
//! therefore compares the frames on the socket with those that the request bodies return.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use futures::task::AtomicWaker;
use http::{Request, Version};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;

use crate::http2::frame_scanner::{DATA, FrameHeader, HEAD_BYTES, HEADERS};
use crate::memory::unread_responses::{ConnectionMemory, MemoryGauge};

/// Size of one read buffer of the `h2` crate, which is at most what one frame keeps in memory.
const READ_BUFFER_BYTES: usize = 32 * 1024;

/// Memory of a frame's entry in the queue of the `h2` crate. The queue never shrinks.
const QUEUE_ENTRY_BYTES: usize = 256;

/// Unread data of up to this size is not counted, so that ordinary requests do not touch the shared
/// counters.
const FREE_UNREAD_BYTES: usize = 16 * 1024;

/// The unread DATA frames of one connection.
#[derive(Debug)]
pub(crate) struct UnreadData {
    /// Number of request bodies that may have unread frames.
    lagging_bodies: AtomicUsize,
    /// True if hyper may have received requests that it has not passed to a handler yet. This
    /// happens because hyper reads all available frames before it passes on any request.
    has_new_requests: AtomicBool,
    /// True if the headers of the latest request have not arrived in full.
    has_incomplete_headers: AtomicBool,
    backlog: Mutex<Backlog>,
    gauge: MemoryGauge,
}

/// The frames that have arrived since the connection last had no unread frames.
#[derive(Debug, Default)]
struct Backlog {
    unread_frames: usize,
    /// Received bytes of all kinds that may share a read buffer with an unread frame.
    shared_bytes: usize,
    /// The stream of the first frame, and whether any other stream has received a frame too.
    stream: Option<u32>,
    has_several_streams: bool,
    /// The highest number of unread frames in the whole life of the connection.
    peak_frames: usize,
}

impl Backlog {
    fn receive(&mut self, frame: FrameHeader) {
        self.unread_frames = self.unread_frames.saturating_add(1);
        self.has_several_streams |= *self.stream.get_or_insert(frame.stream) != frame.stream;
    }

    fn read(&mut self, length: usize) {
        self.unread_frames = self.unread_frames.saturating_sub(1);
        // The frames of a single stream are read in order, so no older frame keeps this one in
        // memory.
        if !self.has_several_streams {
            self.shared_bytes = self.shared_bytes.saturating_sub(HEAD_BYTES + length);
        }
    }
}

impl UnreadData {
    pub(crate) fn new(memory: Arc<ConnectionMemory>) -> Arc<Self> {
        let gauge = MemoryGauge::new(memory, FREE_UNREAD_BYTES);
        Arc::new(Self {
            lagging_bodies: AtomicUsize::new(0),
            has_new_requests: AtomicBool::new(false),
            has_incomplete_headers: AtomicBool::new(false),
            backlog: Mutex::default(),
            gauge,
        })
    }

    /// Records that the connection has received `bytes` bytes, in which `frames` begin.
    pub(crate) fn record_received(&self, bytes: usize, frames: impl Iterator<Item = FrameHeader>) {
        self.update(|backlog| {
            backlog.shared_bytes = backlog.shared_bytes.saturating_add(bytes);
            for frame in frames {
                match frame.kind {
                    HEADERS => self.has_new_requests.store(true, Ordering::Relaxed),
                    DATA if frame.length > 0 => backlog.receive(frame),
                    _ => {}
                }
            }
        });
    }

    pub(crate) fn set_incomplete_headers(&self, is_incomplete: bool) {
        self.has_incomplete_headers.store(is_incomplete, Ordering::Relaxed);
    }

    /// Records that hyper has been polled, and so has passed on or refused every request whose
    /// headers are complete.
    pub(crate) fn record_poll(&self) {
        if !self.has_incomplete_headers.load(Ordering::Relaxed)
            && self.has_new_requests.swap(false, Ordering::Relaxed)
        {
            self.update(|_| {});
        }
    }

    /// Wraps the body of a new request, so that the frames that its handler reads are no longer
    /// counted.
    pub(crate) fn track(self: &Arc<Self>, request: Request<Incoming>) -> Request<TrackedBody> {
        // Exempt agents from the memory limit. A busy master delays reading from all agents, so the
        // limit would disconnect healthy agents, and their reconnections would add to the load.
        let is_agent = request.uri().path().starts_with("/mezzo.internal.");
        let is_tracked =
            request.version() == Version::HTTP_2 && !request.body().is_end_stream() && !is_agent;
        let reader = is_tracked.then(|| Reader::new(Arc::clone(self)));
        request.map(|body| TrackedBody { body, reader })
    }

    fn update(&self, change: impl FnOnce(&mut Backlog)) {
        let mut backlog = self.backlog.lock();
        // Unless a request lags, all frames were read or discarded.
        let is_lagging = || {
            self.lagging_bodies.load(Ordering::Relaxed) > 0
                || self.has_new_requests.load(Ordering::Relaxed)
        };
        if backlog.unread_frames == 0 || !is_lagging() {
            *backlog = Backlog { peak_frames: backlog.peak_frames, ..Backlog::default() };
        }

        change(&mut backlog);
        let frames = if is_lagging() { backlog.unread_frames } else { 0 };
        backlog.peak_frames = backlog.peak_frames.max(frames);
        let buffers = backlog.shared_bytes.min(frames.saturating_mul(READ_BUFFER_BYTES));
        self.gauge.set(buffers + backlog.peak_frames * QUEUE_ENTRY_BYTES);
    }
}

/// Tracks whether one request body may have unread frames. It is also the body's waker, because the
/// wakeup is the only sign that a frame has arrived.
#[derive(Debug)]
struct Reader {
    connection: Arc<UnreadData>,
    state: Mutex<ReaderState>,
    handler_waker: AtomicWaker,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReaderState {
    /// The body may have unread frames.
    Lagging,
    /// The handler is polling the body, and no frame has arrived since the poll began. Counts as
    /// lagging.
    Polling,
    /// The body has no unread frames, and its handler is waiting for the next one.
    Waiting,
    Dropped,
}

impl Reader {
    fn new(connection: Arc<UnreadData>) -> Arc<Self> {
        connection.lagging_bodies.fetch_add(1, Ordering::Relaxed);
        let state = Mutex::new(ReaderState::Lagging);
        Arc::new(Self { connection, state, handler_waker: AtomicWaker::new() })
    }

    fn change_state(&self, next: impl FnOnce(ReaderState) -> ReaderState) {
        let is_lagging = |state| matches!(state, ReaderState::Lagging | ReaderState::Polling);
        let mut state = self.state.lock();
        let count = &self.connection.lagging_bodies;
        let before = *state;
        if before != ReaderState::Dropped {
            *state = next(before);
        }

        match (is_lagging(before), is_lagging(*state)) {
            (false, true) => _ = count.fetch_add(1, Ordering::Relaxed),
            (true, false) => _ = count.fetch_sub(1, Ordering::Relaxed),
            _ => {}
        }
    }
}

impl Wake for Reader {
    fn wake(self: Arc<Self>) {
        self.change_state(|_| ReaderState::Lagging);
        self.handler_waker.wake();
    }
}

/// A request body that reports its reads to [`UnreadData`].
#[derive(Debug)]
pub(crate) struct TrackedBody {
    body: Incoming,
    reader: Option<Arc<Reader>>,
}

impl Body for TrackedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Self { body, reader } = &mut *self;
        let Some(reader) = reader else { return Pin::new(body).poll_frame(context) };

        reader.handler_waker.register(context.waker());
        reader.change_state(|_| ReaderState::Polling);
        let waker = Waker::from(Arc::clone(reader));
        let polled = Pin::new(body).poll_frame(&mut Context::from_waker(&waker));

        let data = match &polled {
            Poll::Ready(Some(Ok(frame))) => frame.data_ref(),
            _ => None,
        };
        reader.change_state(|state| match (state, data) {
            (ReaderState::Polling, None) => ReaderState::Waiting,
            _ => ReaderState::Lagging,
        });
        reader.connection.update(|backlog| match data {
            Some(data) if !data.is_empty() => backlog.read(data.len()),
            _ => {}
        });
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        if let Some(reader) = &self.reader {
            reader.change_state(|_| ReaderState::Dropped);
            reader.connection.update(|_| {});
        }
    }
}
