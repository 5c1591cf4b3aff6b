//! A cluster of real processes for tests and benches: [`Cluster`].

mod cluster;
mod disk;
mod java;
mod leftovers;
mod libmesos;
mod marathon;
mod masters;
mod mirror;
mod network;
mod podman;
mod processes;
mod python;
mod registry;
mod services;
mod tab;
mod throttle;
mod timeouts;
mod wire;
pub mod zookeeper;

pub use cluster::{Cluster, Options, binary, http_get};
pub use disk::Disk;
pub use java::{JavaProgram, MESOS_JARS_INSTALLER};
pub use libmesos::{LIBMESOS_INSTALLER, python_with_libmesos};
pub use marathon::{Marathon, Reply, http_request};
pub use masters::{Masters, reserve_port};
pub use mirror::Mirror;
pub use network::Network;
pub use podman::Podman;
pub use processes::{Daemon, Init, Programs};
pub use python::{bash_with_downloads, installed, python};
pub use registry::Registry;
pub use services::{ServiceCluster, ServiceOptions};
pub use tab::Tab;
pub use throttle::{Speed, Throttle};
pub use timeouts::{end_of, first_line, output, output_of, scaled_timeout};
pub use wire::{FAR, Host, NEAR, Wire};
