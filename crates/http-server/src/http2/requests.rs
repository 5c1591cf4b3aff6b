//! Runs the requests of an HTTP/2 connection in the connection's task.
//!
//! By default hyper spawns a task per request, and a peer can open a thousand requests with one
//! packet. A hundred unauthenticated connections could then starve a leader for seconds, until it
//! lost leadership. Each connection is therefore a single task that starts only a few requests per
//! poll.
//!
//! An unauthenticated connection runs only a few requests at a time. Queued requests take little
//! memory.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hyper::rt::Executor;
use parking_lot::Mutex;

use crate::http2::wakeups::Wakeups;

/// Maximum number of concurrent requests, such as health checks, on an unauthenticated connection.
const UNAUTHENTICATED_REQUESTS: usize = 8;

/// Maximum number of requests started per poll of the connection.
const STARTS_PER_POLL: usize = 16;

type RequestFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A hyper `Executor` that puts the future of each new request into a queue instead of spawning a
/// task. Clones share the queue.
#[derive(Clone, Default)]
pub(crate) struct RequestQueue(Arc<Mutex<VecDeque<RequestFuture>>>);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for RequestQueue {
    fn execute(&self, request: F) {
        self.with_locked(|queue| queue.push_back(Box::pin(request)));
    }
}

impl RequestQueue {
    fn with_locked<T>(&self, access: impl FnOnce(&mut VecDeque<RequestFuture>) -> T) -> T {
        access(&mut self.0.lock())
    }
}

/// The requests of one connection.
struct Requests<S> {
    queue: RequestQueue,
    running: FuturesUnordered<RequestFuture>,
    is_unauthenticated: S,
}

impl<S: Fn() -> bool> Requests<S> {
    fn is_empty(&self) -> bool {
        self.running.is_empty() && self.queue.with_locked(|queue| queue.is_empty())
    }

    /// Polls the running requests and starts up to `starts_left` new requests, decrementing
    /// `starts_left`.
    fn poll(&mut self, context: &mut Context<'_>, starts_left: &mut usize) {
        loop {
            while let Poll::Ready(Some(())) = self.running.poll_next_unpin(context) {}

            // Limit the concurrent requests of an unauthenticated connection. Check this in every
            // iteration, because the request that was just started may have authenticated the
            // connection.
            if self.running.len() >= UNAUTHENTICATED_REQUESTS && (self.is_unauthenticated)() {
                return;
            }
            if *starts_left == 0 {
                if self.queue.with_locked(|queue| !queue.is_empty()) {
                    context.waker().wake_by_ref();
                }
                return;
            }

            let Some(request) = self.queue.with_locked(VecDeque::pop_front) else { return };
            self.running.push(request);
            *starts_left -= 1;
        }
    }
}

impl<S> Drop for Requests<S> {
    /// Clears the queue of new requests to break a reference cycle. Each queued request holds a
    /// clone of the `RequestQueue` executor, which owns the queue.
    fn drop(&mut self) {
        drop(self.queue.with_locked(std::mem::take));
    }
}

