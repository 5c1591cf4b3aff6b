//! Limits the memory of unread responses. A response stays in memory until the peer reads it, and
//! an HTTP/2 peer can request a thousand responses without reading any.
//!
//! Each chunk is counted from the time it is passed to the connection until it is sent.
//! [`ResponseMemory`] counts responses that are built in full and then sent in chunks. Incomplete
//! requests are counted too. If the total exceeds the limit, the principal that holds the most
//! loses its largest connection, so only the offending peer is affected. All unauthenticated
//! connections count as one principal.

use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

use bytes::{Buf, Bytes};
use http::Extensions;
use mezzo_access::ConnectionPrincipal;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::connections::connection_limiter::is_due;

/// Estimated memory of a stream with its headers. Counted from the request's arrival until the
/// whole response is sent.
pub(crate) const STREAM_BYTES: usize = 4 * 1024;

/// Estimated memory that a request takes while its handler runs, in addition to [`STREAM_BYTES`].
/// It is counted from the request's first poll until its response starts.
pub(crate) const HANDLER_BYTES: usize = 28 * 1024;

/// Estimated memory that each concurrent stream leaves behind until its connection closes, because
/// the tables of the HTTP/2 library never shrink.
const TABLE_ENTRY_BYTES: usize = 512;

/// Number of concurrent streams whose table entries are not counted, so that ordinary idle
/// connections count as zero.
const FREE_TABLE_ENTRIES: usize = 16;

/// Maximum number of memory-accounting guards (`MemoryGuard`) that a single response holds at once:
/// one for its stream, one for the whole response, and one per chunk being sent. A connection with
/// at most this many guards is assumed to hold only one response, and may exceed the memory limit.
const SINGLE_RESPONSE_GUARDS_MAX: usize = 4;

/// Maximum memory for requests of a connection that may exceed the memory limit with a single
/// response.
const SINGLE_REQUEST_BYTES: usize = 1 << 20;

/// Counts the memory of the unread responses of one port. Clones share the count.
#[derive(Debug, Clone)]
pub(crate) struct UnreadResponses {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    /// Memory limit, in bytes, for the unread responses of all connections together. Above it,
    /// connections are closed.
    limit: usize,
    total: AtomicUsize,
    /// When `total` exceeds this threshold, the server scans all connections for those to close.
    /// The threshold is normally `limit`. It is raised while `total` stays above `limit`, as it may
    /// with a single large response, so that the costly scan does not run for every chunk.
    next_scan_bytes: AtomicUsize,
    connections: Mutex<Connections>,
}

impl Shared {
    fn is_scan_due(&self) -> bool {
        self.total.load(Ordering::Relaxed) > self.next_scan_bytes.load(Ordering::Relaxed)
    }

    /// Returns the threshold of total unread bytes at which the server next scans for connections
    /// to close. The threshold is the limit, or slightly more than the current total if the total
    /// already exceeds the limit.
    fn scan_threshold(&self) -> usize {
        let total = self.total.load(Ordering::Relaxed);
        if total > self.limit { total + self.limit / 16 } else { self.limit }
    }
}

#[derive(Debug, Default)]
struct Connections {
    all: BTreeMap<u64, Arc<Backlog>>,
    next_key: u64,
    /// Number of connections closed since this count was last logged.
    closed: usize,
    logged_at: Option<Instant>,
}

impl Connections {
    /// Logs the number of closed connections. Rate-limited, so that a flood cannot fill the log.
    fn report(&mut self, closed: usize) {
        self.closed += closed;
        let now = Instant::now();
        if self.closed > 0 && is_due(self.logged_at, now) {
            self.logged_at = Some(now);
            tracing::warn!(
                connections = std::mem::take(&mut self.closed),
                "closed connections that held too much memory in unread responses or incomplete \
                 requests"
            );
        }
    }
}

/// The unread responses of one connection.
#[derive(Debug, Default)]
struct Backlog {
    principal: ConnectionPrincipal,
    guards: AtomicUsize,
    bytes: AtomicUsize,
    /// The part of `bytes` that stands for the connection's stream tables; see
    /// [`TABLE_ENTRY_BYTES`].
    table_bytes: AtomicUsize,
    /// The part of `bytes` that [`MemoryGauge`]s count, which is the memory of requests.
    request_bytes: AtomicUsize,
    is_closing: AtomicBool,
    close: Notify,
}

