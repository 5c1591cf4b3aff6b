//! The limits of the router.

use std::num::NonZeroU64;
use std::time::Duration;

use mezzo_limits::Rate;

/// Maximum size of each buffer of a connection, unless the headers may be larger. Bodies are
/// streamed.
pub(crate) const BUFFER_BYTES: usize = 64 << 10;

/// Maximum number of backends that a request may reach. It limits the harm of a request that
/// crashes its backend. A request that may have reached a backend is repeated only if it is
/// idempotent and has no body. Otherwise it gets 502.
pub(crate) const DELIVERIES_MAX: usize = 2;

/// Maximum number of connections on which a request is tried, including the connections that close
/// before the request has left the router.
pub(crate) const ATTEMPTS_MAX: usize = 3;

/// Number of the hashes by which a tally tells paths apart. It is a prime below 255.
pub(crate) const PATH_HASHES: u32 = 61;

/// Time for the response to a test request, and then for its body.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum size of the body that a test request reads; enough for a usual page.
pub(crate) const TEST_BODY_BYTES_MAX: usize = 1 << 20;

/// Time to connect to a backend; enough for one retransmitted SYN.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Time after which a pending connect gets a competitor, as in RFC 8305. The kernel repeats a lost
/// SYN only after 1 s.
pub(crate) const CONNECT_STAGGER: Duration = Duration::from_millis(250);

/// Maximum number of pending connects of one request, each of which needs a file descriptor.
pub(crate) const CONNECTS_MAX: usize = 8;

/// Number of backends after which a request no longer tries those that are known to be down.
/// Without this limit, each request to a large app that has crashed would cost thousands of
/// connects.
pub(crate) const DOWN_BACKENDS_MAX: usize = 16;

/// Maximum time for which a request waits for its app to start, even if the route has a longer
/// timeout.
pub(crate) const HOLD_MAX: Duration = Duration::from_secs(300);

/// Maximum time for which a request waits for a backend that restarts. It covers the stop and the
/// start of a typical server.
pub(crate) const RESTART_HOLD_MAX: Duration = Duration::from_secs(30);

/// Replaces [`RESTART_HOLD_MAX`] if no restart explains the wait. The route may lead to a wrong
/// port, and its client should get an answer before it gives up.
pub(crate) const DOUBTFUL_HOLD_MAX: Duration = Duration::from_secs(3);

/// Time after which a backend that still accepts no connections no longer counts as starting.
pub(crate) const BACKEND_START_MAX: Duration = Duration::from_secs(60);

/// Time after which a held request first repeats its connect; it doubles each time. A server whose
/// accept queue is full drops the SYN, which the kernel would repeat only after 1 s.
pub(crate) const HELD_CONNECT_PATIENCE: Duration = Duration::from_millis(20);

/// First pause between the connects to a new backend that does not listen yet. Each pause is an
/// eighth longer.
pub(crate) const LISTEN_PAUSE_MIN: Duration = Duration::from_micros(500);

/// Longest pause between the connects to a backend that does not listen.
pub(crate) const LISTEN_PAUSE_MAX: Duration = Duration::from_millis(100);

/// Minimum time over which the number of requests in progress is averaged.
pub(crate) const CONCURRENCY_WINDOW: Duration = Duration::from_secs(1);

/// Time without a response after which the backend is probed. It doubles with each probe, because
/// probes fill the accept queue of a server that handles one request at a time.
pub(crate) const RESPONSE_PATIENCE: Duration = Duration::from_millis(500);

/// Maximum size of a TCP segment to or from a backend. Its packet has at most 1280 bytes, which
/// even tunnels carry (RFC 8200, section 5). A path that silently drops larger packets would pass
/// every probe, and look like a slow app.
pub(crate) const SEGMENT_BYTES_MAX: u32 = 1220;

/// Time in which a process with an overdue response must close the connection of a probe.
pub(crate) const CLOSE_PATIENCE: Duration = Duration::from_secs(1);

/// Time after which an unresponsive process gets a new probe, because a reboot does not end the
/// connection of the old probe.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Time for which the connects to a backend must fail before the router reports them. The scheduler
/// notices the end of a task or of its machine sooner.
pub(crate) const BROKEN_PATH_DELAY: Duration = Duration::from_secs(2);

/// Maximum duration of a probe, and minimum time between the starts of two probes of a backend.
pub(crate) const PROBE_INTERVAL: Duration = mezzo_net::PROBE_TIMEOUT;

