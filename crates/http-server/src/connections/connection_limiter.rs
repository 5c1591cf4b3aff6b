//! Limits the number of connections, and evicts old connections to admit new ones.
//!
//! If no connection can be evicted, the new connection gets 503. A daemon that runs out of file
//! descriptors below the limit evicts connections in the same way, and pauses accepting. Its open
//! connections keep working, and new connections wait in the listen backlog.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::browser::web_pages::PageError;
use crate::connections::connection_permit::ConnectionPermit;
use crate::connections::eviction::EvictionQueue;
use crate::connections::shares::Shares;
use crate::limits::REPORT_PAUSE;

/// Divisor of the connection limit. Each principal may keep `limit / PROTECTED_SHARE` active
/// connections, which are never closed to make room for new connections.
const PROTECTED_SHARE: usize = 16;

/// Counts and limits the connections of one port. Clones share the state.
#[derive(Debug, Clone)]
pub struct ConnectionLimiter {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    limit: usize,
    /// True if the port requires authentication. At the connection limit, unauthenticated
    /// connections are then closed first.
    needs_authentication: bool,
    table: Mutex<Table>,
    open: AtomicUsize,
    refused: AtomicU64,
    evicted: AtomicU64,
    timed_out: AtomicU64,
}

#[derive(Debug, Default)]
struct Table {
    eviction_queue: EvictionQueue,
    shares: Shares,
    limit_logged_at: Option<Instant>,
    failure_logged_at: Option<Instant>,
    refusal_logged_at: Option<Instant>,
}

impl ConnectionLimiter {
    /// Creates a limiter for `limit` concurrent connections.
    ///
    /// Set `needs_authentication` if every client that needs a long-lived stream must authenticate.
    /// At the limit, unauthenticated connections are then closed first, even if they have requests
    /// in progress. Otherwise an anonymous caller could keep its connections by never finishing its
    /// requests.
    pub fn new(limit: usize, needs_authentication: bool) -> ConnectionLimiter {
        let shared = Shared {
            limit,
            needs_authentication,
            table: Mutex::default(),
            open: AtomicUsize::new(0),
            refused: AtomicU64::new(0),
            evicted: AtomicU64::new(0),
            timed_out: AtomicU64::new(0),
        };
        ConnectionLimiter { shared: Arc::new(shared) }
    }

    /// Returns the number of open connections.
    pub fn open(&self) -> usize {
        self.shared.open.load(Ordering::Relaxed)
    }

    /// Returns the number of connections refused because no connection could be evicted.
    pub fn refused(&self) -> u64 {
        self.shared.refused.load(Ordering::Relaxed)
    }

    /// Returns the number of evicted connections.
    pub fn evicted(&self) -> u64 {
        self.shared.evicted.load(Ordering::Relaxed)
    }

    /// Returns the number of connections closed for a timeout or a flood of control frames.
    pub fn timed_out(&self) -> u64 {
        self.shared.timed_out.load(Ordering::Relaxed)
    }

    /// Admits a new connection. At the connection limit, evicts (closes) the first of these that
    /// exists:
    /// 1. while few connections are unauthenticated, the connection that `choose_victim` chooses;
    /// 2. the oldest unauthenticated connection, if authentication is required;
    /// 3. the connection that has been idle longest;
    /// 4. the newest connection of the principal with the most connections, if that principal uses
    ///    more than a sixteenth of the limit.
    ///
    /// The evicted connection closes asynchronously, so the limit is briefly exceeded. Returns
    /// `None` if no connection can be evicted.
    pub(crate) fn admit(&self) -> Option<Arc<ConnectionPermit>> {
        let limit = self.shared.limit;
        // A connection that was chosen for eviction stays open if it receives a request just then.
        // The number of connections can therefore exceed the limit. Refuse new connections once the
        // excess is more than about a sixteenth of the limit.
        let is_far_over_limit = self.open() > limit + limit / 16 + 1;
        if self.open() >= limit && (is_far_over_limit || !self.evict()) {
            self.shared.refused.fetch_add(1, Ordering::Relaxed);
            self.report_limit();
            return None;
        }

        self.shared.open.fetch_add(1, Ordering::Relaxed);
        Some(ConnectionPermit::new(self.clone()))
    }

