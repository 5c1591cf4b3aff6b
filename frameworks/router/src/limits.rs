//! The limits of the router. `docs/reference/limits.md` documents them for operators.

use std::time::Duration;

/// Maximum size of a message's headers, and of each buffer of a connection. Bodies are streamed.
pub(crate) const BUFFER_BYTES: usize = 64 << 10;

/// Maximum number of times that a request is sent. It limits the harm of a request that crashes its backend.
pub(crate) const ATTEMPTS_MAX: usize = 3;

/// Time to connect to a backend; enough for one retransmitted SYN.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Time after which a pending connect gets a competitor, as in RFC 8305. The kernel repeats a lost SYN only after 1 s.
pub(crate) const CONNECT_STAGGER: Duration = Duration::from_millis(250);

/// Maximum number of pending connects of one request, each of which needs a file descriptor.
pub(crate) const CONNECTS_MAX: usize = 8;

/// Number of backends after which a request no longer tries those that are known to be down. Without this limit, each
/// request to a large app that has crashed would cost thousands of connects.
pub(crate) const DOWN_BACKENDS_MAX: usize = 16;

/// Time without a response after which the backend is probed. It doubles with each probe, because probes fill the
/// accept queue of a server that handles one request at a time.
pub(crate) const RESPONSE_PATIENCE: Duration = Duration::from_millis(500);

/// Maximum duration of a probe, and minimum time between the starts of two probes of a backend.
pub(crate) const PROBE_INTERVAL: Duration = mezzo_net::PROBE_TIMEOUT;

/// Maximum number of concurrent probes that no request has asked for. Each counts for at least [`CONNECT_STAGGER`],
/// so a router with a large table starts at most 1,024 of them per second.
pub(crate) const ROUTINE_PROBES_MAX: usize = 256;

/// Time for which a backend is avoided after it has broken off a response.
pub(crate) const FAILURE_PAUSE: Duration = Duration::from_secs(2);

/// Time for which an unused connection to a backend stays usable. It is below the keep-alive timeout of common
/// servers (2 s in Gunicorn), so that a backend does not close a connection while a request is on its way.
pub(crate) const POOL_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of unused connections per backend.
pub(crate) const POOL_CONNECTIONS_MAX: usize = 64;

/// Pause after a failed `accept`. The kernel does not signal when a file descriptor is free again.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Limits on clients and backends.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum number of client connections, each of which needs two file descriptors. One client address gets at most
    /// half of them.
    pub connections: usize,
    /// Time for a client to send the headers of its next request.
    pub head: Duration,
    /// Time from the last received byte of a request to the start of its response. The client then gets 504.
    pub response: Duration,
    /// Time without traffic after which a response or a WebSocket is aborted.
    pub idle: Duration,
    /// Time without [`Router::confirm`](crate::Router::confirm) after which the routes are stale; `None` for never.
    pub table_age: Option<Duration>,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            connections: 4096,
            head: Duration::from_secs(60),
            response: Duration::from_secs(60),
            idle: Duration::from_secs(300),
            table_age: None,
        }
    }
}
