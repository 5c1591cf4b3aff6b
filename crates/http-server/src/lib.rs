//! The HTTP server of a daemon, hardened against untrusted clients.
//!
//! hyper implements HTTP/1.1 and HTTP/2. This crate adds connection limits and eviction, timeouts, and memory
//! limits for requests and responses. A peer that exceeds a limit is disconnected or gets an error; other
//! clients are not affected.
//!
//! | Module | Contents |
//! |---|---|
//! | `limits` | every limit, with its reason |
//! | `open_files` | the share of file descriptors for connections |
//! | `connection_limiter` | the limit on the number of connections |
//! | `connection_permit` | request tracking for one connection |
//! | `eviction` | the order in which connections are evicted |
//! | `shares` | the connections of each principal |
//! | `connection` | a socket with timeouts |
//! | `control_frames` | the rate limit for HTTP/2 control frames |
//! | `stream_pacer` | the rate at which HTTP/2 streams are opened |
//! | `request_frames` | HTTP/2 DATA frames and trailers |
//! | `frame_scanner` | HTTP/2 frame headers, for the three modules above |
//! | `serve` | the accept loop |
//! | `body` | reading a request body within limits |
//! | `partial_body` | timeouts and memory of incomplete bodies |
//! | `grpc_requests` | the HTTP method and content type that gRPC requires |
//! | `frames` | timeouts and memory of gRPC messages |
//! | `messages` | reading long-lived gRPC streams |
//! | `outgoing_messages` | writing long-lived gRPC streams |
//! | `budget` | memory shared by large requests |
//! | `stalled_bodies` | reclaiming memory from stalled bodies |
//! | `unread_responses` | the memory limit for unread responses |
//! | `request_memory` | headers and small bodies, which count against the same limit |
//! | `unread_data` | HTTP/2 data that no handler has read, which counts too |
//! | `response_slots` | the limit on concurrent responses per connection |
//! | `client_semaphores` | limits on the concurrent requests of each client |
//! | `heavy_work` | CPU-intensive requests |
//! | `busy_connections` | fair scheduling of busy connections |
//! | `leases` | responses made of shared chunks |
//! | `query` | query string parsing |
//! | `web_pages` | protection against DNS rebinding and cross-site requests |
//! | `page_flags` | the flags for that protection, and the daemon's host names |

mod body;
mod budget;
mod busy_connections;
mod client_semaphores;
mod connection;
mod connection_limiter;
mod connection_permit;
mod control_frames;
mod eviction;
mod frame_scanner;
mod frames;
mod grpc_requests;
mod heavy_work;
mod leases;
mod limits;
mod log_toggle;
mod messages;
mod metered_socket;
mod open_files;
mod outgoing_messages;
mod page_flags;
mod partial_body;
mod query;
mod request_frames;
mod request_memory;
mod requests;
mod response_headers;
mod response_slots;
mod serve;
mod shares;
mod stalled_bodies;
mod stream_pacer;
mod unread_data;
mod unread_responses;
mod web_pages;

pub use body::{BodyError, BufferedBody, read_body};
pub use budget::{Budget, BudgetExhausted, Charge};
pub use busy_connections::Priority;
pub use client_semaphores::ClientSemaphores;
pub use connection_limiter::ConnectionLimiter;
pub use heavy_work::{HeavyWork, for_same_connection};
pub use leases::Leases;
pub use limits::{FREE_BYTES, Limits, MEMORY_BYTES, PEER_TIMEOUT_MIN};
pub use log_toggle::parse_log_toggle;
pub use messages::{Messages, SMALL_MESSAGE_BYTES, detach_messages};
pub use open_files::{Share, connection_limit_for, open_files_at_start, raise_open_files};
pub use outgoing_messages::{attach_messages, send_messages};
pub use page_flags::PageFlags;
pub use query::{percent_decoded, query_value};
pub use serve::serve;
pub use unread_responses::{MemoryGuard, QueuedErrors, ResponseMemory};
pub use web_pages::{PageError, PageRules};
