//! Fair scheduling of connections that are always busy.
//!
//! tokio polls all connections in turn on a few threads. A hundred clients that pipeline requests
//! would delay all other work by a hundred polls. That includes messages between masters, so the
//! leader could lose leadership. Connections whose last poll was long are therefore limited to half
//! of the threads.
//!
//! Thousands of idle connections can also become busy at the same moment, for example by all
//! starting a TLS handshake. Their last polls were short, so the rule above would miss them. During
//! a burst of long polls, the limit therefore applies to all connections.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::ready;
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use http::Extensions;
use tokio::sync::Semaphore;
use tokio_util::sync::PollSemaphore;

/// A connection counts as busy if its last poll took at least this long. A single typical request
/// takes less.
///
/// Connections between masters never count as busy.
const LONG_POLL: Duration = Duration::from_micros(200);

/// Time for which slow `Future::poll` calls (see `LONG_POLL`) may run back to back. After that,
/// each call needs a permit.
const BURST: Duration = Duration::from_millis(25);

static BURSTS: LazyLock<Bursts> = LazyLock::new(Bursts::new);

static PERMITS: LazyLock<Arc<Semaphore>> = LazyLock::new(|| {
    let threads = available_parallelism().map_or(1, usize::from);
    Arc::new(Semaphore::new((threads / 2).max(1)))
});

/// Detects bursts of long polls that ran without a permit. This is a leaky bucket, which fills up
/// when such polls take more than half of the elapsed time.
struct Bursts {
    start: Instant,
    /// The time at which the bucket will be empty, in nanoseconds since `start`.
    empty_at_ns: AtomicU64,
}

impl Bursts {
    fn new() -> Self {
        Bursts { start: Instant::now(), empty_at_ns: AtomicU64::new(0) }
    }

    fn record(&self, now: Instant, poll_duration: Duration) {
        self.empty_at_ns.fetch_max(nanoseconds(now - self.start), Ordering::Relaxed);
        self.empty_at_ns.fetch_add(nanoseconds(2 * poll_duration.min(BURST)), Ordering::Relaxed);
    }

    fn is_full(&self, now: Instant) -> bool {
        self.empty_at_ns.load(Ordering::Relaxed) > nanoseconds(now - self.start + BURST)
    }
}

fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// A flag that exempts a connection from the limit on how many busy connections are polled at once.
/// The server adds this flag to each request's extensions.
#[derive(Debug, Clone, Default)]
pub struct Priority(Arc<AtomicBool>);

impl Priority {
    /// Exempts a connection from the limit on how many busy connections are polled at once.
    /// `extensions` are the extensions of any request on that connection.
    pub fn raise(extensions: &Extensions) {
        if let Some(Self(is_raised)) = extensions.get() {
            is_raised.store(true, Ordering::Relaxed);
        }
    }

    fn is_raised(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Polls `serving`, the future of a connection, so that busy connections cannot occupy all runtime
/// threads. After a poll of at least [`LONG_POLL`], the next poll needs a permit from a semaphore
/// that all connections share. During a burst of long polls, every poll needs a permit.
pub(crate) async fn share_threads<F: Future + Unpin>(
    mut serving: F,
    priority: Priority,
) -> F::Output {
    let mut permits = PollSemaphore::new(Arc::clone(&PERMITS));
    let mut needs_permit = false;
    let mut held_permit = None;
    let output = poll_fn(|context| {
        drop(held_permit.take());
        // Use `|=`, so that a connection that has queued for a permit keeps asking even after the
        // burst has ended. Otherwise the semaphore would assign the connection a permit that is
        // never used or returned, and other connections would wait for that permit.
        needs_permit |= !priority.is_raised() && BURSTS.is_full(Instant::now());
        let permit = if needs_permit { ready!(permits.poll_acquire(context)) } else { None };

        let began = Instant::now();
        let polled = Pin::new(&mut serving).poll(context);
        let ended = Instant::now();

        let was_long = ended - began >= LONG_POLL;
        needs_permit = was_long && !priority.is_raised();
        if needs_permit && permit.is_none() {
            BURSTS.record(ended, ended - began);
        }
        if was_long && permit.is_some() {
            // Yield to the runtime, but keep the permit until this connection's next poll. All
            // other ready tasks thus get to run before the permit passes to another busy
            // connection.
            held_permit = permit;
            context.waker().wake_by_ref();
        }
        polled
    })
    .await;

    if held_permit.is_some() {
        // The last poll was long too, so the other ready tasks must also run before this permit is
        // returned.
        tokio::task::yield_now().await;
    }
    output
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;
    use std::task::Poll;

    use super::*;

    #[test]
    fn busy_connections_delay_other_tasks_by_few_polls() {
        const POLLS: usize = 20;
        static BUSY_POLLS: AtomicUsize = AtomicUsize::new(0);

        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let polls = runtime.block_on(async {
            for _ in 0..100 {
                let busy = poll_fn(|context| {
                    let began = Instant::now();
                    while began.elapsed() < 2 * LONG_POLL {}
                    BUSY_POLLS.fetch_add(1, Ordering::Relaxed);
                    context.waker().wake_by_ref();
                    Poll::<()>::Pending
                });
                tokio::spawn(share_threads(busy, Priority::default()));
            }

            // This task starts only after every connection was polled once. Those first polls may
            // not be throttled, so they must not be counted.
            let other = tokio::spawn(async {
                let before = BUSY_POLLS.load(Ordering::Relaxed);
                let mut polls = 0;
                poll_fn(|context| {
                    polls += 1;
                    context.waker().wake_by_ref();
                    if polls > POLLS { Poll::Ready(()) } else { Poll::Pending }
                })
                .await;
                BUSY_POLLS.load(Ordering::Relaxed) - before
            });
            other.await.expect("ends")
        });

        let threads = available_parallelism().map_or(1, usize::from);
        assert!(polls <= POLLS * (threads + 1), "{polls} turns of busy connections");
    }

    /// Regression test: 1500 simultaneous TLS handshakes kept a leader from its heartbeats until it
    /// was deposed.
    #[test]
    fn connections_that_become_busy_together_delay_other_tasks_by_few_polls() {
        const CONNECTIONS: usize = 1000;
        static BUSY_POLLS: AtomicUsize = AtomicUsize::new(0);

        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let polls = runtime.block_on(async {
            let handshake = |_: &mut std::task::Context<'_>| {
                let began = Instant::now();
                while began.elapsed() < 5 * LONG_POLL {}
                BUSY_POLLS.fetch_add(1, Ordering::Relaxed);
                Poll::Ready(())
            };
            let spawn = |_| tokio::spawn(share_threads(poll_fn(handshake), Priority::default()));
            let connections = Vec::from_iter((0..CONNECTIONS).map(spawn));

            let polls = tokio::spawn(async { BUSY_POLLS.load(Ordering::Relaxed) }).await;
            for connection in connections {
                connection.await.expect("every connection should get its turn");
            }
            polls.expect("ends")
        });
        assert!(polls < CONNECTIONS / 2, "{polls} turns of busy connections");
    }
}
