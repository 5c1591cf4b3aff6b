//! The reasons for refused calls, and for missing subnets and addresses.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use mezzo_master_core::{Refusal, RefusalKind};
use mezzo_master_state::StateError;
use mezzo_types::{AddressRangeError, ClusterRange, TUNNEL_PORTS};

/// A refused call on the cluster network. It has changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NetworkError {
    #[error("the cluster network is off; run `mezzo cluster network enable`")]
    Off,
    #[error("invalid range '{range}': {rule}")]
    Range { range: String, rule: AddressRangeError },
    #[error("invalid port {0}: must be between {min} and {max}", min = TUNNEL_PORTS.start(), max = TUNNEL_PORTS.end())]
    Port(u32),
    #[error("could not set the port, because a local network has no tunnel")]
    NoTunnel,
    #[error("invalid VIP range {vips}: must not overlap the cluster network {range}")]
    VipOverlap { vips: Ipv4Net, range: Ipv4Net },
    #[error(
        "the range {range} overlaps the route to {route} on {hostname}; choose another range, or \
         pass --force if no machine needs a host in this range"
    )]
    RouteOverlap { range: Ipv4Net, route: Ipv4Net, hostname: String },
    #[error(
        "could not change the range while tasks have addresses in it (now {tasks}); stop all tasks \
         on the network `cluster` first"
    )]
    InUse { tasks: usize },
    #[error("the caller has not registered an agent with this id; register first")]
    NotRegistered,
    #[error(transparent)]
    State(#[from] StateError),
}

impl From<NetworkError> for Refusal {
    fn from(error: NetworkError) -> Self {
        use NetworkError::*;
        let kind = match error {
            State(error) => return error.into(),
            Range { .. } | Port(_) | NoTunnel | VipOverlap { .. } => RefusalKind::Invalid,
            Off | RouteOverlap { .. } | InUse { .. } | NotRegistered => RefusalKind::Conflict,
        };
        Self::new(kind, error)
    }
}

/// The reason why the master cannot connect an agent to the network.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SubnetProblem {
    #[error("the agent is not connected")]
    Disconnected,
    #[error("the agent has not asked for the cluster network yet")]
    Silent,
    #[error(
        "the cluster network is local, and serves only agents that connect over loopback; give it \
         a tunnel with `mezzo cluster network set --range CIDR`"
    )]
    Remote,
    #[error(
        "the tunnel cannot use the address {0}; give the agent an IPv4 address with --ip that the \
         other agents reach, and that is outside the cluster network"
    )]
    Address(Ipv4Addr),
    #[error(
        "the tunnel cannot use the address {0}, because the masters know the agent under another \
         address; remove or correct the agent's --advertise-ip"
    )]
    ForeignAddress(Ipv4Addr),
    #[error(
        "all {count} subnets of {0} are assigned; free the subnets of lost machines with `mezzo \
         cluster rm` or `mezzo mark-agent-gone`",
        count = .0.subnet_count()
    )]
    Exhausted(ClusterRange),
    #[error(
        "{0} agents with this host name already have subnets; use another --hostname, or run \
         `mezzo mark-agent-gone` for the old agents"
    )]
    HostLimit(usize),
}

/// The reason why a name lacks its stable address, or some of its backends.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AddressProblem {
    #[error(
        "the address is outside the allowed ranges; an administrator can allow it with `mezzo \
         cluster network set --vip-ranges`"
    )]
    NotAllowed,
    #[error(
        "several frameworks ask for this address, and it leads only to the tasks of '{0}'; choose \
         different addresses"
    )]
    Contested(String),
    #[error("all {0} stable addresses are assigned; remove unused apps or VIPs")]
    Exhausted(usize),
    #[error(
        "the principal has used up its share: frameworks other than the app scheduler divide half \
         of the {capacity} {items}; remove unused names"
    )]
    Share { items: &'static str, capacity: usize },
}
