//! Time and memory limits for gRPC request bodies, which consist of messages with a five-byte
//! length prefix. tonic limits the size of each message, but not its duration or the total memory.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tonic::Status;

use crate::limits::Limits;
use crate::memory::budget::{Budget, Charge};
use crate::memory::partial_body::{AbortReason, PartialBody};
use crate::memory::unread_responses::MemoryGauge;

/// Size of the message prefix: the compression flag and the length.
pub(crate) const PREFIX_BYTES: usize = 5;

/// Returns whether the gRPC method at `path` takes exactly one message. In the public API, only the
/// methods named `Connect` take a stream.
pub(crate) fn takes_one_message(path: &str) -> bool {
    path.starts_with("/mezzo.v1.") && !path.ends_with("/Connect")
}

/// A gRPC request body that enforces time and memory limits. Reading fails if the first message
/// does not arrive in time, if a later message starts but does not finish in time, or if the memory
/// budget is exhausted.
#[derive(Debug)]
pub(crate) struct Frames<B> {
    body: B,
    limits: Limits,
    budget: Budget,
    progress: Progress,
    /// Tracks the partly received message: its timeout, and the memory reserved for it in `budget`.
    /// `None` between messages.
    partial: Option<PartialBody>,
    /// Counts the arriving message against the connection's memory, if the message is exempt from
    /// the budget.
    small_message: Arc<MemoryGauge>,
    last_charge: MessageCharge,
    /// True if the gRPC method takes exactly one message. tonic keeps the decoded message in memory
    /// while it waits for the end of the body. The message's timeout and memory reservation
    /// therefore apply until the body ends.
    is_single: bool,
    /// The frame that completes the single message, held back until the body ends.
    held_frame: Option<Frame<Bytes>>,
    has_ended: bool,
}

/// The memory reservation of a stream's last complete message, held until the reader polls again or
/// releases it. Clones share the reservation.
#[derive(Debug, Clone, Default)]
pub(crate) struct MessageCharge(Arc<Mutex<Charge>>);

impl MessageCharge {
    /// Keeps the larger of `charge` and the current reservation. One HTTP/2 frame can complete a
    /// large message and then a small message. The large message is still unread at that point, so
    /// its memory must stay reserved.
    fn hold(&self, charge: Charge) {
        let mut current = self.0.lock();
        if charge.reserved_bytes() > current.reserved_bytes() {
            *current = charge;
        }
    }

    pub(crate) fn release(&self) {
        *self.0.lock() = Charge::default();
    }
}

/// Tracks how much of the current gRPC message has arrived.
#[derive(Debug, Default)]
struct Progress {
    header: [u8; PREFIX_BYTES],
    /// Number of header bytes received.
    filled: usize,
    /// Number of message bytes still to come after a complete header.
    remaining: u64,
    /// Number of complete messages.
    messages: u64,
}

impl<B> Frames<B> {
    /// Wraps the body of a request to the gRPC method at `path`.
    pub(crate) fn new(
        path: &str,
        body: B,
        limits: Limits,
        budget: Budget,
        small_message: Arc<MemoryGauge>,
    ) -> Frames<B> {
        let partial = Some(PartialBody::new(limits.body, budget.clone()));
        Frames {
            body,
            limits,
            budget,
            progress: Progress::default(),
            partial,
            small_message,
            last_charge: MessageCharge::default(),
            is_single: takes_one_message(path),
            held_frame: None,
            has_ended: false,
        }
    }

    pub(crate) fn message_charge(&self) -> MessageCharge {
        self.last_charge.clone()
    }

    /// Returns whether the single message has arrived, so that only the end of the body may follow.
    fn is_complete(&self) -> bool {
        self.is_single && self.progress.messages > 0
    }

    /// Tracks message boundaries in the received bytes.
    fn track(&mut self, mut bytes: &[u8]) -> Result<(), Status> {
        if let Some(partial) = &mut self.partial {
            partial.received(bytes.len()).map_err(abort_status)?;
        }

        while !bytes.is_empty() {
            if self.is_complete() {
                return Err(Status::invalid_argument("this gRPC method takes only one message"));
            }

            let new_partial = || PartialBody::new(self.limits.body, self.budget.clone());
            let partial = self.partial.get_or_insert_with(new_partial);
            let progress = &mut self.progress;
            if progress.filled < PREFIX_BYTES {
                let count = bytes.len().min(PREFIX_BYTES - progress.filled);
                let (header, rest) = bytes.split_at(count);
                progress.header[progress.filled..][..count].copy_from_slice(header);
                progress.filled += count;
                bytes = rest;
                if progress.filled < PREFIX_BYTES {
                    break;
                }

                // The prefix consists of a compression flag and the message's length.
                let [_, length @ ..] = progress.header;
                let length = u32::from_be_bytes(length);
                progress.remaining = u64::from(length);
                let size = usize::try_from(length).unwrap_or(usize::MAX);
                partial.reserve(size)?;
            }

            let progress = &mut self.progress;
            let count = bytes.len().min(usize::try_from(progress.remaining).unwrap_or(usize::MAX));
            bytes = &bytes[count..];
            progress.remaining -= count as u64;
            if progress.remaining == 0 {
                progress.filled = 0;
                progress.messages += 1;
                if !self.is_single {
                    self.last_charge.hold(
                        self.partial.take().map(PartialBody::into_charge).unwrap_or_default(),
                    );
                }
            }
        }

        self.small_message.set(self.partial.as_ref().map_or(0, PartialBody::uncounted));
        Ok(())
    }
}

