//! Crashes, upgrades and changes of leader.

pub mod failover;
mod log_tools;
mod lost_volumes;
pub mod masters;
mod partition;
mod releases;
mod rolling;
mod silent_agents;
mod silent_leader;
mod survival;
mod unconfirmed;
mod upgrade;
