//! Request bodies with size, time and memory limits.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::{Bytes, BytesMut};
use http::{HeaderMap, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::Body as HttpBody;

use crate::limits::Limits;
use crate::memory::budget::{Budget, BudgetExhausted, Charge};
use crate::memory::partial_body::{AbortReason, PART, PartialBody};

/// A body that was read.
#[derive(Debug)]
pub struct BufferedBody {
    pub bytes: Bytes,
    /// The reservation of the body's memory in the budget. Keep it for as long as any data derived
    /// from the body exists.
    pub charge: Arc<Charge>,
}

impl BufferedBody {
    /// Parses the body. A large body is parsed on a blocking thread, so that it does not delay
    /// other requests.
    pub async fn parse<T: Send + 'static>(
        &self,
        parse: impl FnOnce(Bytes) -> T + Send + 'static,
    ) -> T {
        crate::heavy_work::parse(self.bytes.clone(), Arc::clone(&self.charge), parse).await
    }
}

/// Failure to read a body.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    #[error("the request body exceeds the limit of {limit} bytes")]
    TooLong { limit: usize },
    #[error(
        "the request body arrived too slowly: {received} bytes arrived, and then less than {PART} \
         bytes in {} s",
        .time.as_secs()
    )]
    TooSlow { received: usize, time: Duration },
    #[error(
        "the request body stalled after {received} bytes and was dropped to free memory for other \
         requests; send the request again"
    )]
    Evicted { received: usize },
    #[error(transparent)]
    Busy(#[from] BudgetExhausted),
    #[error("the request body could not be read: {0}")]
    Broken(axum::Error),
}

