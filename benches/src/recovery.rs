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
//!
//! Each of five rounds sets up three masters and three agents in network namespaces, with TLS. A
//! web server without an image runs on each agent, and a client requests its page through each
//! surviving router. The benchmark takes a machine off the network, which the other machines cannot
//! tell from a power loss. The rounds spread their cuts over the interval between two heartbeats.
//!
//! The rows give the time from the cut until:
//!
//! - `routers`: the last request ends that took 250 ms or longer.
//! - `suspect`: `mezzo app show` lists the lost instance as unknown.
//! - `dns`: another agent leaves the machine out. A client may keep the old answer for a second
//!   more.
//! - `replacement-nomad`, `single-…`: the command of a new instance runs.
//! - `capacity…`: three instances have answered, which includes the new instance's first health
//!   check.
//! - `launch…`: `mezzo app scale` has started an instance, after the loss of the leading master.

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
