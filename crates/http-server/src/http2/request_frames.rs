//! Inspects the HTTP/2 frames that carry requests: reports DATA frames, and refuses trailers.
//!
//! The `h2` crate keeps the trailers of a request until its stream ends, even if the handler has
//! dropped the body. Two kilobytes of trailers can decode to 100 KB, and the server cannot see that
//! memory. No API of Mezzo has request trailers, and gRPC does not allow them.

use std::io;
use std::sync::Arc;

use crate::http2::frame_scanner::{CONTINUATION, END_HEADERS, FrameHeader, FrameScanner, HEADERS};
use crate::http2::unread_data::UnreadData;

/// Follows the request frames of one connection.
#[derive(Debug)]
pub(crate) struct RequestFrames {
    scanner: FrameScanner,
    /// The highest stream id that the peer has opened.
    last_stream: u32,
    last_frame: Option<FrameHeader>,
    unread: Arc<UnreadData>,
}

impl RequestFrames {
    pub(crate) fn new(unread: Arc<UnreadData>) -> Self {
        Self { scanner: FrameScanner::default(), last_stream: 0, last_frame: None, unread }
    }

    /// Scans received bytes.
    ///
    /// # Errors
    /// The peer has sent trailers, so its connection must be closed.
    pub(crate) fn received(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut rest = bytes;
        let mut has_trailers = false;
        let frames = std::iter::from_fn(|| {
            let frame = self.scanner.next(&mut rest)?;
            self.last_frame = Some(frame);
            if frame.kind == HEADERS {
                has_trailers |= frame.stream <= self.last_stream;
                self.last_stream = frame.stream;
            }
            Some(frame)
        });
        self.unread.record_received(bytes.len(), frames);
        self.unread.set_incomplete_headers(self.last_frame.is_some_and(|frame| {
            matches!(frame.kind, HEADERS | CONTINUATION)
                && (frame.flags & END_HEADERS == 0 || self.scanner.is_within_payload())
        }));

        if has_trailers {
            return Err(io::Error::other("the peer sent HTTP/2 request trailers"));
        }
        Ok(())
    }
}
