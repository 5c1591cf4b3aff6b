//! A reverse proxy for HTTP/1, HTTP/2, WebSockets, gRPC and TCP, which terminates TLS or passes it
//! through. It knows no scheduler.
//!
//! To stop a backend without a failed request, remove it with [`Router::set`], await
//! [`Router::idle`], and only then signal the backend.
//!
//! The router avoids dead backends on its own evidence, so it needs no scheduler to survive the
//! loss of a machine.
//!
//! Each connection stays on one worker thread, which has its own connections to the backends. An
//! HTTP/1 request runs in a single task, from the client's socket to the backend's socket and back.
//!
//! | Module | Contents |
//! |---|---|
//! | `router`, `config`, `limits` | the public handle and its settings |
//! | `route`, `path`, `table` | routes, and the search for a request's route |
//! | `balancer`, `endpoint` | the choice of a backend, and the requests in progress |
//! | `backend`, `health`, `probe` | the evidence of whether a backend is alive |
//! | `broken_path` | the report of backends that accept no connections |
//! | `certificate`, `tls`, `challenges` | certificates, their selection, and ACME challenges |
//! | `hello` | the server name of a TLS client, before the handshake |
//! | `listener`, `worker` | accepting connections, and the threads that serve them |
//! | `admission`, `network` | the limit on connections, and each client's share |
//! | `capacity`, `account` | the limit on requests, and the shares of roles, apps and clients |
//! | `pace`, `eviction`, `overload` | slow clients, their replacement at a limit, and its report |
//! | `client`, `http1`, `http2`, `tunnel` | the lifetime of a client's connection, by protocol |
//! | `proxy`, `attempts`, `hold`, `error` | forwarding, repeating, holding and refusing one request |
//! | `headers`, `header_names`, `forwarded` | the headers that a proxy removes and adds |
//! | `transfer`, `upload`, `download`, `chunk` | the progress of a request, its body, and the response's body |
//! | `dial`, `connection`, `link`, `pool` | the race for a connection to a backend, its use, its protocol, its reuse |
//! | `record`, `statistics`, `access_log` | counting and logging requests |
//! | `tally`, `test_request` | the responses of single backends, to visitors and to the router's own `GET` |
//! | `activity`, `concurrency` | the routes with recent traffic, and their load |
//! | `socket`, `batch`, `alarm`, `subtask` | sockets, their writes, timers and wake-ups |

mod access_log;
mod account;
mod activity;
mod admission;
mod alarm;
mod attempts;
mod backend;
mod balancer;
mod batch;
mod broken_path;
mod capacity;
mod certificate;
mod challenges;
mod chunk;
mod client;
mod concurrency;
mod config;
mod connection;
mod connector;
mod dial;
mod download;
mod endpoint;
mod error;
mod eviction;
mod forwarded;
mod header_names;
mod headers;
mod health;
mod hello;
mod hold;
mod http1;
mod http2;
mod limits;
mod link;
mod listener;
mod network;
mod overload;
mod pace;
mod path;
mod pool;
mod probe;
mod proxy;
mod record;
mod route;
mod router;
mod socket;
mod statistics;
mod subtask;
mod table;
mod tally;
mod test_request;
mod tls;
mod transfer;
mod tunnel;
mod upload;
mod worker;

pub use access_log::AccessLog;
pub use activity::Activity;
pub use broken_path::BrokenPath;
pub use certificate::{Certificate, InvalidCertificate};
pub use challenges::Challenges;
pub use config::Config;
pub use limits::Limits;
pub use listener::{Listening, Protocol};
pub use overload::Overload;
pub use route::{InvalidRoute, OnDemand, Owner, Route, RouteKey};
pub use router::Router;
pub use statistics::{LATENCY_BOUNDS, Statistics, Totals};
pub use tally::ResponseKind;
