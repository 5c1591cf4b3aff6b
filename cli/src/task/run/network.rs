//! The network, the published ports and the bandwidth limits of `mezzo run`.

use std::net::IpAddr;
use std::num::NonZeroU16;

use mezzo_apps_model::AppNames;
use mezzo_sdk::v1::master::GetNetworkRequest;
use mezzo_sdk::{Port, Task};
use mezzo_types::{CLUSTER_NETWORK, PRIMARY_ZONE, PortMapping, is_cluster_network};

use crate::app::role_of_apps;
use crate::arguments::Global;
use crate::arguments::values::positive_amount;
use crate::output::failure::Failure;
use crate::output::quantity;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Network")]
pub(crate) struct NetworkArguments {
    /// Network to join: host, none, bridge, cluster, or the name of a CNI network [default: host;
    /// with --publish, bridge]
    #[arg(long, alias = "net", value_name = "NAME")]
    network: Option<String>,

    /// Accept connections on the cluster network only from tasks of this role; may be repeated.
    /// Published ports stay open.
    #[arg(long, value_name = "ROLE", requires = "network")]
    #[arg(value_delimiter = ',', value_parser = parse_allowed_role)]
    allow_from: Vec<String>,

    /// Accept connections from all roles, even if the cluster's default is the own role.
    #[arg(long, requires = "network", conflicts_with = "allow_from")]
    allow_from_all: bool,

    /// The domain of short names, which [`prepare`](Self::prepare) sets exactly on the cluster
    /// network.
    #[arg(skip)]
    search_domain: Option<String>,

    /// Make a port of the task reachable on the agent's machine; may be repeated. Without HOSTPORT,
    /// the task gets any free port, which `mezzo ps` shows. With IP, the port is open on only that
    /// address, as in 127.0.0.1:8000:80 or 127.0.0.1::80.
    #[arg(short, long, value_name = "[[IP:]HOSTPORT:]PORT[/udp]", value_parser = parse_port)]
    publish: Vec<Port>,

    /// Bandwidth limit for the traffic to each instance, such as 100Mbit. Needs a network other
    /// than the host's.
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    ingress_limit: Option<u64>,

    /// Bandwidth limit for the traffic from each instance, such as 100Mbit. Needs a network other
    /// than the host's.
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    egress_limit: Option<u64>,
}

impl NetworkArguments {
    /// Adds the network settings to a task.
    pub(crate) fn apply(&self, task: Task) -> Task {
        let mut task = self.publish.iter().copied().fold(task, Task::publish);
        if let Some(name) = &self.network {
            task = task.network(name);
        }
        for role in &self.allow_from {
            task = task.allow_from(role);
        }
        if self.allow_from_all {
            task = task.allow_from_all();
        }
        if let Some(domain) = &self.search_domain {
            task = task.search_domain(domain);
        }
        if let Some(limit) = self.ingress_limit {
            task = task.ingress_limit(limit);
        }
        if let Some(limit) = self.egress_limit {
            task = task.egress_limit(limit);
        }
        task
    }

    /// Returns the default role of apps if the task joins the cluster network, and those apps would
    /// deny any other role.
    pub(crate) async fn role_that_apps_admit(&self, global: &Global) -> Option<String> {
        if !self.network.as_deref().is_some_and(is_cluster_network) {
            return None;
        }

        let master = global.connect().await.ok()?;
        let settings = master.cluster_network(GetNetworkRequest::default()).await.ok()?.settings?;
        if !settings.isolate_roles {
            return None;
        }
        role_of_apps(global, &master).await
    }

    /// Checks that the cluster network is on if the task needs it, and chooses the search domain.
    pub(crate) async fn prepare(&mut self, global: &Global, role: &str) -> Result<(), Failure> {
        let has_policy = self.allow_from_all || !self.allow_from.is_empty();
        if !self.network.as_deref().is_some_and(is_cluster_network) {
            if has_policy {
                return Err(Failure::new("--allow-from has an effect only on the cluster network")
                    .hint("pass --network cluster"));
            }
            return Ok(());
        }

        let master = global.connect().await?;
        if master.cluster_network(GetNetworkRequest::default()).await?.settings.is_some() {
            self.search_domain = search_domain(role);
        } else if has_policy || self.network.as_deref() == Some(CLUSTER_NETWORK) {
            // The alias `dcos` may still name a CNI network.
            return Err(Failure::new("the cluster network is off")
                .hint("an administrator can run `mezzo cluster network enable`"));
        }
        Ok(())
    }

    /// Returns whether the task needs working connections to other machines.
    pub(crate) fn needs_other_machines(&self) -> bool {
        !self.publish.is_empty() || self.search_domain.is_some()
    }

    pub(crate) fn published_ports(&self) -> usize {
        self.publish.len()
    }

