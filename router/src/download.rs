//! The body of a response, on its way to the client.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{StatusCode, Version};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::time::timeout;

use crate::chunk::Chunk;
use crate::connection::Connection;
use crate::error::ProxyError;
use crate::limits::{REFUSAL_BYTES, REFUSAL_FRAMES_MAX, REFUSAL_TIMEOUT};
use crate::record::Record;
use crate::transfer::{DownloadState, Transfer};
use crate::tunnel::Tunnel;

pub(crate) struct Download {
    /// `None` after a tunnel has taken the record.
    record: Option<Record>,
    /// Frames that have left the source before the headers were sent.
    ahead: VecDeque<Frame<Bytes>>,
    source: Source,
    status: StatusCode,
    transfer: Rc<Transfer>,
    /// True if the request stays in progress until its last [`Chunk`] is sent.
    counts_chunks: bool,
}

/// The origin of the remaining bytes.
#[derive(Default)]
pub(crate) enum Source {
    #[default]
    Empty,
    Text(Bytes),
    Backend(Incoming, Connection),
    Truncated,
}

impl Download {
    pub(crate) fn new(
        source: Source,
        status: StatusCode,
        record: Record,
        transfer: Rc<Transfer>,
    ) -> Self {
        transfer.download.set(DownloadState::WaitingForClient);
        let counts_chunks =
            transfer.version == Version::HTTP_2 && matches!(source, Source::Backend(..));
        let mut download = Download {
            record: Some(record),
            ahead: VecDeque::new(),
            source,
            status,
            transfer,
            counts_chunks,
        };
        // hyper never polls an empty body.
        if download.is_end_stream() && status != StatusCode::SWITCHING_PROTOCOLS {
            download.finish();
        }
        download
    }

    pub(crate) fn transfer(&self) -> &Transfer {
        &self.transfer
    }

    /// Takes the backend's connection out of a response with the status 101.
    pub(crate) fn take_tunnel(&mut self) -> Option<Tunnel> {
        let Source::Backend(_, connection) = mem::take(&mut self.source) else { return None };
        connection.into_tunnel(self.record.take()?)
    }

    fn finish(&mut self) {
        if let Source::Backend(_, connection) = mem::take(&mut self.source) {
            connection.release(self.status);
        }
    }

    /// Collects a short body, so that it leaves together with the headers. An HTTP/2 client such as
    /// curl cuts its upload short when it sees an error status, which resets the stream and would
    /// lose the rest of the response.
    pub(crate) async fn read_ahead(&mut self) {
        let reading = async {
            while self.bytes_ahead() < REFUSAL_BYTES
                && self.ahead.len() < REFUSAL_FRAMES_MAX
                && let Some(frame) = poll_fn(|context| self.poll_source(context)).await
            {
                self.ahead.push_back(frame);
            }
        };
        let _ = timeout(REFUSAL_TIMEOUT, reading).await;
        self.transfer.download.set(DownloadState::WaitingForClient);
    }

    fn chunk_of(&self, frame: Frame<Bytes>) -> Frame<Chunk> {
        let transfer = self.counts_chunks.then(|| Rc::clone(&self.transfer));
        frame.map_data(|bytes| Chunk::new(bytes, transfer))
    }

    fn bytes_ahead(&self) -> u64 {
        self.ahead.iter().filter_map(Frame::data_ref).map(|data| data.len() as u64).sum()
    }

    /// Returns `None` once the source is empty or truncated.
    fn poll_source(&mut self, context: &Context<'_>) -> Poll<Option<Frame<Bytes>>> {
        let Some(record) = &mut self.record else { return Poll::Ready(None) };
        let result = match &mut self.source {
            Source::Empty | Source::Truncated => return Poll::Ready(None),
            Source::Text(text) => Ok(Some(Frame::data(mem::take(text)))),
            Source::Backend(body, connection) => {
                self.transfer.download.set(DownloadState::WaitingForBackend);
                ready!(connection.poll_body(context, body)).transpose()
            }
        };

        // hyper asks for the next frame as soon as the client has room for it.
        self.transfer.download.set(DownloadState::WaitingForClient);
        let Ok(frame) = result else {
            record.error = result.err();
            self.source = Source::Truncated;
            return Poll::Ready(None);
        };

        let data = frame.as_ref().and_then(Frame::data_ref);
        let bytes = data.map_or(0, Bytes::len);
        record.bytes += bytes as u64;
        self.transfer.record_progress(bytes);
        if data.is_none() || self.source.is_end_stream() {
            self.finish();
        }
        Poll::Ready(frame)
    }
}

impl Body for Download {
    type Data = Chunk;
    type Error = ProxyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Chunk>, ProxyError>>> {
        if let Some(frame) = self.ahead.pop_front() {
            return Poll::Ready(Some(Ok(self.chunk_of(frame))));
        }
        let frame = ready!(self.poll_source(context));
        if !matches!(self.source, Source::Truncated) {
            return Poll::Ready(frame.map(|frame| Ok(self.chunk_of(frame))));
        }

        if !self.transfer.is_truncated.replace(true) {
            // An immediate error would make hyper discard the status and the bytes that it has not
            // sent yet.
            context.waker().wake_by_ref();
        } else if self.transfer.version == Version::HTTP_2 {
            return Poll::Ready(Some(Err(ProxyError::Truncated)));
        }
        // The watchdog closes an HTTP/1 connection as soon as its output is flushed.
        Poll::Pending
    }

    fn is_end_stream(&self) -> bool {
        self.ahead.is_empty() && self.source.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.source.size_hint() + SizeHint::with_exact(self.bytes_ahead())
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        self.transfer.download.set(DownloadState::Ended);
    }
}

impl Source {
    fn is_end_stream(&self) -> bool {
        match self {
            Source::Empty => true,
            Source::Text(text) => text.is_empty(),
            Source::Backend(body, _) => body.is_end_stream(),
            Source::Truncated => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Source::Empty => SizeHint::with_exact(0),
            Source::Text(text) => SizeHint::with_exact(text.len() as u64),
            Source::Backend(body, _) => body.size_hint(),
            Source::Truncated => SizeHint::default(),
        }
    }
}
