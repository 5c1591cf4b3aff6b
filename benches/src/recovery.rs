//! `recovery`: the time to recover from the power loss of a machine, with real daemons and default
//! settings.
//!
//! - `agents`: the loss of agents.
//! - `leader`: the loss of the leading master.
//! - `nomad`: the loss of a client of Nomad.
//! - `outage`: cuts machines off, and observes the cluster from outside.
//! - `series`: repeats an experiment, and turns its samples into results.

pub mod agents;
pub mod leader;
mod nomad;
mod outage;
pub mod series;

use anyhow::Result;
use mezzo_tests_harness::Site;

use crate::rivals::probe::Probe;

/// Number of masters, of agents, and of instances of the app.
const REPLICAS: usize = 3;

/// Returns the script of an instance in both systems. It reports its start to `probe`, and serves a
/// page.
fn instance_script(probe: &Probe) -> Result<String> {
    Ok(format!("{}; {}", probe.script()?, Site::SERVER))
}
