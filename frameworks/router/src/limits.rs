//! The limits of the router. `docs/reference/limits.md` documents them for operators.

use std::time::Duration;

/// Maximum size of a message's headers, and of each buffer of a connection. Bodies are streamed.
pub(crate) const BUFFER_BYTES: usize = 64 << 10;

/// Maximum number of attempts per request. It also limits the harm of a request that crashes its backend.
pub(crate) const ATTEMPTS_MAX: usize = 3;

/// Time to connect to a backend; enough for one retransmitted SYN.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for which a backend is avoided after a failure.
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
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            connections: 4096,
            head: Duration::from_secs(60),
            response: Duration::from_secs(60),
            idle: Duration::from_secs(300),
        }
    }
}
