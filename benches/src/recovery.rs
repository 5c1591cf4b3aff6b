//! `recovery`: the time to recover from the failure of a machine, with real daemons and default
//! settings.
//!
//! - `agents`: the loss of agents.
//! - `clients`: failed calls and requests after a power loss, a freeze or a boot without the agent.
//! - `leader`: the loss of the leading master.
//! - `nomad`: the loss of a client of Nomad.
//! - `outage`: cuts machines off, and observes the cluster from outside.
//! - `series`: repeats an experiment, and turns its samples into results.
//! - `single`: the loss of an app's only instance.

pub mod agents;
pub mod clients;
pub mod leader;
mod nomad;
mod outage;
pub mod series;
pub mod single;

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
