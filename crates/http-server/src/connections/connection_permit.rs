//! Tracks the requests of an admitted connection.

use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use mezzo_access::ConnectionPrincipal;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::connections::connection_limiter::ConnectionLimiter;

/// Number of open requests at which the server stops reading from an unauthenticated connection.
const UNAUTHENTICATED_OPEN_MAX: usize = 32;

/// An admitted connection. Dropping it frees its slot in the limiter.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    limiter: ConnectionLimiter,
    eviction: Arc<Notify>,
    /// Notified when this connection must close, even if it has requests in progress, because its
    /// principal has too many connections.
    close: Arc<Notify>,
    /// This connection's key in [`Shares`](crate::connections::shares::Shares), the table of
    /// connections by principal. `None` if authentication is not required.
    share_key: Option<u64>,
    principal: ConnectionPrincipal,
    activity: Mutex<Activity>,
}

#[derive(Debug)]
struct Activity {
    /// Number of requests whose response has not been sent in full.
    open_requests: usize,
    /// This connection's key in the queue of connections that may be closed at the connection limit
    /// (the eviction queue). `None` while this connection is not in that queue.
    eviction_key: Option<u64>,
    /// Number of requests received so far.
    requests: u64,
    /// Wakes the connection's task when a request ends. Set while the task has stopped reading,
    /// because an unauthenticated peer has too many open requests, or because the peer disconnected
    /// during a one-way request.
    reader: Option<Waker>,
    /// True if the latest request is [one-way](crate::Limits::is_one_way).
    is_one_way: bool,
    /// Number of [`KeepOpen`] guards.
    holders: usize,
}

impl ConnectionPermit {
    pub(crate) fn new(limiter: ConnectionLimiter) -> Arc<ConnectionPermit> {
        let eviction = Arc::new(Notify::new());
        let principal = ConnectionPrincipal::default();
        let eviction_key = limiter.with_eviction_queue(|eviction_queue| {
            if limiter.needs_authentication() {
                eviction_queue.add_unauthenticated(&principal, &eviction)
            } else {
                eviction_queue.add_idle(&eviction)
            }
        });
        let activity = Mutex::new(Activity {
            open_requests: 0,
            eviction_key: Some(eviction_key),
            requests: 0,
            reader: None,
            is_one_way: false,
            holders: 0,
        });

        let close = Arc::new(Notify::new());
        let share_key = if limiter.needs_authentication() {
            Some(limiter.with_shares(|shares| shares.add(&principal, &close)))
        } else {
            None
        };

        Arc::new(ConnectionPermit { limiter, eviction, close, share_key, principal, activity })
    }

    /// Resolves when this connection is evicted.
    pub(crate) async fn evicted(&self) {
        self.eviction.notified().await;
    }

    /// Resolves when this connection must close, because its principal has too many connections.
    pub(crate) async fn over_share(&self) {
        self.close.notified().await;
    }

    /// Registers a request, which is active until the guard is dropped.
    pub(crate) fn begin_request(self: &Arc<Self>) -> BusyGuard {
        let mut activity = self.activity.lock();
        activity.open_requests += 1;
        activity.requests += 1;
        if !self.is_unauthenticated() {
            self.leave_eviction_queue(&mut activity);
        }
        BusyGuard { permit: Arc::clone(self) }
    }

    /// Polls whether the server may read more bytes from this connection. Returns `Pending` while
    /// the peer is unauthenticated and has too many open requests. The connection's task is woken
    /// when one of those requests ends, or by `with_requests` when the peer authenticates.
    pub(crate) fn poll_may_read(&self, context: &mut Context<'_>) -> Poll<()> {
        if self.is_unauthenticated() {
            let mut activity = self.activity.lock();
            if activity.open_requests >= UNAUTHENTICATED_OPEN_MAX {
                activity.reader = Some(context.waker().clone());
                return Poll::Pending;
            }
        }
        Poll::Ready(())
    }

