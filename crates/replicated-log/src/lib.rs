//! The masters' replicated log. It delivers payloads to all nodes in the same order, and never
//! revokes a delivered payload.
//!
//! [`Log::start`] (one node) and [`Log::start_with`] (up to 7 nodes) run raft on a dedicated
//! thread. The log uses the column families [`FAMILIES`] of a [`mezzo_store::Store`] that it shares
//! with the *application*, the state machine that uses the log. Propose through [`Log`] and receive
//! [`LogEvent`]s from [`Events`].
//! A [`Transport`], such as [`grpc`], connects the nodes. The crate's README has the full contract.
//!
//! Modules:
//! - Runtime: `log` (handle), `worker` (thread), `clock`, `queue` (inputs), `events` (outputs),
//!   `dispatcher` (executes effects), `transport` (network interface), `grpc`.
//! - Raft: `node` (raft without a thread), `effect`, `election` (timeouts), `pending_proposals`
//!   (unanswered proposals), `membership`, `envelope` (checks before decoding).
//! - Snapshots: `source` (sending), `frame` (wire format), `spool` (receiving), `transfers`
//!   (tracking).
//! - Storage: `storage` (raft's view of the store), `tail` (cache of recent entries), `records`
//!   (keys and values), `repair` (repair), `inspection` (offline inspection).
//! - Support: `config`, `status`, `event`, `error`, `random`, `drain` (raft's logging).
//! - Testing only: `fault` (crash points), `simulation`, `deliberate_bug` (deliberate bugs).

#[macro_use]
mod deliberate_bug;

mod clock;
mod config;
mod dispatcher;
mod drain;
mod effect;
mod election;
mod envelope;
mod error;
mod event;
mod events;
mod fault;
mod frame;
pub mod grpc;
mod inspection;
mod log;
mod membership;
mod node;
mod pending_proposals;
mod queue;
mod random;
mod records;
mod repair;
mod source;
mod spool;
mod status;
mod storage;
mod tail;
mod transfers;
mod transport;
mod worker;

#[cfg(test)]
mod golden_tests;
#[cfg(feature = "simulation")]
pub mod simulation;
#[cfg(test)]
mod tests;

pub use config::{Campaigns, Config, GroupId, MAX_MEMBERS, MAX_METADATA_BYTES, StateFamilies};
pub use error::{LogError, MessageError, ProposeError, StartError, StateError};
pub use event::{DropReason, LogEvent, StateHold};
pub use events::Events;
pub use inspection::{Content, Inspection, RetainedEntry};
pub use log::Log;
pub use membership::MembershipChange;
pub use queue::{MAX_PAYLOAD_BYTES, MAX_QUEUED, MAX_QUEUED_BYTES};
pub use records::FAMILIES;
pub use repair::{begin_after, repair};
pub use status::{Leadership, Peer, Role, Status};
pub use transport::{Inbox, StateInbox, StateSink, Transport};