    /// Fails if no agent has a requested host port among its resources, because the task would wait
    /// forever.
    pub(crate) async fn check_host_ports(&self, global: &Global) -> Result<(), Failure> {
        let wanted = Vec::from_iter(self.publish.iter().filter_map(Port::host_port));
        if wanted.is_empty() {
            return Ok(());
        }

        // Skip the check if listing fails: the user may be allowed to launch tasks but not to list
        // agents.
        let Ok(list) = global.connect().await?.agents().await else { return Ok(()) };
        let connected = list.agents.iter().map(|agent| &agent.agent_info);
        let agents = Vec::from_iter(connected.chain(&list.recovered_agents));
        let missing = wanted
            .into_iter()
            .find(|&port| !agents.iter().any(|agent| quantity::has_port(&agent.resources, port)));
        let Some((port, example)) = missing.zip(agents.first()) else { return Ok(()) };

        let hostname = mezzo_text::MachineNames::of(example).shown();
        let ports = quantity::ports(&example.resources);
        let message =
            format!("no agent offers host port {port}; {hostname} offers the ports [{ports}]");
        Err(Failure::new(message).hint(format!(
            "choose an offered port, use `-p PORT` or `-p IP::PORT` to get any free port, or add \
             port {port} to an agent's --resources"
        )))
    }
}

/// Returns the search domain of the apps in the role's group. The default roles stand for the
/// top-level apps.
fn search_domain(role: &str) -> Option<String> {
    let names_in =
        |group: &str| AppNames::new(&format!("/{group}/run").parse().ok()?, PRIMARY_ZONE);
    let group = if role == PRIMARY_ZONE { "" } else { role };
    Some(names_in(group).or_else(|| names_in(""))?.search_domain)
}

/// Refuses `all`, which means all roles in a definition, but would be the name of one role here.
pub(crate) fn parse_allowed_role(text: &str) -> Result<String, &'static str> {
    match text {
        "all" => Err("use --allow-from-all to allow all roles"),
        role => Ok(role.to_owned()),
    }
}

pub(crate) fn parse_port(text: &str) -> Result<Port, String> {
    let number = |text: &str| {
        text.parse().map(NonZeroU16::get).map_err(|_| {
            format!("'{text}' is not a port; use numbers from 1 to 65535, for example 8000:80")
        })
    };

    let (numbers, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let port = match protocol {
        "tcp" => Port::tcp,
        "udp" => Port::udp,
        _ => return Err(format!("unknown protocol '{protocol}'; use tcp or udp")),
    };

    let Some((host, container)) = numbers.rsplit_once(':') else {
        return Ok(port(number(numbers)?));
    };
    let port = port(number(container)?);
    match host.rsplit_once(':') {
        Some((address, "")) => Ok(port.on_address(parse_host_ip(address)?)),
        Some((address, host)) => {
            Ok(port.on_address(parse_host_ip(address)?).on_host(number(host)?))
        }
        None if host.contains('.') => Err(format!(
            "use {host}:HOSTPORT:{container}, or {host}::{container} for any host port"
        )),
        None => Ok(port.on_host(number(host)?)),
    }
}

/// Parses an IPv4 address, or an IPv6 address in brackets.
fn parse_host_ip(text: &str) -> Result<IpAddr, String> {
    let address = match text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(inside) => inside.parse().map(IpAddr::V6),
        None => text.parse().map(IpAddr::V4),
    };
    let address = address.map_err(|_| {
        format!(
            "'{text}' is not an IP address; use for example 127.0.0.1:8000:80 or [fd00::1]:8000:80"
        )
    })?;
    PortMapping::check_host_ip(address).map_err(|error| error.to_string())?;
    Ok(address)
}

/// Parses a rate such as `1.5Mbit` into bits per second. The unit is required, because `M` alone
/// could mean bytes.
fn parse_rate(text: &str) -> Result<u64, String> {
    let text = text.strip_suffix("/s").unwrap_or(text);
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let factor = match text[number.len()..].to_ascii_lowercase().as_str() {
        "kbit" => 1e3,
        "mbit" => 1e6,
        "gbit" => 1e9,
        _ => return Err("use the unit kbit, Mbit or Gbit, as in 100Mbit".to_owned()),
    };
    Ok((positive_amount(number.trim())? * factor).round() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_ports_as_docker_does() {
        assert_eq!(parse_port("80"), Ok(Port::tcp(80)));
        assert_eq!(parse_port("5353:53/udp"), Ok(Port::udp(53).on_host(5353)));
        let on = |address: &str| Port::tcp(80).on_address(address.parse().unwrap());
        assert_eq!(parse_port("127.0.0.1::80"), Ok(on("127.0.0.1")));
        assert_eq!(parse_port("[fd00::1]:8000:80/tcp"), Ok(on("fd00::1").on_host(8000)));
        for text in ["", "0", "70000:80", "80/sctp", "127.0.0.1:80", "fd00::1:80:80", "::80"] {
            parse_port(text).expect_err(text);
        }
    }

    #[test]
    fn role_selects_the_group_of_short_names() {
        for (role, group) in [("shop", "shop"), ("*", "_root"), ("marathon", "_root")] {
            assert_eq!(search_domain(role), Some(format!("{group}.mezzo.internal")));
        }
    }

    #[test]
    fn rate_needs_a_unit_of_bits() {
        assert_eq!(parse_rate("1.5Mbit/s"), Ok(1_500_000));
        for text in ["10", "10M", "10MB", "0kbit"] {
            parse_rate(text).expect_err(text);
        }
    }
}