impl Backlog {
    fn is_single_response(&self) -> bool {
        self.guards.load(Ordering::Relaxed) <= SINGLE_RESPONSE_GUARDS_MAX
            && self.request_bytes.load(Ordering::Relaxed) <= SINGLE_REQUEST_BYTES
    }
}

impl UnreadResponses {
    pub(crate) fn new(limit: usize) -> UnreadResponses {
        let total = AtomicUsize::new(0);
        let next_scan_bytes = AtomicUsize::new(limit);
        UnreadResponses {
            shared: Arc::new(Shared {
                limit,
                total,
                next_scan_bytes,
                connections: Mutex::default(),
            }),
        }
    }

    /// Registers a connection that never authenticates.
    #[cfg(test)]
    pub(crate) fn connection(&self) -> Arc<ConnectionMemory> {
        self.connection_of(ConnectionPrincipal::default())
    }

    /// Registers a new connection and returns the handle that counts its memory.
    pub(crate) fn connection_of(&self, principal: ConnectionPrincipal) -> Arc<ConnectionMemory> {
        let backlog = Arc::new(Backlog { principal, ..Backlog::default() });
        let mut connections = self.shared.connections.lock();
        let key = connections.next_key;
        connections.next_key += 1;
        connections.all.insert(key, Arc::clone(&backlog));
        Arc::new(ConnectionMemory { unread: self.clone(), backlog, key })
    }

    /// Closes connections until the remaining connections are within the memory limit. Each step
    /// closes the largest connection of the principal with the most unread bytes. The largest
    /// connection of all is exempt if it holds only one response: the state of a large cluster can
    /// exceed the limit on its own, and clients must still be able to fetch that state.
    fn close_excess_connections(&self) {
        let mut connections = self.shared.connections.lock();
        // Check again: another thread may have closed connections while this thread waited for the
        // lock.
        if !self.shared.is_scan_due() {
            return;
        }
        self.shared.next_scan_bytes.store(self.shared.scan_threshold(), Ordering::Relaxed);

        let held = |backlog: &Arc<Backlog>| backlog.bytes.load(Ordering::Relaxed);
        let is_open = |backlog: &&Arc<Backlog>| !backlog.is_closing.load(Ordering::Relaxed);
        let mut open = Vec::from_iter(connections.all.values().filter(is_open));
        // Other threads change the sizes during the sort. Cache the keys, because a sort may panic
        // if its keys change.
        open.sort_by_cached_key(|backlog| held(backlog));
        open.pop_if(|largest| largest.is_single_response());

        let mut total = 0;
        let mut by_principal = BTreeMap::<_, Vec<_>>::new();
        for backlog in open {
            let bytes = held(backlog);
            total += bytes;
            let group = by_principal.entry(backlog.principal.principal()).or_default();
            // When ranking principals by memory, subtract the memory of one idle stream from each
            // authenticated connection. Otherwise a principal that thousands of agents share would
            // rank first.
            let allowance = if backlog.principal.is_recorded() { STREAM_BYTES } else { 0 };
            group.push((backlog, bytes, bytes.saturating_sub(allowance)));
        }

        let mut groups = Vec::from_iter(by_principal.into_values());
        let group_totals = groups
            .iter()
            .map(|group| group.iter().map(|(.., ranked_bytes)| ranked_bytes).sum::<usize>());
        let mut largest_groups = BinaryHeap::from_iter(group_totals.zip(0_usize..));

        // Close the largest connection of the principal that holds the most, until the rest fits.
        let mut closed = 0;
        while total > self.shared.limit {
            let Some((sum, group)) = largest_groups.pop() else { break };
            let Some((largest, bytes, ranked_bytes)) = groups[group].pop() else { continue };
            largest.is_closing.store(true, Ordering::Relaxed);
            largest.close.notify_one();
            largest_groups.push((sum - ranked_bytes, group));
            total -= bytes;
            closed += 1;
        }
        connections.report(closed);
    }
}