    /// Chooses an idle connection to close, or else a connection of a principal that uses more than
    /// half of the limit. Returns `None` if there is neither, or if many connections are
    /// unauthenticated.
    ///
    /// This spares the unauthenticated connections while they are few. Otherwise, at the limit,
    /// each new connection would evict the previous new connection in the middle of its TLS
    /// handshake.
    fn choose_victim(&self) -> Option<Arc<Notify>> {
        let limit = self.shared.limit;
        if self.with_eviction_queue(|queue| queue.has_unauthenticated(limit / PROTECTED_SHARE)) {
            return None;
        }
        let idle = self.with_eviction_queue(EvictionQueue::take_idle);
        idle.or_else(|| self.with_shares(|shares| shares.take_from_largest(limit / 2)))
    }

    /// Tells one connection to close, to make room for a new connection. Returns `false` if no
    /// connection may be closed.
    pub(crate) fn evict(&self) -> bool {
        let victim = self.choose_victim();
        let victim = victim.or_else(|| self.with_eviction_queue(EvictionQueue::take_first));
        let protected = (self.shared.limit / PROTECTED_SHARE).max(1);
        let victim =
            victim.or_else(|| self.with_shares(|shares| shares.take_from_largest(protected)));
        let Some(eviction) = victim else { return false };
        eviction.notify_one();
        self.shared.evicted.fetch_add(1, Ordering::Relaxed);
        self.report_limit();
        true
    }

    pub(crate) fn count_timed_out(&self) {
        self.shared.timed_out.fetch_add(1, Ordering::Relaxed);
    }

    /// Logs, with a rate limit, that `accept` failed for lack of file descriptors or memory.
    pub(crate) fn report_failure(&self, error: &io::Error) {
        let now = Instant::now();
        let mut table = self.shared.table.lock();
        if is_due(table.failure_logged_at, now) {
            table.failure_logged_at = Some(now);
            tracing::warn!(
                %error,
                open = self.open(),
                evicted_connections = self.evicted(),
                "cannot accept connections for lack of file descriptors or memory; closing idle \
                 connections while new connections wait; raise the limit of open files (ulimit \
                 -n) to allow more connections"
            );
        }
    }

    /// Logs why a request was refused, at most once in [`REPORT_PAUSE`].
    pub(crate) fn report_refusal(&self, refusal: &PageError) {
        let now = Instant::now();
        let mut table = self.shared.table.lock();
        if is_due(table.refusal_logged_at, now) {
            table.refusal_logged_at = Some(now);
            tracing::warn!(
                %refusal,
                "refused a request that a web page of another site may have sent"
            );
        }
    }

    /// Logs that the limit was reached. Rate-limited, so that a flood cannot fill the log.
    fn report_limit(&self) {
        let now = Instant::now();
        let mut table = self.shared.table.lock();
        if is_due(table.limit_logged_at, now) {
            table.limit_logged_at = Some(now);
            tracing::warn!(
                limit = self.shared.limit,
                refused = self.refused(),
                evicted_connections = self.evicted(),
                "too many connections: closing idle ones to make room (also unauthenticated ones, \
                 if authentication is required); if none can be closed, new connections are \
                 refused; raise the limit of open files (ulimit -n)"
            );
        }
    }

    pub(crate) fn needs_authentication(&self) -> bool {
        self.shared.needs_authentication
    }

    /// Runs `action` with the eviction queue locked.
    pub(crate) fn with_eviction_queue<T>(&self, action: impl FnOnce(&mut EvictionQueue) -> T) -> T {
        action(&mut self.shared.table.lock().eviction_queue)
    }

    /// Locks the table of connections per principal, and runs `action` on it.
    pub(crate) fn with_shares<T>(&self, action: impl FnOnce(&mut Shares) -> T) -> T {
        action(&mut self.shared.table.lock().shares)
    }

