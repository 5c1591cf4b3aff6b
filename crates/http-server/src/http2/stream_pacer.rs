//! Passes new HTTP/2 streams to hyper a few at a time.
//!
//! hyper decodes all frames that it can read before it hands over the first request. One packet can
//! open a thousand streams. Decoding them all would block a thread for milliseconds and allocate
//! megabytes before any limit applies.

use std::mem::take;
use std::task::{Context, Poll};

use tokio::io::ReadBuf;

use crate::http2::frame_scanner::{FrameScanner, HEADERS};

/// Number of streams that a connection may open before it lets other tasks run.
const STREAMS_PER_TURN: usize = 16;

/// Limits how many new HTTP/2 streams hyper sees at once on one connection. After
/// [`STREAMS_PER_TURN`] streams, buffers the remaining received bytes until other tasks have had a
/// chance to run.
#[derive(Debug, Default)]
pub(crate) struct StreamPacer {
    scanner: FrameScanner,
    /// Number of streams opened since the connection's task last yielded or waited for data.
    opened: usize,
    /// Received bytes that have not been passed to hyper yet. They are at most the result of one
    /// socket read.
    held: Vec<u8>,
}

impl StreamPacer {
    /// Moves the bytes that were held back from hyper to `buffer`, and returns whether there were
    /// any. If the peer has opened [`STREAMS_PER_TURN`] streams since the last yield, instead
    /// resets that count and returns `Pending` once, so that other tasks can run.
    pub(crate) fn poll_held(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<bool> {
        if self.opened >= STREAMS_PER_TURN {
            self.opened = 0;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let held = take(&mut self.held);
        let (fitting, rest) = held.split_at(held.len().min(buffer.remaining()));
        buffer.put_slice(fitting);
        self.held = rest.to_vec();
        Poll::Ready(!held.is_empty())
    }

    /// Resets the count of opened streams. Call this when a read has to wait for the peer, because
    /// the connection then yields to other tokio tasks anyway.
    pub(crate) fn pause(&mut self) {
        self.opened = 0;
    }

    /// Counts the new streams in `buffer`, from the offset `start`. Once the count reaches
    /// [`STREAMS_PER_TURN`], removes the remaining bytes from `buffer` and keeps them for a later
    /// read.
    pub(crate) fn limit(&mut self, buffer: &mut ReadBuf<'_>, start: usize) {
        let mut rest = &buffer.filled()[start..];
        while self.opened < STREAMS_PER_TURN
            && let Some(frame) = self.scanner.next(&mut rest)
        {
            self.opened += usize::from(frame.kind == HEADERS);
        }
        self.held.splice(0..0, rest.iter().copied());
        buffer.set_filled(buffer.filled().len() - rest.len());
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn delivers_a_burst_of_streams_unchanged_in_several_turns() {
        let frames = (0..100).flat_map(|stream| [0, 0, 1, HEADERS, 0, 0, 0, 0, stream, 0x82]);
        let sent =
            Vec::from_iter(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".iter().copied().chain(frames));

        for size in [7, 100, sent.len()] {
            let mut pacer = StreamPacer { held: sent.clone(), ..StreamPacer::default() };
            let mut delivered = Vec::new();
            let mut pauses = 0;
            let mut storage = vec![0; size];
            loop {
                let mut buffer = ReadBuf::new(&mut storage);
                match pacer.poll_held(&mut Context::from_waker(Waker::noop()), &mut buffer) {
                    Poll::Pending => pauses += 1,
                    Poll::Ready(true) => pacer.limit(&mut buffer, 0),
                    Poll::Ready(false) => break,
                }
                delivered.extend_from_slice(buffer.filled());
            }

            assert_eq!(
                (&delivered, pauses),
                (&sent, 100 / STREAMS_PER_TURN),
                "reads of {size} bytes"
            );
        }
    }
}