/// Counts the unread responses of one connection. Unregisters the connection when dropped.
#[derive(Debug)]
pub(crate) struct ConnectionMemory {
    unread: UnreadResponses,
    backlog: Arc<Backlog>,
    key: u64,
}

impl ConnectionMemory {
    /// Resolves when the connection must be closed because it holds too much memory.
    pub(crate) async fn over_limit(&self) {
        self.backlog.close.notified().await;
    }

    /// Returns whether all connections together exceed the limit by more than half. That happens
    /// when many connections grow at once, because a connection that was told to close frees its
    /// memory only when its task runs again.
    fn is_far_over_limit(&self) -> bool {
        let shared = &self.unread.shared;
        shared.total.load(Ordering::Relaxed) > shared.limit.saturating_add(shared.limit / 2)
    }

    /// Wraps a chunk of a response, so that it counts against this connection's memory until it is
    /// dropped. If `is_owned` is false, the chunk is shared or already counted elsewhere, and
    /// counts as zero bytes.
    pub(crate) fn track_chunk(self: &Arc<Self>, bytes: Bytes, is_owned: bool) -> UnsentChunk {
        let counted = if is_owned { bytes.len() } else { 0 };
        UnsentChunk { bytes, _memory: self.count(counted) }
    }

    /// Counts a new stream like [`Self::count`]. If the connection has never been this busy, also
    /// counts the growth of its stream tables, until the connection closes.
    pub(crate) fn count_stream(self: &Arc<Self>, bytes: usize) -> MemoryGuard {
        // Every open stream holds at least one guard, so the number of guards is an upper bound.
        let streams = self.backlog.guards.load(Ordering::Relaxed);
        let needed = streams.saturating_sub(FREE_TABLE_ENTRIES) * TABLE_ENTRY_BYTES;
        let before = self.backlog.table_bytes.fetch_max(needed, Ordering::Relaxed);
        self.add(needed.saturating_sub(before));
        self.count(bytes)
    }

    pub(crate) fn count(self: &Arc<Self>, bytes: usize) -> MemoryGuard {
        self.backlog.guards.fetch_add(1, Ordering::Relaxed);
        self.add(bytes);
        MemoryGuard { bytes, connection: Arc::clone(self) }
    }

    fn add(&self, bytes: usize) {
        if bytes > 0 {
            self.backlog.bytes.fetch_add(bytes, Ordering::Relaxed);
            let shared = &self.unread.shared;
            shared.total.fetch_add(bytes, Ordering::Relaxed);
            if shared.is_scan_due() {
                self.unread.close_excess_connections();
            }
        }
    }

    fn subtract(&self, bytes: usize) {
        if bytes > 0 {
            self.backlog.bytes.fetch_sub(bytes, Ordering::Relaxed);
            let shared = &self.unread.shared;
            shared.total.fetch_sub(bytes, Ordering::Relaxed);
            if shared.next_scan_bytes.load(Ordering::Relaxed) > shared.limit {
                shared.next_scan_bytes.fetch_min(shared.scan_threshold(), Ordering::Relaxed);
            }
        }
    }
}

impl Drop for ConnectionMemory {
    fn drop(&mut self) {
        self.subtract(self.backlog.table_bytes.load(Ordering::Relaxed));
        self.unread.shared.connections.lock().all.remove(&self.key);
    }
}

/// Lets a handler count the memory of a response that has not been passed to the connection yet.
/// The server adds this to each request's extensions.
#[derive(Debug, Clone)]
pub struct ResponseMemory(pub(crate) Arc<ConnectionMemory>);

impl ResponseMemory {
    /// Counts `bytes` for the connection of the request with these extensions, until the result is
    /// dropped.
    pub fn count(extensions: &Extensions, bytes: usize) -> Option<MemoryGuard> {
        extensions.get().map(|Self(connection)| connection.count(bytes))
    }
}

/// Counts the error messages that wait in the queue of a response stream, because a client may
/// never read them.
#[derive(Debug, Clone)]
pub struct QueuedErrors(Option<ResponseMemory>);

impl QueuedErrors {
    /// Counts against the connection of the request with these extensions.
    pub fn from_extensions(extensions: &Extensions) -> Self {
        Self(extensions.get().cloned())
    }

