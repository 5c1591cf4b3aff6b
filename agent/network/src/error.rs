//! Reasons why a container gets no network.

use std::io;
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
        "the bridge network cannot be combined with other networks; use only CNI networks instead"
    )]
    BridgeNotAlone,
    #[error(
        "the bridge network does not assign fixed addresses; omit the address or use a CNI network"
    )]
    FixedAddress,
    #[error(
        "host port {port}/{protocol} is already in use on this machine; choose another port or stop the process that uses it"
    )]
    PortTaken { port: u16, protocol: Protocol },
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
    #[error(
        "Docker or a firewall drops forwarded packets, so containers on the bridge network can talk only to \
         this machine; allow forwarding for the interfaces mezzo*, for example with `iptables -I FORWARD -i \
         mezzo+ -j ACCEPT` and `iptables -I FORWARD -o mezzo+ -j ACCEPT`"
    )]
    ForwardingBlocked,
    #[error(
        "another program has turned IP forwarding off, so containers on the bridge network can talk only to this \
         machine; remove net.ipv4.ip_forward=0 from /etc/sysctl.conf and /etc/sysctl.d, and restart the agent"
    )]
    ForwardingDisabled,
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
