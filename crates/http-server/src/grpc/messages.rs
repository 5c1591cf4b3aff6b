//! Reads the messages of a long-lived gRPC stream.
//!
//! tonic keeps a buffer of the size of a stream's largest message until the stream ends, and no
//! memory limit counts that buffer. A few hundred silent streams could therefore hold gigabytes.
//! [`Messages`] allocates each message separately.

use std::mem::take;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use bytes::{Buf, Bytes};
use http::Extensions;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tonic::Status;

use crate::grpc::frames::{MessageCharge, PREFIX_BYTES};

/// Size limit of requests that contain little more than names or ids, such as those to the
/// reflection and health services. tonic reads and decodes them itself.
pub const SMALL_MESSAGE_BYTES: usize = 4096;

/// A request body that was moved into the request's extensions, so that the handler can read the
/// body instead of tonic.
#[derive(Clone)]
struct DetachedBody(Arc<Mutex<Body>>);

/// Middleware that hides the bodies of gRPC methods named `Connect`, and of `Names.Watch`, from
/// tonic. Their handlers read them with [`Messages`].
pub async fn detach_messages(mut request: Request) -> Request {
    let path = request.uri().path();
    if path.ends_with("/Connect") || path.ends_with(".Names/Watch") {
        let body = take(request.body_mut());
        request.extensions_mut().insert(DetachedBody(Arc::new(Mutex::new(body))));
    }
    request
}

/// The encoded messages that a client sends on one stream.
#[derive(Debug)]
pub struct Messages {
    body: Body,
    limit_bytes: usize,
    /// The unread part of the last HTTP/2 frame.
    received: Bytes,
    /// The bytes received so far of the current gRPC message, or of its length prefix while the
    /// prefix is incomplete.
    buffer: Vec<u8>,
    /// Length of the message that is arriving; `None` while its prefix is arriving.
    length: Option<usize>,
    last_charge: MessageCharge,
}

impl Messages {
    /// Takes the body that [`detach_messages`] has put into `extensions`. A message may have up to
    /// `limit_bytes`.
    ///
    /// # Errors
    /// The request did not pass through [`detach_messages`].
    pub fn from_extensions(
        extensions: &Extensions,
        limit_bytes: usize,
    ) -> Result<Messages, Status> {
        let DetachedBody(body) =
            extensions.get().ok_or_else(|| Status::internal("the gRPC stream has no body"))?;
        let mut messages = Messages::new(take(&mut *body.lock()), limit_bytes);
        messages.last_charge = extensions.get::<MessageCharge>().cloned().unwrap_or_default();
        Ok(messages)
    }

    /// Releases the memory budget that is reserved for the last message. Reading the next message
    /// does this too. Call this before waiting for something that the client can delay, so that the
    /// client cannot keep the memory reserved.
    pub fn release(&self) {
        self.last_charge.release();
    }

    fn new(body: Body, limit_bytes: usize) -> Messages {
        Messages {
            body,
            limit_bytes,
            received: Bytes::new(),
            buffer: Vec::new(),
            length: None,
            last_charge: MessageCharge::default(),
        }
    }

    /// Returns the next message, or `None` at the end of the stream. Cancel-safe.
    ///
    /// # Errors
    /// The message is too large, compressed or incomplete, or the connection failed. Do not read on
    /// after an error.
    pub async fn message(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            let wanted = self.length.unwrap_or(PREFIX_BYTES);
            let available = self.received.len().min(wanted - self.buffer.len());
            self.buffer.extend_from_slice(&self.received[..available]);
            self.received.advance(available);

            if self.buffer.len() < wanted {
                // `received` is empty now, but still references the connection's read buffer.
                // Replace it, so that the buffer can be freed during the wait for the next frame.
                self.received = Bytes::new();
                match self.body.frame().await {
                    Some(Ok(frame)) => self.received = frame.into_data().unwrap_or_default(),
                    Some(Err(error)) => return Err(Status::from_error(error.into_inner())),
                    None if self.length.is_none() && self.buffer.is_empty() => return Ok(None),
                    None => return Err(Status::internal("the gRPC stream ended within a message")),
                }
            } else if self.length.take().is_some() {
                return Ok(Some(take(&mut self.buffer).into()));
            } else {
                let length = self.announced_length()?;
                self.length = Some(length);
                self.buffer = Vec::with_capacity(length);
            }
        }
    }

    fn announced_length(&self) -> Result<usize, Status> {
        let mut prefix = self.buffer.as_slice();
        if prefix.get_u8() != 0 {
            return Err(Status::unimplemented(
                "compressed gRPC messages are not supported; turn compression off",
            ));
        }

        let length = prefix.get_u32() as usize;
        let limit = self.limit_bytes;
        if length > limit {
            return Err(Status::out_of_range(format!(
                "the gRPC message is too large: it has {length} bytes, and the limit is {limit} bytes"
            )));
        }
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use tonic::Code;

    use super::*;

    fn messages(bytes: &[u8], frame_bytes: usize) -> Messages {
        let frames = bytes.chunks(frame_bytes).map(|frame| Ok::<_, Infallible>(frame.to_vec()));
        Messages::new(Body::from_stream(futures::stream::iter(Vec::from_iter(frames))), 100)
    }

    /// Regression test: 60 silent streams held 1.2 GB, because each kept the buffer of its first
    /// message.
    #[tokio::test]
    async fn keeps_no_memory_between_messages_at_any_frame_size() {
        let sent = [&[0, 0, 0, 0, 100][..], &[7; 100], &[0; 5], &[0, 0, 0, 0, 1, 9]].concat();
        for frame_bytes in [1, 4, 105, sent.len()] {
            let mut messages = messages(&sent, frame_bytes);
            for expected in [&[7; 100][..], &[], &[9]] {
                let message = messages.message().await.unwrap().unwrap();
                assert_eq!(message, expected);
                assert_eq!(messages.buffer.capacity(), 0);
            }
            assert_eq!(messages.message().await.unwrap(), None);
        }
    }

    #[tokio::test]
    async fn rejects_large_compressed_and_truncated_messages() {
        for (bytes, code) in [
            (&[0, 0, 0, 0, 101][..], Code::OutOfRange),
            (&[1, 0, 0, 0, 0], Code::Unimplemented),
            (&[0, 0, 0, 0, 2, 7], Code::Internal),
            (&[0, 0], Code::Internal),
        ] {
            assert_eq!(messages(bytes, 3).message().await.unwrap_err().code(), code, "{bytes:?}");
        }
    }
}
