//! Tasks and the resources that they use.

mod dns;
mod gangs;
mod gpus;
mod guards;
mod health;
mod lifecycle;
mod limits;
mod log_shipping;
mod placement;
mod resize;
pub mod sandbox;
mod usage;
pub mod volumes;