impl BodyError {
    /// Returns the HTTP status for the response.
    pub fn status(&self) -> StatusCode {
        match self {
            BodyError::TooLong { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            BodyError::TooSlow { .. } | BodyError::Evicted { .. } => StatusCode::REQUEST_TIMEOUT,
            BodyError::Busy(_) => StatusCode::SERVICE_UNAVAILABLE,
            BodyError::Broken(_) => StatusCode::BAD_REQUEST,
        }
    }
}

/// Reads a body to its end.
///
/// # Errors
/// The body exceeds `limit` bytes or times out, the memory budget is exhausted, or the peer aborts.
/// See [`BodyError::status`].
pub async fn read_body(
    headers: &HeaderMap,
    mut body: Body,
    limit: usize,
    limits: &Limits,
    budget: &Budget,
) -> Result<BufferedBody, BodyError> {
    let content_length = headers
        .get(header::CONTENT_LENGTH)
        .and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    if content_length.is_some_and(|length| length > limit as u64) {
        return Err(BodyError::TooLong { limit });
    }

    let mut partial = PartialBody::new(limits.body, budget.clone());
    let abort_error = |reason, received| match reason {
        AbortReason::Slow => BodyError::TooSlow { received, time: limits.body },
        AbortReason::Evicted => BodyError::Evicted { received },
    };
    let mut only_chunk: Option<Bytes> = None;
    let mut buffer = BytesMut::new();
    loop {
        let received = only_chunk.as_ref().map_or(buffer.len(), Bytes::len);
        let frame = if body.is_end_stream() {
            // The whole body has arrived, so apply no timeout. This read may still wait, because
            // the connection limits how many responses are prepared at once; see `response_slots`.
            body.frame().await
        } else {
            // Cancel-safe: a frame is either received in full or stays in the body.
            tokio::select! {
                biased;
                frame = body.frame() => frame,
                reason = poll_fn(|context| partial.poll_aborted(context)) => {
                    return Err(abort_error(reason, received));
                }
            }
        };

        let length = match &frame {
            Some(Ok(frame)) => frame.data_ref().map_or(0, Bytes::len),
            _ => 0,
        };
        partial.received(length).map_err(|reason| abort_error(reason, received))?;

        let Some(frame) = frame else { break };
        let Ok(data) = frame.map_err(BodyError::Broken)?.into_data() else { continue };
        if data.is_empty() {
            continue;
        }
        let length = received + data.len();
        if length > limit {
            return Err(BodyError::TooLong { limit });
        }
        partial.grow(length).await?;

        // Most bodies arrive as a single chunk, which need not be copied.
        match only_chunk.take() {
            None if buffer.is_empty() => only_chunk = Some(data),
            previous_chunk => {
                buffer.extend_from_slice(&previous_chunk.unwrap_or_default());
                buffer.extend_from_slice(&data);
            }
        }
    }

    let bytes = only_chunk.unwrap_or_else(|| buffer.freeze());
    Ok(BufferedBody { bytes, charge: Arc::new(partial.into_charge()) })
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use hyper::body::Frame;

    use super::*;

    const LIMITS: Limits = Limits { body: Duration::from_millis(50), ..Limits::new(8) };

    async fn read(body: Body, limit: usize) -> Result<Bytes, BodyError> {
        let budget = Budget::new(256 * 1024);
        let result = read_body(&HeaderMap::new(), body, limit, &LIMITS, &budget).await;
        result.map(|received| received.bytes)
    }

    fn chunked_body(count: usize) -> Body {
        let chunk = || Ok::<_, std::io::Error>(Frame::data(Bytes::from(vec![b'x'; 1000])));
        let frames = (0..count).map(move |_| chunk());
        Body::new(http_body_util::StreamBody::new(to_stream(frames)))
    }

    fn to_stream<T>(
        items: impl Iterator<Item = T> + Unpin,
    ) -> impl futures::Stream<Item = T> + Unpin {
        futures::stream::iter(items)
    }

    #[tokio::test]
    async fn bodies_are_read_up_to_the_limit() {
        assert_eq!(read(Body::empty(), 0).await.unwrap(), "");
        assert_eq!(read(Body::from("hello"), 5).await.unwrap(), "hello");
        assert_eq!(read(chunked_body(3), 3000).await.unwrap().len(), 3000);
        let error = read(chunked_body(3), 2999).await.unwrap_err();
        assert_eq!(error.status(), StatusCode::PAYLOAD_TOO_LARGE);
        assert!(error.to_string().contains("2999 bytes"), "{error}");
        let error = read(chunked_body(1000), 2_000_000).await.unwrap_err();
        assert_eq!(error.status(), StatusCode::SERVICE_UNAVAILABLE, "{error}");
    }

    #[tokio::test]
    async fn rejects_excessive_content_length_without_reading() {
        let headers = HeaderMap::from_iter([(header::CONTENT_LENGTH, "101".parse().unwrap())]);
        let body = Body::from("never looked at");
        let result = read_body(&headers, body, 100, &LIMITS, &Budget::new(0)).await;
        assert!(matches!(result, Err(BodyError::TooLong { limit: 100 })), "{result:?}");
    }

    #[tokio::test]
    async fn missing_body_times_out() {
        let never = futures::stream::pending::<Result<Frame<Bytes>, std::io::Error>>();
        let error = read(Body::new(http_body_util::StreamBody::new(never)), 10).await.unwrap_err();
        assert_eq!(error.status(), StatusCode::REQUEST_TIMEOUT, "{error}");
    }

    /// Regression test: eight uploads that stalled near their end blocked all large requests for 15
    /// minutes.
    #[tokio::test]
    async fn stalled_bodies_make_room_for_other_requests() {
        let budget = Budget::new(512 * 1024);
        let headers = HeaderMap::new();
        let limits = Limits::new(8);
        let read = |body| Box::pin(read_body(&headers, body, 1 << 20, &limits, &budget));
        let stalled = || {
            let first_frame =
                Ok::<_, std::io::Error>(Frame::data(Bytes::from(vec![b'x'; 200_000])));
            let frames = futures::stream::iter([first_frame]).chain(futures::stream::pending());
            read(Body::new(http_body_util::StreamBody::new(frames)))
        };

        let mut first = stalled();
        let mut second = stalled();
        assert!(
            futures::poll!(&mut first).is_pending() && futures::poll!(&mut second).is_pending()
        );

        let other = read(Body::from(vec![b'y'; 200_000]))
            .await
            .expect("the new request gets the stalled body's memory");
        let error = first.await.expect_err("the oldest request should be evicted");
        assert_eq!(error.status(), StatusCode::REQUEST_TIMEOUT, "{error}");
        assert!(error.to_string().contains("stalled after 200000 bytes"), "{error}");
        assert!(futures::poll!(&mut second).is_pending(), "the budget has enough memory");
        drop(other);
    }
}
