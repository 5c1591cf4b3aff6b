//! Which connections there are, and which one makes room for the next.

use std::io;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use crate::admitted::Admitted;
use crate::departures::Departures;
use crate::limits::REPORT_PAUSE;
use crate::web_pages::PageRefusal;

/// The connections of one port. Clones share them.
#[derive(Debug, Clone)]
pub struct ConnectionLimiter {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    limit: usize,
    /// Whether connections on which no caller has authenticated are closed first.
    needs_authentication: bool,
    table: Mutex<Table>,
    open: AtomicUsize,
    refused: AtomicU64,
    displaced: AtomicU64,
    overdue: AtomicU64,
}

#[derive(Debug, Default)]
struct Table {
    departures: Departures,
    reported: Option<Instant>,
    reported_failure: Option<Instant>,
    reported_refusal: Option<Instant>,
}

impl ConnectionLimiter {
    /// For `limit` connections at a time. `needs_authentication`: callers have to authenticate before they get a stream that
    /// the server needs. Then connections on which no caller has done so are the first to make room, also while they have
    /// requests, which may last as long as the caller wants.
    pub fn new(limit: usize, needs_authentication: bool) -> ConnectionLimiter {
        let shared = Shared {
            limit,
            needs_authentication,
            table: Mutex::default(),
            open: AtomicUsize::new(0),
            refused: AtomicU64::new(0),
            displaced: AtomicU64::new(0),
            overdue: AtomicU64::new(0),
        };
        ConnectionLimiter { shared: Arc::new(shared) }
    }

    /// Connections now.
    pub fn open(&self) -> usize {
        self.shared.open.load(Ordering::Relaxed)
    }

    /// Connections that were turned away because all others had requests.
    pub fn refused(&self) -> u64 {
        self.shared.refused.load(Ordering::Relaxed)
    }

    /// Connections that were closed to make room.
    pub fn displaced(&self) -> u64 {
        self.shared.displaced.load(Ordering::Relaxed)
    }

    /// Connections that were closed because the peer took too long.
    pub fn overdue(&self) -> u64 {
        self.shared.overdue.load(Ordering::Relaxed)
    }

    /// Lets a connection in. Beyond the limit another one is told to go, so that there is one more for a moment: the oldest
    /// without an authenticated caller if callers have to authenticate, else the one that has been without a request for
    /// longest. `None` if there is no such connection.
    pub(crate) fn admit(&self) -> Option<Arc<Admitted>> {
        let limit = self.shared.limit;
        // One that is told to go stays if a request comes in that moment; not too many may.
        let crowded = self.open() > limit + limit / 16 + 1;
        if self.open() >= limit && (crowded || !self.displace()) {
            self.shared.refused.fetch_add(1, Ordering::Relaxed);
            self.report();
            return None;
        }
        self.shared.open.fetch_add(1, Ordering::Relaxed);
        Some(Admitted::new(self.clone()))
    }

    /// Tells a connection to go, if there is one that may.
    pub(crate) fn displace(&self) -> bool {
        let first = self.departures(Departures::take_first);
        let Some(leave) = first else { return false };
        leave.notify_one();
        self.shared.displaced.fetch_add(1, Ordering::Relaxed);
        self.report();
        true
    }

    pub(crate) fn count_overdue(&self) {
        self.shared.overdue.fetch_add(1, Ordering::Relaxed);
    }

    /// No connection can be accepted, for want of descriptors or memory: says so now and then.
    pub(crate) fn report_failure(&self, error: &io::Error) {
        let now = Instant::now();
        let mut table = self.table();
        if is_due(table.reported_failure, now) {
            table.reported_failure = Some(now);
            tracing::warn!(
                %error,
                open = self.open(),
                displaced = self.displaced(),
                "cannot accept connections for now: new ones wait, and those without a request are \
                 closed; a higher limit of open files allows for more"
            );
        }
    }

    /// Logs why a request was refused, at most once in [`REPORT_PAUSE`].
    pub(crate) fn report_refusal(&self, refusal: &PageRefusal) {
        let now = Instant::now();
        let mut table = self.table();
        if is_due(table.reported_refusal, now) {
            table.reported_refusal = Some(now);
            tracing::warn!(%refusal, "refused a request");
        }
    }