fn abort_status(reason: AbortReason) -> Status {
    Status::deadline_exceeded(match reason {
        AbortReason::Slow => "the gRPC request message took too long to arrive",
        AbortReason::Evicted => {
            "the gRPC request message stalled and was dropped to free memory for other requests; \
             send the request again"
        }
    })
}

impl<B> Body for Frames<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<axum::BoxError>,
{
    type Data = Bytes;
    type Error = axum::BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = &mut *self;
        // Release the memory of the previous message: the reader is polling again, so it has
        // consumed that message.
        this.last_charge.release();

        while !this.has_ended {
            let frame = match Pin::new(&mut this.body).poll_frame(context) {
                Poll::Ready(Some(Ok(frame))) => frame,
                Poll::Ready(Some(Err(error))) => return Poll::Ready(Some(Err(error.into()))),
                Poll::Ready(None) => {
                    this.has_ended = true;
                    break;
                }
                Poll::Pending => {
                    let Some(partial) = &mut this.partial else { return Poll::Pending };
                    let reason = ready!(partial.poll_aborted(context));
                    this.partial = None;
                    return Poll::Ready(Some(Err(abort_status(reason).into())));
                }
            };

            let messages_before = this.progress.messages;
            if let Some(data) = frame.data_ref()
                && let Err(status) = this.track(data)
            {
                return Poll::Ready(Some(Err(status.into())));
            }

            // This frame completed one message and began the next, for which memory is already
            // reserved. The handler may not poll again for a long time, so call `poll_aborted` now
            // to let other requests reclaim that memory. Ignore the result: if the memory is
            // reclaimed, a later poll reports the error.
            if this.progress.messages > messages_before
                && let Some(partial) = &mut this.partial
            {
                let _ = partial.poll_aborted(context);
            }

            if !this.is_complete() {
                return Poll::Ready(Some(Ok(frame)));
            }
            // Hold back the frame that completed the only message until the body ends. Drop later
            // frames: they are empty or contain trailers, and no gRPC handler reads request
            // trailers.
            this.held_frame.get_or_insert(frame);
        }

