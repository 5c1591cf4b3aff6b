//! Writes the messages of a long-lived gRPC stream.
//!
//! tonic keeps a buffer of the size of the largest message that a stream has sent, until the stream
//! ends. No memory limit counts that buffer. [`send_messages`] allocates each batch of messages
//! separately.

use std::convert::Infallible;
use std::mem::take;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::Body;
use axum::response::Response;
use bytes::{BufMut, Bytes};
use futures::stream::{BoxStream, Stream, StreamExt};
use http::HeaderMap;
use hyper::body::{Body as HttpBody, Frame};
use parking_lot::Mutex;
use prost::Message;
use tonic::Status;

use crate::grpc::frames::PREFIX_BYTES;

/// Ready messages are batched up to this size before they are sent, as in tonic.
const BATCH_BYTES: usize = 32 * 1024;

/// The real body of a streaming response. It is stored in the response's extensions to bypass
/// tonic's encoder. The `attach_messages` middleware later makes it the response's body.
#[derive(Clone)]
struct AttachedBody(Arc<Mutex<Body>>);

/// Returns the response of a gRPC method that sends `messages`. The router must have the middleware
/// [`attach_messages`].
pub fn send_messages<M: Message + 'static>(
    messages: impl Stream<Item = Result<M, Status>> + Send + 'static,
) -> tonic::Response<BoxStream<'static, Result<M, Status>>> {
    let body = Body::new(Outgoing { messages: Some(messages.boxed()), status: None });
    let mut response = tonic::Response::new(futures::stream::empty::<Result<M, Status>>().boxed());
    response.extensions_mut().insert(AttachedBody(Arc::new(Mutex::new(body))));
    response
}

/// Middleware that replaces the empty body of a response of [`send_messages`] with the messages.
pub async fn attach_messages(mut response: Response) -> Response {
    if let Some(AttachedBody(body)) = response.extensions_mut().remove::<AttachedBody>() {
        *response.body_mut() = take(&mut *body.lock());
    }
    response
}

struct Outgoing<M: 'static> {
    /// `None` after the last message.
    messages: Option<BoxStream<'static, Result<M, Status>>>,
    /// The final gRPC status. It is set after the last message, and taken when the trailers are
    /// sent.
    status: Option<Status>,
}

impl<M: Message + 'static> HttpBody for Outgoing<M> {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let this = self.get_mut();
        let mut batch = Vec::new();
        while batch.len() < BATCH_BYTES
            && let Some(messages) = &mut this.messages
            && let Poll::Ready(next) = messages.poll_next_unpin(context)
        {
            // A stream that ends without an error has the status OK.
            let next = next.unwrap_or_else(|| Err(Status::ok("")));
            if let Err(status) = next.and_then(|message| encode(&message, &mut batch)) {
                this.messages = None;
                this.status = Some(status);
            }
        }

        if !batch.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(batch.into()))));
        }
        if this.messages.is_some() {
            return Poll::Pending;
        }

        Poll::Ready(this.status.take().map(|status| {
            let mut trailers = HeaderMap::new();
            // Ignore an error about an invalid message or metadata. `add_header` adds the status
            // code before those, so the client still gets the code.
            status.add_header(&mut trailers).ok();
            Ok(Frame::trailers(trailers))
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.messages.is_none() && self.status.is_none()
    }
}

/// Appends a message with its prefix to `batch`.
fn encode(message: &impl Message, batch: &mut Vec<u8>) -> Result<(), Status> {
    let bytes = message.encoded_len();
    let length = u32::try_from(bytes).map_err(|_| {
        Status::resource_exhausted(format!(
            "the response has {bytes} bytes, but gRPC allows at most 4 GiB"
        ))
    })?;
    batch.reserve(PREFIX_BYTES + bytes);
    batch.put_u8(0);
    batch.put_u32(length);
    message.encode_raw(batch);
    Ok(())
}

#[cfg(test)]
mod tests {
    use futures::stream::{iter, pending};
    use http_body_util::BodyExt;

    use super::*;

    async fn body<M: Message + 'static>(
        messages: impl Stream<Item = Result<M, Status>> + Send + 'static,
    ) -> Body {
        let mut response = Response::new(Body::empty());
        *response.extensions_mut() = send_messages(messages).into_parts().2;
        attach_messages(response).await.into_body()
    }

    #[tokio::test]
    async fn sends_messages_and_then_status() {
        for (error, code) in [(None, "0"), (Some(Err(Status::unavailable("gone"))), "14")] {
            let messages = iter([Ok(7_u32), Ok(9)].into_iter().chain(error));
            let sent = body(messages).await.collect().await.unwrap();
            assert_eq!(sent.trailers().unwrap()["grpc-status"], code);
            assert_eq!(sent.to_bytes()[..], [0, 0, 0, 0, 2, 8, 7, 0, 0, 0, 0, 2, 8, 9]);
        }
    }

    /// Regression test: each subscriber of operator events kept a buffer of the size of the
    /// cluster's state.
    #[tokio::test]
    async fn keeps_no_memory_of_sent_message() {
        let mut body = body(iter([Ok(vec![7_u8; 100_000])]).chain(pending())).await;
        let sent = body.frame().await.unwrap().unwrap().into_data().unwrap();
        assert!(sent.len() > 100_000 && sent.is_unique());
        assert!(futures::poll!(body.frame()).is_pending());
    }
}
