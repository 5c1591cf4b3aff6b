//! The cluster network in `mezzo cluster init` and `join`.

use ipnet::Ipv4Net;
use mezzo_enrollment::Checks;
use mezzo_types::{ClusterRange, DEFAULT_TUNNEL_PORT, TUNNEL_PORTS};

use super::daemon::Settings;
use super::node::Node;
use crate::output::failure::{Failure, warn};

const RANGE_VARIABLE: &str = "MEZZO_MASTER_CLUSTER_NETWORK";
const PORT_VARIABLE: &str = "MEZZO_MASTER_CLUSTER_NETWORK_PORT";
/// Private and shared (RFC 6598) ranges to suggest after an overlap.
const ALTERNATIVES: [&str; 4] =
    ["10.192.0.0/12", "10.160.0.0/12", "172.24.0.0/14", "100.80.0.0/12"];
/// Number of routes that fit into a request to join. The agent later checks all routes itself.
const JOIN_ROUTES_MAX: usize = 256;

#[derive(Debug, Default, PartialEq, clap::Args)]
pub(super) struct NetworkFlags {
    /// Addresses for the network that connects the tasks of all machines. No host that the machines
    /// need may be in this range [default: 10.192.0.0/12]
    #[arg(long, value_name = "CIDR")]
    network: Option<ClusterRange>,

    /// UDP port of that network's tunnel [default: 4797]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(TUNNEL_PORTS))]
    network_port: Option<u16>,

    /// Create the cluster without that network. `mezzo cluster network enable` adds it later.
    #[arg(long, conflicts_with_all = ["network", "network_port"])]
    no_network: bool,
}

impl NetworkFlags {
    /// Checks the range against this machine, and returns the settings of the first master.
    pub(super) fn resolve(&self, node: &Node, checks: &CheckFlags) -> Result<Settings, Failure> {
        if self.no_network {
            return Ok(Settings::new());
        }
        if node.ip.is_ipv6() && *self == Self::default() {
            warn(
                "the cluster network stays off, because its tunnel needs IPv4; if the agents use \
                 IPv4, run `mezzo cluster network enable`",
            );
            return Ok(Settings::new());
        }

        check_routes(self.range(), &checks.routes()?)?;
        Ok(self.settings())
    }

    /// Refuses flags that a repeated `init` would have to ignore. `stored` are the master's
    /// settings.
    pub(super) fn check_unchanged(&self, stored: &Settings) -> Result<(), Failure> {
        let wanted = if self.no_network { Settings::new() } else { self.settings() };
        let is_same = |variable: &&str| wanted.get(*variable) == stored.get(*variable);
        if *self == Self::default() || [RANGE_VARIABLE, PORT_VARIABLE].iter().all(is_same) {
            return Ok(());
        }
        Err(Failure::new("this cluster was created with other settings for its network")
            .hint("omit the network's flags here, and use `mezzo cluster network set` or `enable`"))
    }

    fn range(&self) -> ClusterRange {
        self.network.unwrap_or(ClusterRange::DEFAULT)
    }

    fn settings(&self) -> Settings {
        let port = self.network_port.unwrap_or(DEFAULT_TUNNEL_PORT);
        Settings::from([
            (RANGE_VARIABLE.to_owned(), self.range().to_string()),
            (PORT_VARIABLE.to_owned(), port.to_string()),
        ])
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct CheckFlags {
    /// Accept a route that overlaps the cluster network, such as 10.0.0.0/8. Agents then no longer
    /// reach the hosts in the network's range.
    #[arg(long)]
    ignore_routes: bool,

    /// Accept an IPv6 address, or an agent's address that the masters cannot reach. Routes and
    /// calls between apps may then fail.
    #[arg(long)]
    skip_address_check: bool,
}

impl CheckFlags {
    /// Refuses IPv6, unless the machine already runs with it. The tunnel needs IPv4, and the bridge
    /// cannot translate between the two families.
    pub(super) fn check_family(&self, node: &Node, previous: Option<&Node>) -> Result<(), Failure> {
        let is_established =
            previous.is_some_and(|old| old.ip.is_ipv6() && old.is_agent == node.is_agent);
        if node.ip.is_ipv4() || is_established || self.skip_address_check {
            return Ok(());
        }

        let message = format!(
            "cannot use the IPv6 address {}: the cluster network and the published ports of \
             containers need IPv4",
            node.ip
        );
        Err(Failure::new(message).hint(
            "pass an IPv4 address as --ip; WireGuard provides such addresses over IPv6 \
             (docs/operate/network.md). If all apps use the host's network and listen on \
             IPv6, pass --skip-address-check",
        ))
    }

    /// Returns the checks for the leader. An agent that already runs at its address is not probed.
    pub(super) fn for_leader(
        &self,
        node: &Node,
        previous: Option<&Node>,
    ) -> Result<Checks, Failure> {
        let is_established = previous.is_some_and(|old| old.is_agent && old.ip == node.ip);
        let needs_probe = node.is_agent && !is_established && !self.skip_address_check;
        let routes = self.routes()?.iter().take(JOIN_ROUTES_MAX).map(ToString::to_string).collect();
        Ok(Checks { routes, agent_ip: needs_probe.then_some(node.ip) })
    }

    fn routes(&self) -> Result<Vec<Ipv4Net>, Failure> {
        if self.ignore_routes {
            return Ok(Vec::new());
        }
        mezzo_agent_network::host_routes().map_err(|error| {
            Failure::from_error("could not check this machine's routes", &error)
                .hint("--ignore-routes skips the check")
        })
    }
}

/// Returns the instruction for the firewall, if the master's settings have a network.
pub(super) fn firewall_advice(master: &Settings) -> Option<String> {
    let range = master.get(RANGE_VARIABLE)?;
    let port = master.get(PORT_VARIABLE)?;
    Some(format!(
        "Tasks get addresses in {range}. Open UDP port {port} between the agents for their tunnel, \
         which is not encrypted.\n"
    ))
}

fn check_routes(range: ClusterRange, routes: &[Ipv4Net]) -> Result<(), Failure> {
    let conflict = |range: ClusterRange| routes.iter().find(|route| range.conflicts_with(**route));
    let Some(route) = conflict(range) else { return Ok(()) };
    let mut alternatives = ALTERNATIVES.iter().filter_map(|text| text.parse::<ClusterRange>().ok());
    let free = alternatives.find(|range| conflict(*range).is_none());
    let example = free.map_or_else(|| "CIDR".to_owned(), |range| range.to_string());
    let message = format!("the cluster network {range} overlaps this machine's route to {route}");
    Err(Failure::new(message)
        .hint(format!("choose a range that no machine uses, for example with --network {example}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlap_names_the_route_and_a_free_range() {
        let check = |route: &str| check_routes(ClusterRange::DEFAULT, &[route.parse().unwrap()]);
        check("10.0.0.0/16").unwrap();
        let failure = format!("{:?}", check("10.0.0.0/8").unwrap_err());
        assert!(failure.contains("10.0.0.0/8"), "{failure}");
        assert!(failure.contains("--network 172.24.0.0/14"), "{failure}");
    }

    #[test]
    fn repeated_init_accepts_only_the_same_flags_or_none() {
        let port = |port| NetworkFlags { network_port: Some(port), ..NetworkFlags::default() };
        let stored = port(5000).settings();
        let off = NetworkFlags { no_network: true, ..NetworkFlags::default() };
        let accepted = [port(5000), NetworkFlags::default(), port(5001), off]
            .map(|flags| flags.check_unchanged(&stored).is_ok());
        assert_eq!(accepted, [true, true, false, false]);
    }
}
