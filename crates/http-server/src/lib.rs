//! The HTTP server of a daemon, hardened against untrusted clients.
//!
//! hyper implements HTTP/1.1 and HTTP/2. This crate adds connection limits and eviction, timeouts,
//! and memory limits for requests and responses. A peer that exceeds a limit is disconnected or
//! gets an error; other clients are not affected.
//!
//! | Module | Contents |
//! |---|---|
//! | `limits` | every limit, with its reason |
//! | `serve` | the accept loop, and the task of each connection |
//! | `connections` | admission, scheduling and eviction of connections |
//! | `memory` | the memory of requests and responses |
//! | `http2` | limits for HTTP/2 frames and streams |
//! | `grpc` | gRPC requests and messages |
//! | `browser` | protection against DNS rebinding and cross-site requests |
//! | `audience` | refusal of tasks, and of the other users of the machine |
//! | `confidential` | the connections that may carry secrets |
//! | `body` | reading a request body within limits |
//! | `heavy_work` | CPU-intensive requests |
//! | `request_span` | the fields that name a request in the log |
//! | `query` | query string parsing |

mod audience;
mod body;
mod browser;
mod confidential;
mod connections;
mod grpc;
mod heavy_work;
mod http2;
mod limits;
mod log_toggle;
mod memory;
mod query;
mod request_span;
mod serve;

pub use audience::Audience;
pub use body::{BodyError, BufferedBody, read_body};
pub use browser::page_flags::PageFlags;
pub use browser::web_pages::{PageError, PageRules};
pub use confidential::Confidential;
pub use connections::busy_connections::Priority;
pub use connections::connection_limiter::ConnectionLimiter;
pub use connections::connection_permit::KeepOpen;
pub use connections::open_files::{Share, connection_limit_for, raise_open_files};
pub use connections::upgrades::{Upgraded, on_upgrade};
pub use grpc::messages::{Messages, SMALL_MESSAGE_BYTES, detach_messages};
pub use grpc::outgoing_messages::{attach_messages, send_messages};
pub use heavy_work::{HeavyWork, for_same_connection, parse as parse_body};
pub use limits::{FREE_BYTES, Limits, MEMORY_BYTES, PEER_TIMEOUT_MIN};
pub use log_toggle::{LogToggleError, parse_log_toggle};
pub use memory::budget::{Budget, BudgetExhausted, Charge};
pub use memory::leases::Leases;
pub use memory::unread_responses::{MemoryGuard, QueuedErrors, ResponseMemory};
pub use query::{percent_decoded, query_value, query_values};
pub use serve::{serve, set_tcp_options};
