//! Tests with real traffic and the reference CNI plugins. They need root. Each test has a network
//! namespace of its own, which plays the host.

mod attacks;
mod bridge;
mod cluster;
mod cni;
mod firewalls;
mod fixture;
mod host_addresses;
mod node;
mod recovery;
mod reloads;
