//! The invariants of a group of masters, one file each. `mezzo-tests-linearizability` checks `linearizable` at the end,
//! from the clients' history.

mod answers_are_true;
mod committed_is_for_ever;
mod one_leader_per_term;
mod registries_agree;

pub(crate) use answers_are_true::AnswersAreTrue;
pub(crate) use committed_is_for_ever::CommittedIsForEver;
pub(crate) use one_leader_per_term::OneLeaderPerTerm;
pub(crate) use registries_agree::RegistriesAgree;
