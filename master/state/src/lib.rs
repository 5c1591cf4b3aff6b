//! The state that the masters keep for frameworks: a key-value store, leases and DNS names, without
//! I/O.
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
//! | `cluster_names` | the rules for published names on the cluster network |
//!
//! `mezzo-master-network` builds on this crate: it reads the [`Zones`], and keeps its subnets and
//! addresses in the same [`Records`].

pub mod cluster_names;
mod entries;
mod error;
pub mod keys;
mod leases;
mod names;
mod records;
mod state;

#[cfg(test)]
mod tests;

pub use error::{StateError, at_most};
pub use names::{CANDIDATES_MAX, Candidates, INSTANCES_MAX, ZoneOwner, Zones};
pub use records::{Effect, Records, delete, put};
pub use state::State;
