//! Checkers for the invariants of a group of masters, one per file. The invariant `linearizable`
//! has no file here: the crate `mezzo-tests-linearizability` checks it at the end of a run, from
//! the clients' recorded reads and writes.
//!
//! The world checks five more invariants directly:
//!
//! - `answered-once`: no request gets two responses, or a response from another master.
//! - `written-before-sent`: a master stores its term, vote and entries before it sends a message
//!   that depends on them.
//! - `restart-succeeds`: a master can restart after every crash.
//! - `no-unexpected-exit`: a master exits with an error only if an injected fault explains it.
//! - `converges`: within two virtual minutes of the last fault, a leader exists, all requests are
//!   answered, and all masters have the same state.

mod one_leader_per_term;
mod registries_agree;
mod responses_match_log;
mod state_machine_safety;

pub(crate) use one_leader_per_term::OneLeaderPerTerm;
pub(crate) use registries_agree::RegistriesAgree;
pub(crate) use responses_match_log::ResponsesMatchLog;
pub(crate) use state_machine_safety::StateMachineSafety;
