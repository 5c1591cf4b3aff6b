//! `heartbeats`: the detection of lost machines in a large cluster of simulated agents.
//!
//! - `cost`: the launch rate and the master's CPU time, with and without heartbeats.
//! - `recovery`: the loss of a real agent among the simulated agents.

pub mod cost;
pub mod recovery;
