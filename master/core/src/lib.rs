//! The master's state machine, without I/O.
//!
//! The I/O layer, or *shell* (`mezzo-master`), turns network messages into an [`Input`] and passes
//! it to [`Master::handle`] with the current time. It then performs every [`Effect`] that
//! [`Master::poll_effect`] returns. This crate never reads a clock, draws a random number or
//! blocks.
//!
//! | module | contents |
//! |---|---|
//! | `master` | [`Master`], and the dispatch of inputs and timers |
//! | `frameworks` | subscriptions, calls, disconnection and removal of frameworks |
//! | `agents` | registration, pings, draining and removal of agents |
//! | `tasks` | tasks, executors and status updates |
//! | `offers` | offers, ACCEPT, optimistic offers and inverse offers |
//! | `operations` | reservations, volumes and resizes, from request to acknowledgement |
//! | `operator` | weights, quotas, maintenance and master membership |
//! | `output` | the queue of effects, and log positions |
//! | `refusal` | [`Refusal`], the error of every rejected request |
//! | `registry` | the replicated state and its commands |
//! | `standby` | a master that follows the log, ready to lead |
//! | `ids` | unique ids for frameworks and agents |
//! | `authorization` | ACL checks for frameworks and resources |
//! | `validation` | validation of user input, with error messages |
//! | `size` | size limits of records and tasks |
//! | `statistics` | counters for the metrics endpoints |
//! | `invariants` | checks that must pass after every input |
//!
//! # Terms
//! - The *registry* is the state that the masters replicate through the raft log.
//! - The *ledger* is the part of the registry that records which task is placed on which agent.
//! - A *placement* is the registry's record that a task or an operation was sent to an agent.
//! - A *recovered* agent or framework is known from before a failover and has not reconnected to
//!   this leader yet.
//! - A *link* is an agent's connection; a *stream* is a framework's event stream.
//! - The *view*, or *API view*, is the shell's copy of the state, which serves read-only API
//!   requests.
//!
//! # Durability
//! Every [`Effect::Persist`] has a [`Position`](mezzo_types::Position), counted from 1. A message
//! that depends on persisted state carries that position and is sent only after the position is
//! committed. The shell keeps messages to one destination in order.

mod agents;
mod authorization;
mod config;
mod effect;
mod frameworks;
mod ids;
mod input;
mod invariants;
mod master;
mod occupancy;
mod offers;
mod operations;
mod operator;
mod output;
mod preemption;
mod refusal;
mod registry;
mod size;
mod standby;
mod statistics;
mod tasks;
mod timers;
pub mod validation;

#[cfg(test)]
mod tests;

pub use agents::{AgentContact, AgentIdentity, Suspicion};
pub use config::{Config, RateLimit};
pub use effect::{AgentState, Answer, AuditRecord, Effect, NewOffer, TaskDelta, ViewChange};
pub use frameworks::{CallRate, CallRates, ClaimedPrincipal, FrameworkOwner, WAITING_MAX};
pub use input::{Input, LinkId, RequestId, StreamId};
pub use invariants::Violation;
pub use master::Master;
pub use operator::{
    FIRST_FORMAT, MASTERS_MAX, NEWEST_FORMAT, OLDEST_FORMAT, OLDEST_RELEASE, OperatorCommand,
    TooNew, TooOld, check_known, check_supported,
};
pub use refusal::{Refusal, RefusalKind};
pub use registry::{Registry, is_default_weight, is_no_quota};
pub use size::COMMAND_BYTES_MAX;
pub use standby::Standby;
pub use statistics::{
    AgentMessages, CALL_TYPES, Count, EVENT_TYPES, FrameworkCounts, MessageCounts,
    OPERATION_STATES, OPERATION_TYPES, OperationCounts, Statistics, TaskEndCause,
};
pub use tasks::{STATUS_BYTES_MAX, Standing, TaskLocation, truncated_status};