/// Maximum number of concurrent probes that no request has asked for. Each counts for at least
/// [`CONNECT_STAGGER`], so a router with a large table starts at most 1,024 of them per second.
pub(crate) const ROUTINE_PROBES_MAX: usize = 256;

/// Time for which a backend is avoided after it has broken off a response.
pub(crate) const FAILURE_PAUSE: Duration = Duration::from_secs(2);

/// Time for which an unused connection to a backend stays usable. It is below the keep-alive
/// timeout of common servers (2 s in Gunicorn), so that a backend does not close a connection while
/// a request is on its way.
pub(crate) const POOL_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of unused connections per backend and worker.
pub(crate) const POOL_CONNECTIONS_MAX: usize = 256;

/// Minimum time between two scans for expired connections.
pub(crate) const POOL_SWEEP_PAUSE: Duration = Duration::from_millis(100);

/// Pause after a failed `accept`. The kernel does not signal when a file descriptor is free again.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Number of connections that a client gets even if nothing is free, so that a flood does not make
/// the router refuse a browser's parallel connections.
pub(crate) const CLIENT_CONNECTIONS_MIN: usize = 32;

/// Prefix length of the IPv6 network that counts as one client. Providers commonly assign this size
/// to a household.
pub(crate) const IPV6_CLIENT_PREFIX: u32 = 56;

/// Lowest limit on the requests in progress. A share of a share of a tiny limit would be 0.
pub(crate) const REQUESTS_MIN: usize = 16;

/// Requests are not counted by client until one in this many places is taken, because that count
/// needs a lock.
pub(crate) const UNCOUNTED_DIVISOR: usize = 16;

/// The allowances of a client, an app and a role, as divisors of the limit on requests. By default,
/// a flood needs 256 addresses to keep other clients away from an app.
pub(crate) const ALLOWANCE_DIVISORS: [usize; 3] = [512, 64, 16];

/// Time for which a client may keep the router waiting before it can be evicted. It covers several
/// round trips. A longer time would let a slower flood keep the router full.
pub(crate) const EVICTION_GRACE: Duration = Duration::from_secs(1);

/// Maximum number of evicted connections that are still open beyond the limit. A listener that
/// waited for each of them would accept too slowly to keep up with a flood.
pub(crate) const EVICTIONS_MAX: usize = 64;

/// Age from which a connection is asked to close while the router is full. Clients that are never
/// idle could otherwise keep all slots for ever. With a longer turn, one quick request per second
/// would keep a slot for longer than silence does.
pub(crate) const CONNECTION_TURN: Duration = EVICTION_GRACE;

/// Minimum rate at which a client sends or reads a body. An upload of one log line per second is
/// faster. A higher rate would not cost an attacker more packets.
pub(crate) const BYTES_PER_SECOND_MIN: u64 = 10;

/// Time for a client to read a page of the router's own, which fits into one packet.
pub(crate) const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of streams of a connection that count towards no share, and still wait for the
/// client. Further pages of the router have no text.
pub(crate) const PAGES_MAX: usize = 4;

/// Time for which an overload is reported after its last occurrence. It bridges the pauses of
/// uneven traffic.
pub(crate) const OVERLOAD_MEMORY: Duration = Duration::from_secs(10);

/// Maximum number of reported overloads, which keeps a report small. The mildest overloads are
/// omitted.
pub(crate) const OVERLOADS_MAX: usize = 100;

/// Maximum number of headers of an HTTP/2 request, in which each cookie is a header. hyper allows
/// 100 for HTTP/1.
pub(crate) const HEADERS_MAX: usize = 256;

/// Maximum size of a write that is copied into a batch.
pub(crate) const BATCHED_WRITE_BYTES: usize = 4 << 10;

/// Time without a request after which an HTTP/1 connection frees its buffers.
pub(crate) const BUFFER_RELEASE_DELAY: Duration = Duration::from_millis(100);

/// Maximum size of a read from a connection that has no buffer.
pub(crate) const READ_AHEAD_BYTES: usize = 8 << 10;

/// Time for a backend to answer `Expect: 100-continue`. Many servers ignore that header.
pub(crate) const CONTINUE_TIMEOUT: Duration = Duration::from_millis(250);

/// Time for which the headers of a refusal of an HTTP/2 upload wait for the refusal's body.
pub(crate) const REFUSAL_TIMEOUT: Duration = Duration::from_millis(250);

/// Size of a refusal's body at which the headers stop waiting.
pub(crate) const REFUSAL_BYTES: u64 = 16 << 10;

/// Number of pieces of a refusal's body at which the headers stop waiting. Each piece can keep a
/// buffer in memory.
pub(crate) const REFUSAL_FRAMES_MAX: usize = 16;

