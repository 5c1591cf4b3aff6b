//! This machine's address and daemons.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::{fmt, io};

use mezzo_access::is_local_address;
use mezzo_enrollment::{Checks, Directory, Holder, Joined, Machine, Token, TokenKind};
use serde::{Deserialize, Serialize};

use super::daemon::Daemon;
use super::router::{PortFlags, RouterMode};
use crate::output::failure::{Failure, warn};

const DEFAULT_PORT: u16 = 5050;
/// Addresses for documentation (RFC 5737, RFC 3849), which only a default route leads to.
const REMOTE_ADDRESSES: [&str; 2] = ["203.0.113.1:9", "[2001:db8::1]:9"];

#[derive(Debug, clap::Args)]
pub(super) struct AddressFlags {
    /// IP address to listen on [default: the address of the route to the masters, or of the default
    /// route]
    #[arg(long)]
    ip: Option<IpAddr>,

    /// Name or public address at which all machines and users reach this machine [default: the IP
    /// address]
    #[arg(long, value_name = "HOST", value_parser = Machine::canonical_host)]
    hostname: Option<String>,
}

impl AddressFlags {
    /// Returns whether the user has chosen an address that `node` does not have.
    pub(super) fn has_other_ip(&self, node: &Node) -> bool {
        self.ip.is_some_and(|ip| ip != node.ip)
    }

    /// Returns the node `old` at this machine's current address.
    pub(super) fn relocate(&self, masters: &[String], old: &Node) -> Result<Node, Failure> {
        let ip = self.choose_ip(masters, Some(old))?;
        let hostname = match &self.hostname {
            Some(hostname) => hostname.clone(),
            None if old.hostname == old.ip.to_string() => ip.to_string(),
            None => old.hostname.clone(),
        };
        Ok(Node { ip, hostname, router: old.router.moved(old.ip, ip), ..old.clone() })
    }

    fn choose_ip(&self, masters: &[String], previous: Option<&Node>) -> Result<IpAddr, Failure> {
        let kept = previous.filter(|node| !node.has_lost_address()).map(|node| node.ip);
        let ip = self.ip.or(kept).or_else(|| detect_ip(masters));
        let ip = ip.ok_or_else(|| {
            Failure::new(
                "could not choose this machine's IP address, because it has no default route",
            )
            .hint("pass --ip ADDRESS")
        })?;

        if ip.is_unspecified() || matches!(is_local_address(ip), Ok(false)) {
            return Err(Failure::new(format!(
                "invalid --ip {ip}: must be an address of this machine"
            ))
            .hint("omit the flag, or pass an address that `ip address` lists"));
        }
        Ok(ip)
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct NodeFlags {
    #[command(flatten)]
    pub(super) address: AddressFlags,

    /// Port of this machine's master [default: 5050]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    master_port: Option<u16>,

    /// Also run tasks on this master's machine. You can add this flag later.
    #[arg(long)]
    agent: bool,

    /// Start no router on a new master's machine. `mezzo cluster add-router` adds it later.
    #[arg(long)]
    no_router: bool,

    #[command(flatten)]
    ports: PortFlags,
}

impl NodeFlags {
    /// Completes the flags with the values of a `previous` run, or else with defaults.
    pub(super) fn resolve(
        self,
        kind: TokenKind,
        masters: &[String],
        previous: Option<&Node>,
    ) -> Result<Node, Failure> {
        let ip = self.address.choose_ip(masters, previous)?;
        let router = self.router_mode(kind, ip, previous)?;
        let hostname = self.address.hostname.or(previous.map(|node| node.hostname.clone()));
        Ok(Node {
            ip,
            hostname: hostname.unwrap_or_else(|| ip.to_string()),
            master_port: self
                .master_port
                .or(previous.map(|node| node.master_port))
                .unwrap_or(DEFAULT_PORT),
            is_master: kind == TokenKind::Master
                || (self.agent && previous.is_some_and(|node| node.is_master)),
            is_agent: kind == TokenKind::Agent
                || self.agent
                || previous.is_some_and(|node| node.is_agent),
            router,
        })
    }

    fn router_mode(
        &self,
        kind: TokenKind,
        ip: IpAddr,
        previous: Option<&Node>,
    ) -> Result<RouterMode, Failure> {
        if kind == TokenKind::Router && self.no_router {
            return Err(
                Failure::new("--no-router contradicts a token for a router").hint("omit the flag")
            );
        }

        let is_new = match (kind, previous) {
            (TokenKind::Router, Some(node)) => !node.is_master && !node.is_router(),
            (TokenKind::Router | TokenKind::Master, None) => !self.no_router,
            _ => false,
        };
        if is_new {
            return Ok(RouterMode::Separate(self.ports.choose(ip)?));
        }

        let mode = previous.map_or(RouterMode::Off, |node| node.router);
        self.ports.check_unchanged(mode)?;
        // The first command must keep working after the machine has got a router.
        if self.no_router && previous.is_some_and(Node::is_router) {
            warn("--no-router has no effect, because this machine already has a router");
        }
        Ok(mode)
    }
}

fn detect_ip(masters: &[String]) -> Option<IpAddr> {
    let destinations = masters.iter().map(String::as_str).chain(REMOTE_ADDRESSES);
    destinations.filter_map(|host| host.to_socket_addrs().ok()).find_map(|addresses| {
        // Prefer IPv4 if a name has both families.
        addresses.filter_map(|address| source_address(address).ok()).min_by_key(IpAddr::is_ipv6)
    })
}

/// Asks the kernel for the source address of its route to `destination`. Connecting a UDP socket
/// sends no packet.
fn source_address(destination: SocketAddr) -> io::Result<IpAddr> {
    let socket = match destination {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?,
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?,
    };
    socket.connect(destination)?;
    Ok(socket.local_addr()?.ip())
}

/// This machine's part in the cluster. Displays as a phrase, such as `an agent at 10.0.0.7`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Node {
    pub(super) ip: IpAddr,
    pub(super) hostname: String,
    pub(super) master_port: u16,
    pub(super) is_master: bool,
    pub(super) is_agent: bool,
    pub(super) router: RouterMode,
}

impl Node {
    pub(super) fn has_lost_address(&self) -> bool {
        matches!(is_local_address(self.ip), Ok(false))
    }

