//! Crashes, upgrades and changes of leader.

pub mod failover;
mod log_tools;
pub mod masters;
mod partition;
mod rolling;
mod survival;
mod upgrade;
