//! One port of a daemon, open to anybody who connects.
//!
//! HTTP/1.1 and HTTP/2 are hyper's. What is here is what hyper leaves to others: how many connections
//! there may be and which goes when there are too many, how long a peer may take, and how much memory
//! requests and answers may hold. A peer that oversteps loses its connection or gets an error; the
//! daemon and everybody else go on.
//!
//! | module | what lives there |
//! |---|---|
//! | `limits` | every limit, with its reason |
//! | `open_files` | room for connections beside the daemon's own files |
//! | `gate` | how many connections there are, and whether there is room for the next |
//! | `admitted` | one of them, and whether it has requests |
//! | `departures` | which one makes room |
//! | `connection` | a socket that does not wait for its peer for ever |
//! | `control_frames` | HTTP/2 frames that only make work |
//! | `serve` | accepting and serving |
//! | `body` | reading a request's body within limits |
//! | `arrival` | how long a body may take, and how it loses its memory when it stalls |
//! | `frames` | the same for messages of gRPC streams |
//! | `budget` | memory that large requests and answers share |
//! | `lent` | the part of that memory whose bodies have stalled |
//! | `unread` | answers that peers do not read |
//! | `places` | how many answers are made at a time for one connection |
//! | `heavy` | requests that keep a processor busy for long |
//! | `long_turns` | connections that always have something to do |
//! | `leases` | answers in pieces that are shared |
//! | `query` | the query of an address |
//! | `web_pages` | which requests of web pages are answered |
//! | `page_flags` | the flags for that, and the names of a daemon |

mod admitted;
mod arrival;
mod body;
mod budget;
mod connection;
mod control_frames;
mod departures;
mod frames;
mod gate;
mod heavy;
mod leases;
mod lent;
mod limits;
mod log_order;
mod long_turns;
mod metered_socket;
mod open_files;
mod page_flags;
mod places;
mod query;
mod requests;
mod serve;
mod unread;
mod web_pages;

pub use body::{BodyRefusal, Received, answer_body, read_body};
pub use budget::{Budget, Busy, Charge};
pub use gate::ConnectionLimiter;
pub use heavy::HeavyWork;
pub use leases::Leases;
pub use limits::{FREE_BYTES, Limits, MEMORY_BYTES, PEER_TIMEOUT_MIN};
pub use log_order::log_order;
pub use long_turns::Priority;
pub use open_files::{Share, connections_beside, open_files_at_start, raise_open_files};
pub use page_flags::PageFlags;
pub use query::{percent_decoded, query_value};
pub use serve::serve;
pub use unread::{AnswerMemory, Counted};
pub use web_pages::{PageRefusal, PageRules};
