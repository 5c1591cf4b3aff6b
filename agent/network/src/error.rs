//! Reasons why a container gets no network.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;

use ipnet::{IpNet, Ipv4Net};
use mezzo_store::{ReadError, WriteError};

use crate::Protocol;

/// Failure to set up, check or remove a container's network.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    #[error(
        "invalid container id '{0}': must start with a letter or digit, followed by letters, digits, '_', '.' or '-'"
    )]
    InvalidId(String),
    #[error("container {0} already has a network namespace")]
    AlreadyAttached(String),
    #[error("the container asks for {count} {items}, but the limit is {limit}")]
    TooMany { items: &'static str, count: usize, limit: usize },
    #[error("invalid port 0 in a port mapping: must be between 1 and 65535")]
    PortZero,
    #[error(
        "the {0} network cannot be combined with other networks; use only CNI networks instead"
    )]
    NotAlone(String),
    #[error(
        "the {0} network does not assign fixed addresses; omit the address or use a CNI network"
    )]
    FixedAddress(String),
    #[error(
        "on this agent '{0}' is a CNI network, which cannot allow only some roles or segments, be internal, or \
         protect a port on a loopback address; rename the CNI network, or remove that setting"
    )]
    ShadowedByCni(String),
    #[error(
        "the cluster network is off; run `mezzo cluster network enable`, or use the network 'bridge'"
    )]
    ClusterNetworkOff,
    #[error(
        "the master has not sent the settings of the cluster network yet; see the agent's log if this lasts"
    )]
    NoAssignment,
    #[error("this agent cannot start tasks on the cluster network: {0}")]
    NoSubnet(String),
    #[error(
        "the master has assigned other addresses of the cluster network than this agent's tasks have; drain and \
         reactivate the agent"
    )]
    SubnetChanged,
    #[error(
        "the range {range} of the cluster network overlaps the host's route to {route}; remove the route, or run \
         `mezzo cluster network set --range CIDR`"
    )]
    RangeInUse { range: Ipv4Net, route: Ipv4Net },
    #[error(
        "the host's routes leave no private subnet for the cluster network; remove a route, or use another network"
    )]
    NoFreeLocalSubnet,
    #[error(
        "this agent's subnet {0} of the cluster network has no free address; spread the tasks over more agents"
    )]
    ClusterSubnetFull(Ipv4Net),
    #[error(
        "the tasks of the role '{team}' would allow {count} different roles and segments on this agent, which exceeds \
         their share of {limit}; allow fewer roles, or use more agents"
    )]
    TooManyRoles { team: String, count: usize, limit: usize },
    #[error(
        "UDP port {0}, which the tunnel of the cluster network needs, is in use; stop the process that uses it, or \
         run `mezzo cluster network set --port PORT`"
    )]
    TunnelPortTaken(u16),
    #[error("the kernel lacks VXLAN, which the cluster network needs; install the module vxlan")]
    NoVxlan,
    #[error(
        "host port {port}/{protocol} is already in use on this machine; choose another port, publish it on a single free address (-p IP:{port}:PORT), or stop the process that uses it"
    )]
    PortTaken { port: u16, protocol: Protocol },
    #[error(
        "cannot publish a port on {0}: this machine does not have that address; use one of its addresses, or \
         place the task on the right machine with a constraint"
    )]
    ForeignAddress(IpAddr),
    #[error(
        "cannot publish a port on {0}: that address is the gateway of a bridge network; use another address"
    )]
    GatewayAddress(IpAddr),
    #[error(
        "cannot publish a port on {address}: the network '{network}' has no subnet of that IP version; use \
         another address, or add a subnet (for the bridge, with the agent's --bridge-subnet-v6)"
    )]
    AddressFamily { address: IpAddr, network: String },
    #[error(
        "the bridge network has no free address: the pool {0} is exhausted; give the agent a larger --bridge-subnet"
    )]
    PoolExhausted(Ipv4Net),
    #[error(
        "found no unused private subnet for the bridge network; set the agent's --bridge-subnet"
    )]
    NoFreeSubnet,
    #[error(
        "the bridge subnet {subnet} overlaps the host's route to {route}; give the agent another subnet"
    )]
    SubnetInUse { subnet: IpNet, route: IpNet },
    #[error(
        "the bridge subnet {subnet} is too small: its prefix length must be at most {max_prefix_len}"
    )]
    SubnetTooSmall { subnet: IpNet, max_prefix_len: u8 },
    #[error(
        "this machine already has {0} bridge networks; delete those of former agents with `ip link delete mezzoN`"
    )]
    TooManyBridges(usize),
    #[error("a firewall drops forwarded packets of the bridge network; {remedy}")]
    ForwardingBlocked { remedy: String },
    #[error(
        "another program has turned IP forwarding off, so containers on the bridge network can talk only to their \
         own machine; run `sysctl -w {sysctl}=1`, and remove {sysctl}=0 from /etc/sysctl.conf and /etc/sysctl.d"
    )]
    ForwardingDisabled { sysctl: &'static str },
    #[error(
        "a firewall drops the DNS packets between the agent and containers on the bridge network; allow all \
         packets on the interface lo and outgoing packets on the interfaces mezzo*, for example with \
         `ufw allow out on mezzo+`"
    )]
    DnsBlocked,
    #[error(
        "the rules of the bridge network do not survive `flush ruleset`, so a firewall's reload can reset \
         connections; use Linux 5.12 and nft 0.9.9 or later, or make the firewall flush only its own tables"
    )]
    FlushNotSurvived(#[source] Box<NetworkError>),
    #[error("nft rejected the rules of the bridge network: {stderr}")]
    Rules { stderr: String },
    #[error("unknown network '{name}'; this agent has these networks: host, none, {}", known.join(", "))]
    UnknownNetwork { name: String, known: Vec<String> },
    #[error(
        "no plugin of CNI network '{network}' has the capability '{capability}'; add the plugin '{plugin}' with this capability to the network's configuration"
    )]
    MissingCapability { network: String, capability: &'static str, plugin: &'static str },
    #[error(
        "CNI plugin '{plugin}' is in none of the directories {directories:?}; install it there"
    )]
    MissingPlugin { plugin: String, directories: Vec<PathBuf> },
    #[error("{command} of CNI plugin '{plugin}' failed for network '{network}'")]
    Plugin { network: String, plugin: String, command: &'static str, source: PluginError },
    #[error("could not read the records of the networks")]
    Read(#[from] ReadError),
    #[error("could not record the container's network")]
    Write(#[from] WriteError),
    #[error("could not {action}")]
    System { action: &'static str, source: io::Error },
}

/// Failure of one run of a CNI plugin.
#[derive(Debug, thiserror::Error)]
pub enum PluginError {
    #[error("could not run the plugin")]
    Run(#[from] io::Error),
    #[error("the plugin timed out after {0:?} and was killed")]
    Timeout(Duration),
    #[error("{message} ({status})")]
    Failed { status: ExitStatus, message: String },
    #[error("the plugin printed an invalid result")]
    Result(#[from] serde_json::Error),
}

/// Returns an argument for `map_err`. `action` completes the sentence "could not …".
pub(crate) fn failed_to<E: Into<io::Error>>(
    action: &'static str,
) -> impl FnOnce(E) -> NetworkError {
    move |source| NetworkError::System { action, source: source.into() }
}

/// Logs the failure of a step whose caller continues anyway, such as a step of a cleanup.
pub(crate) fn log_failure<T>(result: Result<T, NetworkError>) -> Option<T> {
    result.inspect_err(|error| tracing::warn!("{}", mezzo_telemetry::chain(error))).ok()
}
