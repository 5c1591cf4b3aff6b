//! Checkers for the invariants of a group of masters, one per file. The invariant `linearizable`
//! has no file here: the crate `mezzo-tests-linearizability` checks it at the end of a run, from
//! the clients' recorded reads and writes.

mod one_leader_per_term;
mod registries_agree;
mod responses_match_log;
mod state_machine_safety;

pub(crate) use one_leader_per_term::OneLeaderPerTerm;
pub(crate) use registries_agree::RegistriesAgree;
pub(crate) use responses_match_log::ResponsesMatchLog;
pub(crate) use state_machine_safety::StateMachineSafety;
