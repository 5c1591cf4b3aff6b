//! The agent of a Mezzo cluster: runs the containers of one host and reports on them to the master.
//!
//! This crate is the shell around the state machine (`mezzo-agent-core`) and the containerizer
//! (`mezzo-agent-containerizer`). [`run`] starts it.
//!
//! | Module | Contents |
//! |---|---|
//! | `flags` | Command-line flags |
//! | `start` | The steps of the start: privileges, resources, port, recovery |
//! | `event_loop` | Feeds the core and carries out its effects |
//! | `checkpoint` | Records that survive a restart |
//! | `link` | The connection to the leading master |
//! | `dns` | Connects the DNS server to the host and to the master |
//! | `cluster_network` | Follows the master's peers and stable addresses |
//! | `api` | HTTP and gRPC for operators and executors |
//! | `nested` | Nested and standalone containers, which API callers launch |
//! | `view` | A copy of the state, so that reads never wait for the event loop |
//! | `log_shipping` | Sends the output of tasks to a syslog collector |
//! | `meter` | Resource usage of running tasks |
//! | `metrics` | Counters and gauges |
//! | `shutdown` | `mezzo agent prepare-shutdown` and its socket |
//! | `offline` | `mezzo agent repair`, `mezzo agent reset-term` and `mezzo cluster reset` |

mod api;
mod checkpoint;
mod cluster_network;
mod dns;
mod event_loop;
mod flags;
mod link;
mod log_shipping;
mod meter;
mod metrics;
mod nested;
mod offline;
mod shutdown;
mod start;
mod store_disk;
mod view;

pub use api::RoutesError;
pub use checkpoint::CheckpointError;
pub use checkpoint::marker::MarkerError;
pub use dns::stand_in::DnsStandIn;
pub use event_loop::Shutdown;
pub use flags::Flags;
pub use flags::access::{AccessError, AccessFlags};
pub use link::MasterAddressError;
pub use log_shipping::{LogShippingError, SinkError};
pub use nested::ReadRecordsError;
pub use offline::repair::repair;
pub use offline::reset::{Reset, ResetError};
pub use offline::reset_term::{ResetTermError, reset_term};
pub use shutdown::client::{ShutdownError, cancel_shutdown, prepare_shutdown};
pub use start::advertised::{advertised_ip, local_ip};
pub use start::machine::ResourcesError;
pub use start::privileges::{PrivilegesError, give_up_privileges};
pub use start::{AgentError, run};
