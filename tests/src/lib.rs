//! A cluster of real processes for tests and benches: [`Cluster`].

mod cluster;
mod disk;
pub mod fuzz;
mod leftovers;
mod masters;
mod network;
mod patience;
mod python;
mod registry;
mod strike;
mod throttle;
mod wire;
pub mod zookeeper;

pub use cluster::{Cluster, Options, binary, http_get};
pub use disk::Disk;
pub use masters::Masters;
pub use network::Network;
pub use patience::{end_of, first_line, output, output_of, patience};
pub use python::python;
pub use registry::Registry;
pub use strike::{Daemon, Init, Programs};
pub use throttle::{Speed, Throttle};
pub use wire::{FAR, Host, NEAR, Wire};
