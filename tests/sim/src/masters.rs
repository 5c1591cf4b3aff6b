//! Simulation, tier 2: groups of masters with the real raft log, registry and store.
//!
//! Disks lose power, clocks drift, and the network drops, duplicates and delays messages and
//! partitions the group.
//!
//! | Module | Content |
//! |---|---|
//! | `run` | One run, with faults and then convergence: [`run()`] |
//! | `world` | The simulated group and its event loop |
//! | `member` | A master's disk, clock and process |
//! | `process` | A master's in-memory state: the log node and the registry |
//! | `disk` | Simulated and real disks |
//! | `network` | Messages, snapshot transfers and partitions |
//! | `clients` | Clients that read and write the registry, and their history |
//! | `faults` | Fault injection |
//! | `monitor`, `invariants` | The invariant checkers, one file each |
//! | `scenarios` | Scripted tests without random faults |
//!
//! A group has one, three or five masters. Their clocks run up to ten times too slow or three times
//! too fast. Operators add, promote and remove masters, and transfer the leadership. The logs are
//! short, so a master that was away must catch up from a snapshot.
//!
//! Disks fail, fill up and stall, and a power loss drops some unsynced writes. To check that model,
//! a test runs one seed on simulated disks and on RocksDB, and compares the traces.

mod clients;
mod disk;
mod faults;
mod invariants;
mod member;
mod monitor;
mod network;
mod process;
mod run;
#[cfg(test)]
mod scenarios;
mod world;

pub use disk::Disks;
pub use run::run;
