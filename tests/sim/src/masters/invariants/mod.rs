//! Checkers for the invariants of a group of masters, one per file. The invariant `linearizable` has no file here: the
//! crate `mezzo-tests-linearizability` checks it at the end of a run, from the clients' recorded reads and writes.

mod answers_are_true;
mod committed_is_for_ever;
mod one_leader_per_term;
mod registries_agree;

pub(crate) use answers_are_true::AnswersAreTrue;
pub(crate) use committed_is_for_ever::CommittedIsForEver;
pub(crate) use one_leader_per_term::OneLeaderPerTerm;
pub(crate) use registries_agree::RegistriesAgree;