    pub(crate) fn set_one_way(&self, is_one_way: bool) {
        self.activity.lock().is_one_way = is_one_way;
    }

    pub(crate) fn is_one_way(&self) -> bool {
        self.activity.lock().is_one_way
    }

    /// Returns `Pending` while a one-way request is in progress.
    pub(crate) fn poll_one_way_handled(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut activity = self.activity.lock();
        if activity.is_one_way && activity.open_requests > 0 {
            activity.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    pub(crate) fn is_kept_open(&self) -> bool {
        self.activity.lock().holders > 0
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.activity.lock().open_requests > 0
    }

    /// Returns whether this connection may be closed to make room for a new connection: it is idle
    /// or unauthenticated.
    pub(crate) fn is_evictable(&self) -> bool {
        self.is_unauthenticated() || !(self.is_busy() || self.is_kept_open())
    }

    /// Returns whether authentication is required and no caller has authenticated on this
    /// connection.
    pub(crate) fn is_unauthenticated(&self) -> bool {
        self.limiter.needs_authentication() && !self.principal.is_recorded()
    }

    /// Returns the request extension in which successful authentication is recorded.
    pub(crate) fn principal(&self) -> ConnectionPrincipal {
        self.principal.clone()
    }

    /// Returns the number of requests received so far.
    pub(crate) fn requests(&self) -> u64 {
        self.activity.lock().requests
    }

    pub(crate) fn limiter(&self) -> &ConnectionLimiter {
        &self.limiter
    }

    /// Removes this connection from the eviction queue.
    fn leave_eviction_queue(&self, activity: &mut Activity) {
        if let Some(key) = activity.eviction_key.take() {
            self.limiter.with_eviction_queue(|eviction_queue| eviction_queue.remove(key));
        }
    }

    /// Moves this connection to the end of the idle connections in the eviction queue, if it is
    /// idle. The server closes idle connections when it reaches its connection limit.
    fn mark_if_idle(&self, activity: &mut Activity) {
        if activity.open_requests > 0 || activity.holders > 0 || self.is_unauthenticated() {
            return;
        }
        self.leave_eviction_queue(activity);
        let eviction_key = self
            .limiter
            .with_eviction_queue(|eviction_queue| eviction_queue.add_idle(&self.eviction));
        activity.eviction_key = Some(eviction_key);
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.leave_eviction_queue(&mut self.activity.lock());
        if let Some(key) = self.share_key {
            self.limiter.with_shares(|shares| shares.remove(key, &self.principal));
        }
        self.limiter.count_closed();
    }
}

/// Marks a request as active, and its connection as busy, until this guard is dropped.
#[derive(Debug)]
pub(crate) struct BusyGuard {
    permit: Arc<ConnectionPermit>,
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        let mut activity = self.permit.activity.lock();
        activity.open_requests -= 1;
        if let Some(reader) = activity.reader.take() {
            reader.wake();
        }
        self.permit.mark_if_idle(&mut activity);
    }
}

/// Exempts a connection from the idle timeout and from the eviction of idle connections, until this
/// guard is dropped.
#[derive(Debug)]
pub struct KeepOpen(Weak<ConnectionPermit>);

impl KeepOpen {
    /// Keeps the connection of a [one-way](crate::Limits::is_one_way) request open. Has no effect
    /// for other requests.
    pub fn new(extensions: &http::Extensions) -> Self {
        let permit = extensions.get::<Weak<ConnectionPermit>>().cloned().unwrap_or_default();
        if let Some(permit) = permit.upgrade() {
            permit.activity.lock().holders += 1;
        }
        Self(permit)
    }
}

impl Drop for KeepOpen {
    fn drop(&mut self) {
        if let Some(permit) = self.0.upgrade() {
            let mut activity = permit.activity.lock();
            activity.holders -= 1;
            permit.mark_if_idle(&mut activity);
        }
    }
}
