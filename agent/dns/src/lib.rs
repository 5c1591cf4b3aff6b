//! The agent's DNS server. It answers the names of mesos-dns below `mesos.` and the names of the
//! cluster network, and forwards all other names.
//!
//! The agent creates one [`Dns`], and lets it serve a pair of sockets for the host and for each
//! network of its tasks. It asks a [`Directory`], the leading master, for one name at a time,
//! except for the names in [`StableNames`].
//!
//! | module | contents |
//! |---|---|
//! | `server` | UDP and TCP |
//! | `host` | the address for the host's network |
//! | `clients` | limits for each client |
//! | `query` | from a packet to a question |
//! | `answer` | from instances to a packet |
//! | `cache` | lookups, and stale answers while no master leads |
//! | `cluster_names` | names of the cluster network |
//! | `stable_names` | the table of stable addresses |
//! | `task_scope`, `task_scopes` | names that depend on the asking task |
//! | `task_ranges` | addresses whose reverse lookups stay on the agent |
//! | `forwarder` | other names |

mod answer;
mod cache;
mod clients;
mod cluster_names;
mod forwarder;
mod host;
mod query;
mod server;
mod stable_names;
mod task_ranges;
mod task_scope;
mod task_scopes;

#[cfg(test)]
mod tests;

pub use cache::Directory;
pub use host::{HostSockets, PORT};
pub use query::Query;
pub use server::Dns;
pub use stable_names::{AddressNames, StableNames};
pub use task_ranges::TaskRanges;
pub use task_scope::TaskScope;
pub use task_scopes::TaskScopes;