    /// Counts `message` until the result is dropped. Returns `None` for an empty message.
    pub fn count(&self, message: &str) -> Option<MemoryGuard> {
        if message.is_empty() {
            return None;
        }

        let ResponseMemory(connection) = self.0.as_ref()?;
        Some(connection.count(message.len()))
    }
}

/// Bytes that count towards a connection's memory until this value is dropped.
#[derive(Debug)]
pub struct MemoryGuard {
    bytes: usize,
    connection: Arc<ConnectionMemory>,
}

impl Drop for MemoryGuard {
    fn drop(&mut self) {
        self.connection.backlog.guards.fetch_sub(1, Ordering::Relaxed);
        self.connection.subtract(self.bytes);
    }
}

/// The varying memory of a connection's requests, which counts towards the connection until this
/// value is dropped.
#[derive(Debug)]
pub(crate) struct MemoryGauge {
    connection: Arc<ConnectionMemory>,
    /// Values up to this size count as zero, so that ordinary requests do not touch the shared
    /// counters.
    free_bytes: usize,
    counted: AtomicUsize,
}

impl MemoryGauge {
    pub(crate) fn new(connection: Arc<ConnectionMemory>, free_bytes: usize) -> Self {
        Self { connection, free_bytes, counted: AtomicUsize::new(0) }
    }

    /// Counts `bytes` instead of the previous value. Calls must not overlap.
    pub(crate) fn set(&self, bytes: usize) {
        let bytes = if bytes > self.free_bytes { bytes } else { 0 };
        let before = self.counted.swap(bytes, Ordering::Relaxed);
        let request_bytes = &self.connection.backlog.request_bytes;
        if bytes > before {
            request_bytes.fetch_add(bytes - before, Ordering::Relaxed);
            self.connection.add(bytes - before);
        } else if bytes < before {
            request_bytes.fetch_sub(before - bytes, Ordering::Relaxed);
            self.connection.subtract(before - bytes);
        }
    }

    /// Returns whether the gauge counts any bytes while all connections together are far above the
    /// memory limit.
    pub(crate) fn adds_to_overload(&self) -> bool {
        self.counted.load(Ordering::Relaxed) > 0 && self.connection.is_far_over_limit()
    }
}

impl Drop for MemoryGauge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// A chunk of a response that the connection has not sent yet.
#[derive(Debug)]
pub(crate) struct UnsentChunk {
    bytes: Bytes,
    _memory: MemoryGuard,
}

