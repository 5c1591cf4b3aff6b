//! The state that the masters keep for frameworks: a key-value store, leases, DNS names and the
//! cluster network, without I/O.
//!
//! Every master has a [`State`] beside its core. A follower feeds it the committed records. The
//! leader also passes it the calls of frameworks, and carries out the resulting [`Effect`]s. A
//! response may show uncommitted changes, so the shell holds it back until they are committed and a
//! quorum has confirmed the leadership.
//!
//! | module | contents |
//! |---|---|
//! | `state` | [`State`], and the dispatch of calls |
//! | `records`, `keys` | the replicated records, their keys and their size limits |
//! | `entries` | the key-value store |
//! | `leases` | election and fencing |
//! | `names` | DNS names: ownership, the index of tasks, published names and lookups |
//! | `network` | the cluster network: its settings, subnets and stable addresses |

mod entries;
mod error;
mod keys;
mod leases;
mod names;
mod network;
mod records;
mod state;

#[cfg(test)]
mod tests;

pub use error::StateError;
pub use network::{Cluster, Cursor, Feed, NetworkChange, NetworkError, Settings, Watcher};
pub use records::Effect;
pub use state::State;
