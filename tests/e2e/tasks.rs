//! Tasks and the resources that they use.

mod dns;
mod gpus;
mod guards;
mod health;
mod lifecycle;
mod placement;
pub mod sandbox;
mod usage;
pub mod volumes;
