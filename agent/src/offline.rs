//! Commands that change the checkpoint while the agent is stopped.

pub(crate) mod repair;
pub(crate) mod reset;
pub(crate) mod reset_term;