/// Serves a connection and the requests that hyper puts into `queue`. After the connection ends,
/// its requests still process the data already received, unless the connection is unauthenticated.
/// `is_unauthenticated` returns whether required authentication is still missing.
pub(crate) async fn with_requests<F: Future + Unpin>(
    serving: F,
    queue: RequestQueue,
    is_unauthenticated: impl Fn() -> bool,
) -> F::Output {
    let mut requests = Requests { queue, running: FuturesUnordered::new(), is_unauthenticated };
    let mut serving = Some(serving);
    let mut connection_output = None;
    let wakeups = Arc::new(Wakeups::default());
    let waker = Waker::from(Arc::clone(&wakeups));

    poll_fn(move |task| {
        let context = &mut Context::from_waker(&waker);
        let mut starts_left = STARTS_PER_POLL;
        // Poll the requests first, so that the connection sends their output in this poll.
        wakeups.absorb(task.waker(), || requests.poll(context, &mut starts_left));

        let was_unauthenticated = (requests.is_unauthenticated)();
        if let Some(connection) = &mut serving
            && let Poll::Ready(output) = Pin::new(connection).poll(context)
        {
            // Drop the connection now. After some I/O errors, its streams end only when it is
            // dropped.
            serving = None;
            connection_output = Some(output);
        }

        requests.poll(context, &mut starts_left);
        if was_unauthenticated && !(requests.is_unauthenticated)() {
            // The peer has just authenticated. Poll the connection again, because it may have
            // paused reading while the peer was unauthenticated.
            context.waker().wake_by_ref();
        }

        let is_done = (requests.is_unauthenticated)() || requests.is_empty();
        match connection_output.take_if(|_| is_done) {
            Some(output) => Poll::Ready(output),
            None => Poll::Pending,
        }
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

    use super::*;
    use crate::http2::wakeups::PASSES_MAX;

    /// Returns a connection that opens `count` requests at once. Each increments `started` and
    /// never finishes.
    fn connection(
        count: usize,
        started: &Arc<AtomicUsize>,
    ) -> (impl Future<Output = ()> + Unpin + use<>, RequestQueue) {
        let queue = RequestQueue::default();
        let executor = queue.clone();
        let started = Arc::clone(started);
        let mut is_first = true;
        let serving = poll_fn(move |_| {
            if std::mem::take(&mut is_first) {
                for _ in 0..count {
                    let started = Arc::clone(&started);
                    executor.execute(async move {
                        started.fetch_add(1, Ordering::Relaxed);
                        std::future::pending::<()>().await;
                    });
                }
            }
            Poll::Pending
        });
        (serving, queue)
    }

    /// Regression test: a leader lost leadership while its messages waited behind 130,000
    /// unfinished health checks.
    #[test]
    fn other_tasks_wait_for_few_requests_of_a_connection() {
        const CONNECTIONS: usize = 10;
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        runtime.block_on(async {
            let started = Arc::new(AtomicUsize::new(0));
            for _ in 0..CONNECTIONS {
                let (serving, queue) = connection(1000, &started);
                tokio::spawn(with_requests(serving, queue, || false));
            }

            let mut max_started = 0;
            let mut before = 0;
            let other = tokio::spawn(poll_fn(move |context| {
                let count = started.load(Ordering::Relaxed);
                max_started = max_started.max(count - before);
                before = count;
                context.waker().wake_by_ref();
                if count == CONNECTIONS * 1000 { Poll::Ready(max_started) } else { Poll::Pending }
            }));
            let max_started = other.await.expect("all requests begin");

            // Each connection may start `STARTS_PER_POLL` requests between two polls of the other
            // task. Allow twice that, because the runtime may run newly spawned tasks first.
            assert!(
                max_started <= 2 * CONNECTIONS * STARTS_PER_POLL,
                "{max_started} requests began between two polls"
            );
        });
    }

    /// Returns the number of polls that the connection's task needs for a request that wakes itself
    /// `count` times.
    async fn polls_for_wakeups(mut count: usize) -> usize {
        let queue = RequestQueue::default();
        queue.execute(poll_fn(move |context| {
            if count == 0 {
                return Poll::Ready(());
            }
            count -= 1;
            context.waker().wake_by_ref();
            Poll::Pending
        }));

        let mut serving = std::pin::pin!(with_requests(std::future::ready(()), queue, || false));
        let mut polls = 0;
        poll_fn(|context| {
            polls += 1;
            serving.as_mut().poll(context)
        })
        .await;
        polls
    }

    #[tokio::test]
    async fn only_a_busy_request_makes_the_connection_yield() {
        assert_eq!(polls_for_wakeups(PASSES_MAX).await, 1);
        assert_eq!(polls_for_wakeups(3 * PASSES_MAX).await, 3);
    }

    /// Regression test: each connection that closed with queued requests leaked 3 MB.
    #[test]
    fn requests_that_wait_are_dropped_with_the_connection() {
        let tracker = Arc::new(());
        let (serving, queue) = connection(0, &Arc::default());
        let mut serving = Box::pin(with_requests(serving, queue.clone(), || true));
        let mut context = Context::from_waker(Waker::noop());
        for _ in 0..2 * UNAUTHENTICATED_REQUESTS {
            let held = (queue.clone(), Arc::clone(&tracker));
            queue.execute(async move {
                std::future::pending::<()>().await;
                drop(held);
            });
        }
        assert!(serving.as_mut().poll(&mut context).is_pending());

        drop((serving, queue));
        assert_eq!(Arc::strong_count(&tracker), 1);
    }

    /// Regression test: a request was dropped unprocessed if its sender disconnected right after
    /// sending it. A master thus missed the leader's message that it had been removed from the
    /// cluster.
    #[tokio::test]
    async fn processes_received_requests_after_disconnect() {
        let queue = RequestQueue::default();
        let processed = Arc::new(AtomicUsize::new(0));
        for _ in 0..3 * STARTS_PER_POLL {
            let processed = Arc::clone(&processed);
            queue.execute(async move {
                tokio::task::yield_now().await;
                processed.fetch_add(1, Ordering::Relaxed);
            });
        }

        let serving = std::future::ready("the peer hung up");
        assert_eq!(with_requests(serving, queue, || false).await, "the peer hung up");
        assert_eq!(processed.load(Ordering::Relaxed), 3 * STARTS_PER_POLL);
    }

    /// Regression test: a master kept the subscription and the offers of a framework whose
    /// connection had failed.
    #[test]
    fn drops_an_ended_connection_that_a_request_waits_for() {
        let queue = RequestQueue::default();
        let (alive, dropped) = tokio::sync::oneshot::channel::<()>();
        queue.execute(async move { _ = dropped.await });
        let serving = poll_fn(move |_| {
            let _held = &alive;
            Poll::Ready(())
        });
        let served = std::pin::pin!(with_requests(serving, queue, || false));
        assert!(served.poll(&mut Context::from_waker(Waker::noop())).is_ready());
    }

    #[test]
    fn limits_concurrent_requests_until_authenticated() {
        let started = Arc::new(AtomicUsize::new(0));
        let is_unauthenticated = AtomicBool::new(true);
        let (serving, queue) = connection(100, &started);
        let mut serving = std::pin::pin!(
            with_requests(serving, queue, || is_unauthenticated.load(Ordering::Relaxed))
        );
        let mut context = Context::from_waker(Waker::noop());
        let mut poll_many_times = || {
            for _ in 0..100 {
                assert!(serving.as_mut().poll(&mut context).is_pending());
            }
            started.load(Ordering::Relaxed)
        };

        assert_eq!(poll_many_times(), UNAUTHENTICATED_REQUESTS);

        is_unauthenticated.store(false, Ordering::Relaxed);
        assert_eq!(poll_many_times(), 100);
    }
}