    /// Counts a connection as closed.
    pub(crate) fn count_closed(&self) {
        self.shared.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Returns whether the rate limit allows another log line.
pub(crate) fn is_due(last: Option<Instant>, now: Instant) -> bool {
    last.is_none_or(|last| now.duration_since(last) >= REPORT_PAUSE)
}

#[cfg(test)]
mod tests {
    use mezzo_access::ConnectionPrincipal;

    use super::*;

    fn is_evicted(permit: &ConnectionPermit) -> bool {
        let mut future = std::pin::pin!(permit.evicted());
        let waker = std::task::Waker::noop();
        future.as_mut().poll(&mut std::task::Context::from_waker(waker)).is_ready()
    }

    #[test]
    fn evicts_longest_idle_connection() {
        let limiter = ConnectionLimiter::new(3, false);
        let [a, b, c] = [(); 3].map(|()| limiter.admit().expect("room"));

        // `a` is busy, and `b` became idle after `c`.
        let busy = a.begin_request();
        drop(b.begin_request());
        let d = limiter.admit().expect("admitted by evicting c");
        assert_eq!([&a, &b, &c].map(|permit| is_evicted(permit)), [false, false, true]);
        drop(c);
        assert_eq!((limiter.open(), limiter.evicted(), limiter.refused()), (3, 1, 0));

        let others = [b.begin_request(), d.begin_request()];
        assert!(limiter.admit().is_none(), "no connection is idle, so none can be evicted");
        assert_eq!((limiter.open(), limiter.evicted(), limiter.refused()), (3, 1, 1));

        drop(busy);
        let e = limiter.admit().expect("admitted by evicting a");
        assert!(is_evicted(&a));

        drop((others, a, b, d, e));
        assert_eq!(limiter.open(), 0);
        assert!(limiter.with_eviction_queue(|eviction_queue| eviction_queue.is_empty()));
    }

    #[test]
    fn a_connection_is_idle_when_its_last_request_is_over() {
        let limiter = ConnectionLimiter::new(1, false);
        let permit = limiter.admit().expect("room");
        assert_eq!(permit.requests(), 0);
        let first = permit.begin_request();
        let second = permit.begin_request();
        drop(first);
        assert!(permit.is_busy());
        assert!(limiter.admit().is_none());
        drop(second);
        assert_eq!((permit.is_busy(), permit.requests()), (false, 2));
    }

    /// Regression test: one principal held all connections. Each new connection then evicted the
    /// previous new connection before it could authenticate, which locked out all other clients.
    #[test]
    fn newcomer_outlasts_the_connections_of_a_greedy_principal() {
        let limiter = ConnectionLimiter::new(64, true);
        let greedy = [(); 64].map(|()| limiter.admit().expect("room"));
        let _requests = greedy.each_ref().map(|permit| {
            let mut extensions = http::Extensions::new();
            extensions.insert(permit.principal());
            ConnectionPrincipal::record(&extensions, "guest");
            permit.begin_request()
        });

        let newcomers = [(); 4].map(|()| limiter.admit().expect("admitted by eviction"));
        assert!(!newcomers.iter().any(|newcomer| is_evicted(newcomer)));

        let _fifth = limiter.admit().expect("admitted by evicting the oldest newcomer");
        assert!(is_evicted(&newcomers[0]));
    }

    #[test]
    fn evicts_unauthenticated_connections_first() {
        let limiter = ConnectionLimiter::new(3, true);
        let [idle, anonymous, streaming] = [(); 3].map(|()| limiter.admit().expect("room"));
        let authenticate = |permit: &ConnectionPermit| {
            let mut extensions = http::Extensions::new();
            extensions.insert(permit.principal());
            ConnectionPrincipal::record(&extensions, "ann");
        };

        let requests = [&idle, &anonymous, &streaming].map(ConnectionPermit::begin_request);
        authenticate(&idle);
        authenticate(&streaming);
        let [request, anonymous_request, stream] = requests;
        drop(request);

        let newcomer =
            limiter.admit().expect("admitted by evicting the unauthenticated connection");
        let all = [&idle, &anonymous, &streaming, &newcomer];
        assert_eq!(all.map(|permit| is_evicted(permit)), [false, true, false, false]);
        assert!(anonymous.is_evictable() && !streaming.is_evictable());

        drop((anonymous_request, anonymous));
        authenticate(&newcomer);
        let busy = newcomer.begin_request();
        let last = limiter.admit().expect("admitted by evicting the idle connection");
        assert!(is_evicted(&idle) && idle.is_evictable());

        drop((stream, busy, idle, streaming, newcomer, last));
        assert_eq!(limiter.open(), 0);
        assert!(limiter.with_eviction_queue(|eviction_queue| eviction_queue.is_empty()));
    }
}