        let Some(held_frame) = this.held_frame.take() else { return Poll::Ready(None) };
        // The body has ended, so pass on the held-back frame. Another request may have reclaimed
        // the message's memory during the wait. In that case `track(&[])` fails; otherwise it stops
        // other requests from reclaiming the memory.
        Poll::Ready(Some(this.track(&[]).map(|()| held_frame).map_err(Into::into)))
    }

    fn is_end_stream(&self) -> bool {
        self.held_frame.is_none() && (self.has_ended || self.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http_body_util::{BodyExt, StreamBody};

    use super::*;
    use crate::memory::unread_responses::UnreadResponses;

    const BUDGET: usize = 1024 * 1024;

    fn frames(
        parts: Vec<Vec<u8>>,
        then_wait: bool,
    ) -> Frames<impl Body<Data = Bytes, Error = axum::BoxError> + Unpin> {
        use futures::StreamExt;
        let parts = parts.into_iter().map(|part| Ok(Frame::data(Bytes::from(part))));
        let parts = futures::stream::iter(parts);
        let stream =
            if then_wait { parts.chain(futures::stream::pending()).boxed() } else { parts.boxed() };

        let limits = Limits { body: Duration::from_millis(30), ..Limits::new(8) };
        let gauge = Arc::new(MemoryGauge::new(UnreadResponses::new(limits.unread).connection(), 0));
        Frames::new(
            "/mezzo.v1.Test/Connect",
            StreamBody::new(stream),
            limits,
            Budget::new(BUDGET),
            gauge,
        )
    }

    fn message(length: usize) -> Vec<u8> {
        let header = u32::try_from(length).expect("short").to_be_bytes();
        [&[0], &header[..], &vec![7; length]].concat()
    }

    async fn error_code<B: Body<Error = axum::BoxError> + Unpin>(
        mut frames: B,
    ) -> Option<tonic::Code> {
        loop {
            match frames.frame().await? {
                Ok(_) => {}
                Err(error) => return error.downcast_ref::<Status>().map(Status::code),
            }
        }
    }

    #[tokio::test]
    async fn passes_messages_at_any_chunk_size() {
        let all = [
            message(0),
            message(3),
            message(400_000),
            message(1),
            message(500_000),
            message(500_000),
        ]
        .concat();

        for size in [1, 5, 1000, all.len()] {
            let pieces = all.chunks(size).map(<[u8]>::to_vec).collect();
            let mut frames = frames(pieces, false);
            let passed = (&mut frames).collect().await.expect("passes").to_bytes();
            assert_eq!(passed, all);
            assert_eq!((frames.progress.filled, frames.progress.remaining), (0, 0));
        }
    }

    #[tokio::test]
    async fn first_and_partial_messages_time_out() {
        let timed_out = Some(tonic::Code::DeadlineExceeded);
        assert_eq!(error_code(frames(vec![], true)).await, timed_out);
        assert_eq!(error_code(frames(vec![message(3), vec![0, 0]], true)).await, timed_out);
        assert_eq!(
            error_code(frames(vec![message(3), message(3)[..6].to_vec()], true)).await,
            timed_out
        );
        // No timeout applies between messages.
        let waiting = error_code(frames(vec![message(3)], true));
        tokio::time::timeout(Duration::from_millis(200), waiting).await.expect_err("waits");
    }

    #[tokio::test]
    async fn waiting_stream_releases_memory_to_other_requests() {
        // Another request needs memory while a stream waits for data. A stream that waits between
        // messages holds no memory and must survive. A stream that has sent only a length prefix
        // has memory reserved and must be aborted.
        let announced = [&[0][..], &900_000_u32.to_be_bytes()].concat();
        for (parts, is_aborted) in [(vec![message(900_000)], false), (vec![announced], true)] {
            let mut frames = frames(parts, true);
            frames.limits.body = Duration::from_secs(600);
            frames.partial = Some(PartialBody::new(frames.limits.body, frames.budget.clone()));
            frames.frame().await.expect("a frame").expect("passes");
            assert!(futures::poll!(frames.frame()).is_pending());

            let mut other = Charge::default();
            other.grow(&frames.budget, 900_000).await.expect("room");
            match futures::poll!(frames.frame()) {
                Poll::Pending => assert!(!is_aborted),
                Poll::Ready(frame) => {
                    let error = frame
                        .expect("an error")
                        .expect_err("the stalled message should be evicted");
                    assert!(is_aborted && error.to_string().contains("stalled"), "{error}");
                }
            }
        }
    }

    #[tokio::test]
    async fn memory_is_charged_when_it_is_announced() {
        let announced = vec![[&[0][..], &2_000_000_u32.to_be_bytes()].concat()];
        assert_eq!(error_code(frames(announced, true)).await, Some(tonic::Code::ResourceExhausted));
    }

    #[tokio::test]
    async fn single_message_is_passed_on_only_when_body_ends() {
        let single = |parts: Vec<Vec<u8>>, then_wait: bool| {
            let mut body = frames(parts, then_wait);
            body.is_single = takes_one_message("/mezzo.v1.master.Operator/Invoke");
            body
        };

        let passed = single(vec![message(3), vec![]], false).collect().await.expect("passes");
        assert_eq!(passed.to_bytes(), message(3));

        let mut unfinished = single(vec![message(3)], true);
        let error = unfinished.frame().await.expect("an error").expect_err("times out");
        assert!(error.to_string().contains("took too long"), "{error}");

        let twice = single(vec![message(3), message(3)], false);
        assert_eq!(error_code(twice).await, Some(tonic::Code::InvalidArgument));
    }

    #[tokio::test]
    async fn paused_reader_does_not_block_memory() {
        let announced = [message(3), vec![0], 900_000_u32.to_be_bytes().to_vec()].concat();
        for part in [announced, message(900_000)] {
            let mut frames = frames(vec![part], true);
            frames.frame().await.expect("a frame").expect("passes");
            frames.message_charge().release();
            Charge::default().grow(&frames.budget, 900_000).await.expect("room");
        }
    }

    #[tokio::test]
    async fn large_message_stays_charged_when_small_message_follows() {
        let mut frames = frames(vec![[message(900_000), message(3)].concat()], true);
        frames.frame().await.expect("a frame").expect("passes");
        frames.budget.charge(900_000).expect_err("the reader still has the large message");
    }
}
