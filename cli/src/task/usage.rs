//! `mezzo stats TASK` and `mezzo top`: resource usage of running tasks, as measured by their
//! agents.

pub(crate) mod amount;
mod denial;
mod disk;
mod figures;
mod kernel;
mod poller;
mod screen;
mod stats;
mod top;

pub(crate) use stats::{StatsArguments, stats};
pub(crate) use top::{TopArguments, top};
