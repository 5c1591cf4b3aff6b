//! A workload of task launches for fault-injection tests, with checks that no task or update is
//! lost.
//!
//! - `framework`: the process that launches tasks, which may itself be killed; `journal`: its
//!   persistent state.
//! - `task`: tasks whose outcome follows from their id. Each task records its start in a *witness
//!   file*.
//! - `verdict`: checks the journal against the witness file.
//! - `load`: controls the framework process and runs the checks.
//! - `harness`: command line and failure reporting for the fault-injection programs.
//! - `random`: a seeded random number generator.

mod framework;
mod harness;
mod journal;
mod load;
mod random;
mod task;
mod verdict;

pub use harness::{Harness, Testbed};
pub use load::Load;
pub use random::Random;
pub use verdict::Tally;