impl Buf for UnsentChunk {
    fn remaining(&self) -> usize {
        self.bytes.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.bytes.chunk()
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::FREE_BYTES;

    fn is_closed(connection: &ConnectionMemory) -> bool {
        connection.backlog.is_closing.load(Ordering::Relaxed)
    }

    fn connect(unread: &UnreadResponses, name: Option<&str>) -> Arc<ConnectionMemory> {
        let principal = ConnectionPrincipal::default();
        let mut extensions = Extensions::new();
        extensions.insert(principal.clone());
        if let Some(name) = name {
            ConnectionPrincipal::record(&extensions, name);
        }
        unread.connection_of(principal)
    }

    fn bytes(length: usize) -> Bytes {
        Bytes::from(vec![b'x'; length])
    }

    #[test]
    fn closes_the_connection_with_the_most_unread_bytes() {
        let unread = UnreadResponses::new(3 * FREE_BYTES);
        let [light, greedy, single] = [(); 3].map(|()| unread.connection());
        let kept = [light.track_chunk(bytes(1000), true), light.track_chunk(bytes(1000), true)];
        let large = single.track_chunk(bytes(100 * FREE_BYTES), true);
        assert!(
            !is_closed(&single) && !is_closed(&light),
            "a single response may exceed the limit"
        );

        let many = [(); 60].map(|()| unread.connection());
        let small = many.each_ref().map(|connection| connection.track_chunk(bytes(10_000), true));
        assert!(
            !is_closed(&single) && many.iter().any(|connection| is_closed(connection)),
            "many responses together may not exceed the limit"
        );

        drop((large, small, many));
        let piece = || greedy.track_chunk(bytes(5000), true);
        let pieces = Vec::from_iter((0..60).map(|_| piece()));
        assert!(is_closed(&greedy) && !is_closed(&light) && !is_closed(&single));

        let responders = [(); 4].map(|()| unread.connection());
        let large =
            responders.each_ref().map(|connection| connection.track_chunk(bytes(FREE_BYTES), true));
        assert!(
            responders.iter().any(|connection| is_closed(connection)),
            "many responses together may not exceed the limit"
        );

        drop((pieces, large, kept, responders));
        assert_eq!(unread.shared.total.load(Ordering::Relaxed), 0);
        drop((light, greedy, single));
        assert!(unread.shared.connections.lock().all.is_empty());
    }

    /// Regression test: a client requested 900 listings and read none of them. The responses were
    /// built in full but not counted against the memory limit, and took 2 GB of a master's memory.
    #[test]
    fn counts_responses_not_yet_passed_to_the_connection() {
        let unread = UnreadResponses::new(FREE_BYTES);
        let [greedy, single] = [(); 2].map(|()| unread.connection());
        let count_response = |connection: &Arc<ConnectionMemory>| {
            let mut extensions = Extensions::new();
            extensions.insert(ResponseMemory(Arc::clone(connection)));
            ResponseMemory::count(&extensions, FREE_BYTES / 8)
        };

        let large = single.track_chunk(bytes(2 * FREE_BYTES), true);
        assert!(!is_closed(&single), "a single response may exceed the limit");

        let lists = Vec::from_iter((0..10).map(|_| count_response(&greedy)));
        assert!(is_closed(&greedy) && !is_closed(&single));

        drop((large, lists));
        assert_eq!(unread.shared.total.load(Ordering::Relaxed), 0);
    }

    /// Regression test: thousands of unfinished TLS handshakes made the master close the stream of
    /// a framework, because that stream used more buffer memory than any single handshake.
    #[test]
    fn many_small_connections_do_not_displace_another_principal() {
        for attacker in [None, Some("attacker")] {
            let unread = UnreadResponses::new(1_000_000);
            let victim = connect(&unread, Some("victim"));
            let _events = [(); 10].map(|()| victim.count(3000));
            let flood = [(); 100].map(|()| connect(&unread, attacker));
            let _handshakes = flood.each_ref().map(|connection| connection.count(10_000));
            assert!(!is_closed(&victim), "{attacker:?}");
            assert!(flood.iter().any(|connection| is_closed(connection)), "{attacker:?}");
        }
    }

    #[test]
    fn closes_slow_reader_before_idle_streams_of_a_larger_principal() {
        let unread = UnreadResponses::new(100 * STREAM_BYTES);
        let agents = [(); 80].map(|()| connect(&unread, Some("agent")));
        let _links = agents.each_ref().map(|agent| agent.count(STREAM_BYTES));
        let reader = connect(&unread, Some("reader"));
        let _responses = [(); 30].map(|()| reader.count(STREAM_BYTES));
        assert!(is_closed(&reader));
        assert!(!agents.iter().any(|agent| is_closed(agent)));
    }

    /// The attack: each connection opens a thousand streams at once, reads the responses, and then
    /// stays idle.
    #[test]
    fn idle_connections_keep_paying_for_their_most_streams() {
        let unread = UnreadResponses::new(4 << 20);
        let burst = |streams| {
            let connection = unread.connection();
            drop(Vec::from_iter((0..streams).map(|_| connection.count_stream(0))));
            connection
        };

        let light = burst(FREE_TABLE_ENTRIES);
        let flood = [1000; 20].map(burst);
        assert!(flood.iter().filter(|connection| is_closed(connection)).count() >= 10);
        assert!(!is_closed(&light));

        drop(flood);
        assert_eq!(unread.shared.total.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn does_not_count_shared_chunks() {
        let unread = UnreadResponses::new(100);
        let connection = unread.connection();
        let pieces = [
            connection.track_chunk(bytes(1000), false),
            connection.track_chunk(bytes(1000), false),
        ];
        assert!(!is_closed(&connection));
        assert_eq!(pieces[0].remaining(), 1000);
    }
}
