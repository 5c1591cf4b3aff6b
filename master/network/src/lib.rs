//! The cluster network on the masters: subnets, stable addresses, and the addresses of each role.
//! This crate does no I/O.
//!
//! Calls and changes of the core only mark agents and tasks as stale. [`Network::refresh`] then
//! brings their records up to date, and emits the [`NetworkChange`]s for the agents.
//!
//! A follower derives the same indexes from the records, which [`State`](mezzo_master_state::State)
//! replicates. Where a leader would write a record, a follower notes the entry as *unsettled* until
//! that record arrives. After an election, only the unsettled entries need work.
//!
//! | module | contents |
//! |---|---|
//! | `network` | [`Network`], and the order of a refresh |
//! | `settings` | validation and changes of the settings |
//! | `cluster` | the facts that come from the core |
//! | `members` | the reports of the watching agents |
//! | `paths` | the faults of the tunnel between agents |
//! | `subnets`, `stable` | the assignment of subnets and stable addresses, each from a `pool` |
//! | `shares` | the limits of each principal's addresses and backends |
//! | `claims` | the index of published cluster names |
//! | `endpoints` | the addresses and the liveness of tasks |
//! | `backends` | the tasks behind a name |
//! | `host_ports` | the ports of the tasks that have outlived the masters |
//! | `tables` | all of these for one version of the settings |
//! | `feed` | the committed changes, which each agent's stream reads at its own pace |

mod backends;
mod claims;
mod cluster;
mod endpoints;
mod error;
mod feed;
mod host_ports;
mod members;
mod network;
mod paths;
mod pool;
mod settings;
mod shares;
mod stable;
mod subnets;
mod tables;

#[cfg(test)]
mod tests;

pub use cluster::Cluster;
pub use error::NetworkError;
pub use feed::{Cursor, Feed};
pub use members::Watcher;
pub use network::{Network, NetworkChange};
pub use settings::Settings;
