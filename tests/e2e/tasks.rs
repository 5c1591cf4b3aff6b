//! Tasks and the resources that they use.

mod dns;
mod gpus;
mod guards;
mod health;
mod lifecycle;
pub mod sandbox;
mod usage;
pub mod volumes;