    pub(super) fn is_router(&self) -> bool {
        matches!(self.router, RouterMode::Separate(_))
    }

    /// Returns the daemons in the order of their start. Each master's machine runs a copy of both
    /// schedulers.
    pub(super) fn daemons(&self) -> impl Iterator<Item = Daemon> {
        Daemon::ALL.into_iter().filter(|daemon| match daemon {
            Daemon::Agent => self.is_agent,
            Daemon::Router => self.is_router(),
            Daemon::Master | Daemon::Apps | Daemon::Services => self.is_master,
        })
    }

    /// Returns the holders of this machine's keys.
    pub(super) fn holders(&self) -> impl Iterator<Item = Holder> {
        self.daemons().map(Daemon::holder).chain(self.is_master.then_some(Holder::Admin))
    }

    /// Returns the daemon whose key speaks for the whole machine.
    pub(super) fn main_holder(&self) -> Holder {
        match (self.is_master, self.is_agent) {
            (true, _) => Holder::Master,
            (false, true) => Holder::Agent,
            (false, false) => Holder::Router,
        }
    }

    /// Returns whether this node is the master `previous` with an agent added.
    pub(super) fn adds_agent_to(&self, previous: &Self) -> bool {
        self.is_master && self.is_agent && Self { is_agent: false, ..self.clone() } == *previous
    }

    /// Returns whether this node is `previous`, apart from an added agent or router.
    pub(super) fn continues(&self, previous: &Self) -> bool {
        Self { is_agent: previous.is_agent, router: previous.router, ..self.clone() } == *previous
    }

    /// Redeems a token for the certificates of `identities`.
    pub(super) async fn join(
        &self,
        token: &Token,
        checks: &Checks,
        identities: &[(Holder, Directory)],
    ) -> Result<Joined, Failure> {
        let joined = mezzo_enrollment::join(token, Some(&self.names()), checks, identities).await;
        joined.map_err(|error| Failure::of(&error))
    }

    pub(super) fn names(&self) -> Machine {
        Machine {
            name: self.hostname.clone(),
            hosts: vec![self.hostname.clone(), self.ip.to_string()],
        }
    }

    pub(super) fn master_address(&self) -> String {
        match self.hostname.parse() {
            Ok(ip) => SocketAddr::new(ip, self.master_port).to_string(),
            Err(_) => format!("{}:{}", self.hostname, self.master_port),
        }
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.is_master, self.is_agent) {
            (true, true) => write!(f, "an agent and a master at {}", self.master_address())?,
            (true, false) => write!(f, "a master at {}", self.master_address())?,
            (false, true) => write!(f, "an agent at {}", self.hostname)?,
            (false, false) => return write!(f, "a router at {}", self.hostname),
        }
        if self.is_router() {
            f.write_str(" with a router")?;
        }
        Ok(())
    }
}