/// Time without progress after which a client's half-close is passed on. Many servers then cancel
/// the request.
pub(crate) const HALF_CLOSE_DELAY: Duration = Duration::from_secs(1);

/// Time after GOAWAY from which a new stream ends its connection. Until the client confirms the
/// GOAWAY, hyper accepts streams.
pub(crate) const GOAWAY_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum time for which unwanted input is discarded, so that the client can read its response.
pub(crate) const LINGER_TIMEOUT: Duration = Duration::from_secs(30);

/// Time without input after which the discarding ends.
pub(crate) const LINGER_SILENCE: Duration = Duration::from_secs(5);

/// Time for which a drain keeps an idle HTTP/1 connection open. Closing at once would race with a
/// busy client's next request, whose response can announce the close instead.
pub(crate) const DRAIN_SILENCE: Duration = Duration::from_secs(2);

/// Time without traffic after which the kernel probes the peer of a tunnel or of an HTTP/2
/// connection.
pub(crate) const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);

/// Time between two keepalive probes.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// Number of unanswered keepalive probes that end a connection.
pub(crate) const KEEPALIVE_PROBES: u32 = 3;

/// Maximum number of unread bytes of an HTTP/2 stream.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 128 << 10;

/// Maximum number of unread bytes of an HTTP/2 connection. By default, stalled streams cannot block
/// the other streams.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 128 * STREAM_WINDOW_BYTES;

/// Rate at which the client of an HTTP/2 connection may reset streams before their responses.
/// Beyond it, the connection is closed. Trusted proxies are exempt.
pub(crate) const RESET_RATE: Rate = Rate { per_second: NonZeroU64::new(100).unwrap(), burst: 500 };

/// Maximum size of a ClientHello while any host has TLS passed through. Browsers send about 2 KiB.
pub(crate) const HELLO_BYTES_MAX: u64 = 16 << 10;

/// Maximum length of the token of an ACME challenge. Let's Encrypt uses 43 characters. A request
/// with a longer token is routed like any other request.
pub(crate) const CHALLENGE_TOKEN_BYTES: usize = 128;

/// Maximum number of lines that wait for the access log. Further lines are dropped and counted.
pub(crate) const LOG_LINES_MAX: usize = 8192;

/// Maximum length of each text that a client contributes to the access log.
pub(crate) const LOG_FIELD_BYTES: usize = 1024;

/// Pause between two writes of the access log, which saves a wake-up and a write per line.
pub(crate) const LOG_PAUSE: Duration = Duration::from_millis(5);

/// Time for which a drain waits for the access log.
pub(crate) const LOG_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest timeout, which stands for no limit. Adding it to an instant cannot overflow.
pub(crate) const FOREVER: Duration = Duration::from_secs(365 * 24 * 3600);

/// Limits on clients and backends.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum number of client connections, and of requests in progress. Each of both needs a file
    /// descriptor. Each [`Owner`](crate::Owner) and each client address has a share.
    pub connections: usize,
    /// Maximum size of the headers of a request or response, between 8 KiB and 512 KiB.
    pub header_bytes: usize,
    /// Maximum number of concurrent requests on an HTTP/2 connection.
    pub streams: u32,
    /// Time for a TLS handshake.
    pub handshake: Duration,
    /// Time for a client to send the headers of its next request.
    pub head: Duration,
    /// Time from the last received byte of a request to the start of its response. The client then
    /// gets 504.
    pub response: Duration,
    /// Time without traffic after which a response or a WebSocket is aborted.
    pub idle: Duration,
    /// Time without [`Router::confirm`](crate::Router::confirm) after which the routes are stale;
    /// `None` for never.
    pub table_age: Option<Duration>,
}

impl Limits {
    /// Returns the nearest limits with which the router can work.
    pub(crate) fn clamped(self) -> Self {
        Limits {
            connections: self.connections.max(1),
            // HTTP/2 counts 32 bytes for each header, so the upper bound also keeps a `HeaderMap`
            // from overflowing.
            header_bytes: self.header_bytes.clamp(8 << 10, 512 << 10),
            streams: self.streams.max(1),
            head: self.head.min(FOREVER),
            response: self.response.min(FOREVER),
            idle: self.idle.min(FOREVER),
            ..self
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            connections: 16_384,
            header_bytes: 64 << 10,
            streams: 128,
            handshake: Duration::from_secs(10),
            head: Duration::from_secs(60),
            response: Duration::from_secs(60),
            idle: Duration::from_secs(300),
            table_age: None,
        }
    }
}