    /// Says what happens now and then: a flood must not fill the log as well.
    fn report(&self) {
        let now = Instant::now();
        let mut table = self.table();
        if is_due(table.reported, now) {
            table.reported = Some(now);
            tracing::warn!(
                limit = self.shared.limit,
                refused = self.refused(),
                displaced = self.displaced(),
                "too many connections: those without an authenticated caller (if callers have to \
                 authenticate) or without a request are closed, and if there are none, new ones are \
                 refused; a higher limit of open files allows for more"
            );
        }
    }

    pub(crate) fn needs_authentication(&self) -> bool {
        self.shared.needs_authentication
    }

    /// Looks at the connections that may be told to go, or changes them.
    pub(crate) fn departures<T>(&self, act: impl FnOnce(&mut Departures) -> T) -> T {
        act(&mut self.table().departures)
    }

    /// Counts a connection as closed.
    pub(crate) fn left(&self) {
        self.shared.open.fetch_sub(1, Ordering::Relaxed);
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        lock(&self.shared.table)
    }
}

/// Whether the next line may be written.
pub(crate) fn is_due(last: Option<Instant>, now: Instant) -> bool {
    last.is_none_or(|last| now.duration_since(last) >= REPORT_PAUSE)
}

/// Nothing is left half done where a panic could happen under these locks.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use mezzo_access::Authenticated;

    use super::*;

    fn told(admitted: &Admitted) -> bool {
        let mut future = std::pin::pin!(admitted.told_to_leave());
        let waker = std::task::Waker::noop();
        future.as_mut().poll(&mut std::task::Context::from_waker(waker)).is_ready()
    }

    #[test]
    fn the_longest_without_a_request_makes_room() {
        let gate = ConnectionLimiter::new(3, false);
        let [a, b, c] = [(); 3].map(|()| gate.admit().expect("room"));
        // `a` has one now, and `b` had one after `c` came.
        let busy = a.request();
        drop(b.request());
        let d = gate.admit().expect("in the place of c");
        assert_eq!([&a, &b, &c].map(|one| told(one)), [false, false, true]);
        drop(c);
        assert_eq!((gate.open(), gate.displaced(), gate.refused()), (3, 1, 0));
        let others = [b.request(), d.request()];
        assert!(gate.admit().is_none(), "all have requests");
        assert_eq!((gate.open(), gate.displaced(), gate.refused()), (3, 1, 1));
        drop(busy);
        let e = gate.admit().expect("in the place of a");
        assert!(told(&a));
        drop((others, a, b, d, e));
        assert_eq!(gate.open(), 0);
        assert!(gate.departures(|departures| departures.is_empty()));
    }

    #[test]
    fn a_connection_is_idle_when_its_last_request_is_over() {
        let gate = ConnectionLimiter::new(1, false);
        let one = gate.admit().expect("room");
        assert_eq!(one.requests(), 0);
        let (first, second) = (one.request(), one.request());
        drop(first);
        assert!(one.is_busy());
        assert!(gate.admit().is_none());
        drop(second);
        assert_eq!((one.is_busy(), one.requests()), (false, 2));
    }

    #[test]
    fn connections_without_an_authenticated_caller_make_room_first() {
        let gate = ConnectionLimiter::new(3, true);
        let [idle, stranger, streaming] = [(); 3].map(|()| gate.admit().expect("room"));
        let authenticate = |admitted: &Admitted| {
            let mut extensions = http::Extensions::new();
            extensions.insert(admitted.authenticated());
            Authenticated::record(&extensions, "ann");
        };
        let requests = [&idle, &stranger, &streaming].map(Admitted::request);
        authenticate(&idle);
        authenticate(&streaming);
        let [request, endless, stream] = requests;
        drop(request);
        let newcomer = gate.admit().expect("in the place of the stranger");
        let all = [&idle, &stranger, &streaming, &newcomer];
        assert_eq!(all.map(|one| told(one)), [false, true, false, false]);
        assert!(stranger.may_leave() && !streaming.may_leave());
        drop((endless, stranger));
        authenticate(&newcomer);
        let busy = newcomer.request();
        let last = gate.admit().expect("in the place of the idle one");
        assert!(told(&idle) && idle.may_leave());
        drop((stream, busy, idle, streaming, newcomer, last));
        assert_eq!(gate.open(), 0);
        assert!(gate.departures(|departures| departures.is_empty()));
    }
}
