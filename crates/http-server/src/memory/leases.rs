//! Responses that are built from shared chunks of memory, such as cached parts of the cluster
//! state. A response keeps its chunks alive even after the cache has replaced them with newer
//! chunks, so clients that read slowly could hold unlimited memory. Each response therefore holds
//! its chunks as a *lease*, which the server can revoke by aborting the response.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::body::Body;
use bytes::Bytes;
use http::Extensions;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use parking_lot::Mutex;

use crate::memory::unread_responses::{MemoryGuard, ResponseMemory};

/// A response that is still being sent after this time counts as slow. Slow responses are aborted
/// if they hold too much memory.
const SLOW_AFTER: Duration = Duration::from_secs(10);

/// Tracks the responses that are being sent from shared chunks of memory, so that slow responses
/// can be aborted to free their chunks. Clones share the list.
#[derive(Debug, Clone)]
pub struct Leases {
    active: Arc<Mutex<Vec<Weak<Lease>>>>,
    /// Maximum total memory, in bytes, of the responses that have been in progress for longer than
    /// [`SLOW_AFTER`].
    limit_bytes: usize,
}

#[derive(Debug)]
struct Lease {
    /// The chunks of the response that are not sent yet. `None` after the server has aborted the
    /// response to free its memory.
    parts: Mutex<Option<VecDeque<Bytes>>>,
    unsent_bytes: AtomicUsize,
    started_at: Instant,
}

/// The error that aborts a response because the peer reads too slowly and the server needs the
/// response's memory.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the response was aborted to free memory because the peer read too slowly")]
struct LeaseRevoked;

impl Leases {
    pub fn new(limit_bytes: usize) -> Leases {
        Leases { active: Arc::default(), limit_bytes }
    }

    /// Returns a response body of known length made of `parts`. If slow responses hold too much
    /// memory, aborts the oldest slow responses. The `parts` vector, without the chunks' bytes,
    /// counts against the connection's memory. `extensions` are the request's extensions, which
    /// identify the connection.
    pub fn body(&self, parts: Vec<Bytes>, extensions: &Extensions) -> Body {
        let list_memory = ResponseMemory::count(extensions, parts.len() * size_of::<Bytes>());
        let bytes = parts.iter().map(Bytes::len).sum();
        let lease = Arc::new(Lease {
            parts: Mutex::new(Some(parts.into())),
            unsent_bytes: AtomicUsize::new(bytes),
            started_at: Instant::now(),
        });

        let mut active = self.active.lock();
        active.retain(|lease| lease.strong_count() > 0);
        revoke_slow(&active, self.limit_bytes, SLOW_AFTER);
        active.push(Arc::downgrade(&lease));
        drop(active);

        Body::new(LeaseGuard { lease, _list_memory: list_memory })
    }
}

/// Aborts slow responses, oldest first, until the remaining slow responses hold at most
/// `limit_bytes` of memory. A response is slow once it has been in progress for `slow_after`.
/// `active` is sorted by start time.
fn revoke_slow(active: &[Weak<Lease>], limit_bytes: usize, slow_after: Duration) {
    let slow: Vec<Arc<Lease>> = active
        .iter()
        .filter_map(Weak::upgrade)
        .filter(|lease| lease.started_at.elapsed() >= slow_after)
        .collect();
    let mut held_bytes: usize =
        slow.iter().map(|lease| lease.unsent_bytes.load(Ordering::Relaxed)).sum();

    for lease in slow {
        if held_bytes <= limit_bytes {
            return;
        }
        held_bytes -= lease.unsent_bytes.swap(0, Ordering::Relaxed).min(held_bytes);
        *lease.parts.lock() = None;
        tracing::warn!(
            "aborted an HTTP response to free memory, because the client read it too slowly"
        );
    }
}

struct LeaseGuard {
    lease: Arc<Lease>,
    _list_memory: Option<MemoryGuard>,
}

impl HttpBody for LeaseGuard {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let mut parts = self.lease.parts.lock();
        let Some(parts) = parts.as_mut() else {
            return Poll::Ready(Some(Err(LeaseRevoked.into())));
        };

        let next = loop {
            match parts.pop_front() {
                Some(part) if part.is_empty() => {}
                other => break other,
            }
        };
        if let Some(part) = &next {
            self.lease.unsent_bytes.fetch_sub(part.len(), Ordering::Relaxed);
        }
        Poll::Ready(next.map(|part| Ok(Frame::data(part))))
    }

    fn is_end_stream(&self) -> bool {
        let parts = self.lease.parts.lock();
        parts.as_ref().is_some_and(VecDeque::is_empty)
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.lease.unsent_bytes.load(Ordering::Relaxed) as u64)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use http_body_util::BodyExt;

    use super::*;
    use crate::memory::unread_responses::UnreadResponses;

    fn parts(count: usize) -> Vec<Bytes> {
        (0..count)
            .map(|index| Bytes::from(vec![u8::try_from(index % 251).unwrap(); 1000]))
            .collect()
    }

    #[tokio::test]
    async fn sends_chunks_in_order_with_a_known_length() {
        let leases = Leases::new(0);
        let extensions = Extensions::new();
        let body = leases.body(parts(5), &extensions);
        assert_eq!(HttpBody::size_hint(&body).exact(), Some(5000));
        assert_eq!(body.collect().await.unwrap().to_bytes(), parts(5).concat());
        assert!(leases.body(Vec::new(), &extensions).is_end_stream());
    }

    #[test]
    fn closes_connection_that_holds_many_unread_lists_of_parts() {
        let connection = UnreadResponses::new(10_000).connection();
        let mut extensions = Extensions::new();
        extensions.insert(ResponseMemory(Arc::clone(&connection)));
        let leases = Leases::new(usize::MAX);
        let _bodies = [(); 10].map(|()| leases.body(parts(100), &extensions));
        assert!(connection.over_limit().now_or_never().is_some());
    }

    #[tokio::test]
    async fn aborts_oldest_slow_response() {
        let leases = Leases::new(7000);
        let extensions = Extensions::new();
        let mut first = leases.body(parts(5), &extensions);
        first.frame().await.unwrap().unwrap();
        let second = leases.body(parts(4), &extensions);

        {
            let active = leases.active.lock();
            revoke_slow(&active, 7000, SLOW_AFTER);
            revoke_slow(&active, 8000, Duration::ZERO);
            assert!(active[0].upgrade().unwrap().parts.lock().is_some());
            revoke_slow(&active, 7000, Duration::ZERO);
        }

        let error = first.frame().await.unwrap().unwrap_err();
        assert!(error.to_string().contains("aborted to free memory"), "{error}");
        assert_eq!(second.collect().await.unwrap().to_bytes().len(), 4000);
    }
}
