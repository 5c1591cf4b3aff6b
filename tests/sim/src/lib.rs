//! Deterministic simulation: time is virtual, and all randomness comes from one seed.
//!
//! Tier 1 runs the real master, allocator and agent cores against models of disks, hosts and the
//! network. Tier 2, in [`masters`], runs groups of masters with the real replicated log. Tier 3, in
//! [`apps`], adds both real schedulers, the masters' store and the failure detector to tier 1.
//! Tier 4 runs gangs in the cluster of tier 3, and tier 5 the operations on volumes.
//!
//! | Module | Content |
//! |---|---|
//! | `run` | One run, with faults and then convergence: [`run()`], [`Outcome`] |
//! | `world` | The simulated cluster and its event loop |
//! | `contents` | The data in the volumes of tier 5, and the tasks that copy it |
//! | `initial_state` | The initial agents and frameworks of a seed |
//! | `master`, `agent` | Models of the event loops around the cores, with the real queues of outgoing effects |
//! | `log`, `store` | Storage models for crashes and power loss |
//! | `host` | Containers, which outlive their agent |
//! | `volumes` | Directories of persistent volumes |
//! | `network` | Connections that delay messages and break in one or both directions |
//! | `framework` | Greedy, slow, crashing and lying frameworks |
//! | `faults` | Fault injection |
//! | `suspicions` | False suspicions of agents |
//! | `fresh` | Seeds that differ in every test run |
//! | `fact` | The events that the invariant checkers observe |
//! | `invariants` | One checker for each invariant of the design |
//! | `trace` | The event trace of a run |
//! | `costs` | Tests that count the work of the cores |
//!
//! `docs/develop/testing.md` explains how to run, replay and extend the simulation.

mod agent;
#[expect(dead_code, reason = "simulated disks never stay full, so no effect is released early")]
#[path = "../../../agent/src/event_loop/outbox.rs"]
mod agent_outbox;
pub mod apps;
mod contents;
#[cfg(test)]
mod costs;
mod describe;
mod evictions;
pub mod fact;
mod faults;
mod framework;
mod fresh;
#[path = "../../../master/src/offline/fresh_ids.rs"]
mod fresh_ids;
mod host;
mod initial_state;
pub mod invariants;
mod log;
mod master;
pub mod masters;
mod network;
#[path = "../../../master/src/leader/outbox.rs"]
mod outbox;
mod queue;
/// The master's own registry modules, which simulated masters use to open their stores.
#[allow(dead_code, reason = "the simulation uses only a part of these modules")]
#[path = "../../../master/src/registry"]
mod registry {
    pub(crate) mod keys;
    pub(crate) mod store;
    pub(crate) mod writer;
}
pub mod resizes;
mod rng;
mod run;
mod sampling;
mod store;
pub mod suspicions;
mod trace;
mod volumes;
mod world;

pub use fresh::fresh_seeds;
pub use host::Behaviour;
pub use invariants::Failure;
pub use run::{Outcome, STEPS, Tier, run};
pub use store::Records;
pub use trace::{TAIL, Trace};
pub use world::World;
