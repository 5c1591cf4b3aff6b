//! Network namespaces for containers: the built-in bridge and cluster networks, and networks of CNI
//! plugins. This crate knows nothing about tasks.
//!
//! [`Networks::attach`] turns a [`Request`] into a namespace that a process can enter, and
//! [`Networks::detach`] removes it. The kernel carries all traffic, so it continues while the agent
//! is down. [`Networks::recover`] resumes after a restart.
//!
//! # Modules
//! - Interface: `networks`, `config`, `request`, `assignment` (the master's part), `error`,
//!   `services` (DNS and the agent's API).
//! - Kinds of networks: `bridge` (both built-in networks), `cni`.
//! - Shared by both: `namespace`, `host_ports`, `records` (the stored state), `blocking`.
//! - The judgement of other machines, without I/O: `peers`.
//! - Kernel access: `netlink` (requests and replies), `links` (interfaces, addresses and routes),
//!   `nftables`, `sysctl`.

mod assignment;
mod blocking;
mod bridge;
mod cni;
mod config;
mod error;
mod host_ports;
mod links;
mod namespace;
mod netlink;
mod networks;
mod nftables;
mod peers;
mod records;
mod request;
mod services;
mod sysctl;

pub use assignment::{
    Assignment, ClusterReport, ClusterSettings, Peer, RoleUpdate, TunnelSettings,
};
pub use bridge::{ClusterNetwork, Trial, TunnelTrial, host_routes};
pub use config::Config;
pub use error::{NetworkError, PluginError};
pub use ipnet::{Ipv4Net, Ipv6Net};
pub use namespace::Namespace;
pub use networks::Networks;
pub use peers::{PathFault, PeerVerdicts};
pub use records::FAMILY;
pub use request::{
    Access, Attachment, BRIDGE, Bandwidth, CLUSTER, Clients, Dns, Interface, Membership,
    PortMapping, Protocol, Request,
};
pub use services::{DnsClients, Services};
