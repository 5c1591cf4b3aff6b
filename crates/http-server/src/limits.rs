//! All size, time and count limits of the HTTP server.
//!
//! A peer that is too slow with its headers or its body gets 408, or gRPC's `DEADLINE_EXCEEDED`.
//! The timeout for a body also applies to the first message of a gRPC call, and to the whole
//! request of a method that takes a single message.

use std::time::Duration;

use http::{HeaderMap, Method};

/// Maximum total header size on HTTP/2. Mesos clients send a few hundred bytes; a token adds a few
/// thousand. The stream of a larger request is reset.
pub(crate) const HTTP2_HEAD_BYTES: usize = 64 * 1024;
/// Maximum size of the request line and headers on HTTP/1.1. This is also hyper's write buffer
/// size: with 64 KiB, sending the state of a large cluster took a third longer. A larger head gets
/// 431.
pub(crate) const HTTP1_BUFFER: usize = 256 * 1024;
/// Maximum number of headers in a request. A request with more headers gets 431.
pub(crate) const HEADERS_MAX: usize = 100;

/// Maximum number of concurrent requests per HTTP/2 connection. One process may host many
/// frameworks or agents. Further requests wait in the client.
pub(crate) const STREAMS_MAX: u32 = 1024;
/// Maximum number of responses being prepared per connection; each takes about 30 KB. Further
/// requests wait, but their bodies are still read: see `response_slots`.
pub(crate) const RESPONSE_SLOTS: usize = 64;
/// HTTP/2 flow control windows of a stream and of a connection, in bytes.
pub(crate) const STREAM_WINDOW: u32 = 256 * 1024;
pub(crate) const CONNECTION_WINDOW: u32 = 1024 * 1024;
/// Bytes of a response that are buffered for an HTTP/2 peer. The rest is produced as the peer
/// reads.
pub(crate) const SEND_BUFFER: usize = 64 * 1024;
/// Maximum number of streams that a peer resets before they are accepted; beyond it the connection
/// is closed.
pub(crate) const PENDING_RESETS: usize = 32;
/// Maximum number of streams reset for protocol errors; beyond it the connection is closed.
pub(crate) const ERROR_RESETS: usize = 64;

/// Default timeout for an unresponsive peer. It must exceed the 75 s after which the master marks
/// an agent that answers no pings as unreachable. With a shorter timeout, the connection would
/// close first, and the master would handle a dead agent as merely disconnected. It would then wait
/// for `--agent-reregister-timeout` before it marks the agent.
const PEER_TIMEOUT: Duration = Duration::from_secs(120);
/// Minimum peer timeout. A lower value would mistake a busy machine for a dead machine.
pub const PEER_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Requests up to this size do not count against the memory budget, so that small requests succeed
/// even when the budget is exhausted.
pub const FREE_BYTES: usize = 64 * 1024;
/// Memory budget for all large requests of a port; enough for two decoded messages of maximum size.
///
/// When the budget is used up, the server first aborts stalled uploads (see `stalled_bodies`). If
/// no upload is stalled, a request waits up to a second for memory, and then gets 503.
pub const MEMORY_BYTES: usize = 512 * 1024 * 1024;

/// Maximum memory of all responses that peers have not read yet. Above this limit, the server finds
/// the principal that holds the most memory, and closes that principal's largest connection.
///
/// Headers, small bodies, and all data from unauthenticated clients count too.
pub(crate) const UNREAD_BYTES: usize = 256 * 1024 * 1024;

/// Pause of the accept loop when the process or the kernel runs out of file descriptors.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Minimum interval between log lines about failed, refused or evicted connections.
pub(crate) const REPORT_PAUSE: Duration = Duration::from_secs(10);

/// Limits that differ between ports, or that tests make smaller.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Maximum number of concurrent connections.
    pub connections: usize,
    /// Timeout for a request's headers. Starts on connect for the first request, and at the first
    /// byte for later requests.
    pub head: Duration,
    /// Idle timeout between requests.
    pub idle: Duration,
    /// Timeout for each 256 KiB of a body or gRPC message.
    pub body: Duration,
    /// Timeout for a peer that does not read or acknowledge data. Also applies to HTTP/2 pings,
    /// which are sent after half of this time, and to TCP keepalive, which can take up to twice
    /// this time.
    pub peer: Duration,
    /// Maximum total bytes of unread responses.
    pub unread: usize,
    /// Recognises one-way requests, whose sender may disconnect without reading the response. The
    /// server still handles all such requests that it has received, so their handlers must end by
    /// themselves.
    pub is_one_way: fn(&Method, &HeaderMap) -> bool,
}

impl Limits {
    /// Returns the default limits with the given maximum number of connections.
    pub const fn new(connections: usize) -> Limits {
        Limits {
            connections,
            head: Duration::from_secs(10),
            idle: Duration::from_secs(600),
            body: Duration::from_secs(30),
            peer: PEER_TIMEOUT,
            unread: UNREAD_BYTES,
            is_one_way: |_, _| false,
        }
    }
}
