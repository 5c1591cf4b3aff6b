//! Flags for the networks of tasks.

use std::path::PathBuf;
use std::time::Duration;

use mezzo_agent_network::{Config, Ipv4Net, Ipv6Net};
use mezzo_types::{format_duration, parse_duration};

use super::path_list;

/// Network flags of `mezzo agent`.
#[derive(Clone, Debug, clap::Args)]
pub struct NetworkFlags {
    /// IPv4 addresses for the tasks on the bridge, such as 10.88.0.0/20 [default: a private range
    /// that this machine does not use]
    #[arg(long, env = "MEZZO_BRIDGE_SUBNET", value_name = "CIDR", value_parser = subnet_v4)]
    #[arg(help_heading = "Networks")]
    pub bridge_subnet: Option<Ipv4Net>,

    /// IPv6 addresses for the tasks on the bridge, such as fd00:88::/64. Without this flag, the
    /// bridge has only IPv4.
    #[arg(long, env = "MEZZO_BRIDGE_SUBNET_V6", value_name = "CIDR", value_parser = subnet_v6)]
    #[arg(help_heading = "Networks")]
    pub bridge_subnet_v6: Option<Ipv6Net>,

    /// Directory with the configuration files of CNI networks. Changes apply to the next task,
    /// without a restart.
    #[arg(long, alias = "network_cni_config_dir", env = "MEZZO_NETWORK_CNI_CONFIG_DIR")]
    #[arg(value_name = "DIRECTORY", help_heading = "Networks")]
    pub network_cni_config_dir: Option<PathBuf>,

    /// Colon-separated directories with CNI plugins.
    #[arg(long, alias = "network_cni_plugins_dir", env = "MEZZO_NETWORK_CNI_PLUGINS_DIR")]
    #[arg(value_name = "DIRECTORY:…", value_delimiter = ':', help_heading = "Networks")]
    #[arg(default_values_os_t = Config::default().cni_plugin_dirs)]
    pub network_cni_plugins_dir: Vec<PathBuf>,

    /// Time after which a CNI plugin is killed, and its task fails.
    #[arg(long, env = "MEZZO_NETWORK_CNI_TIMEOUT", default_value = "30secs", value_parser = parse_duration)]
    #[arg(value_name = "TIME", help_heading = "Networks")]
    pub network_cni_timeout: Duration,

    /// Keep getting tasks for a network that fails the agent's checks.
    ///
    /// Use this if the firewall restricts forwarding on purpose, or if only this machine must reach
    /// the tasks. All packets between tasks then pass the firewall, without the fast path in eBPF.
    #[arg(long, env = "MEZZO_TOLERATE_BROKEN_NETWORKS", num_args = 0..=1, require_equals = true)]
    #[arg(default_value_t = false, default_missing_value = "true", action = clap::ArgAction::Set)]
    #[arg(help_heading = "Networks")]
    pub tolerate_broken_networks: bool,
}

impl NetworkFlags {
    pub(crate) fn config(&self, uses_ebpf: bool) -> Config {
        Config {
            bridge_subnet: self.bridge_subnet,
            bridge_subnet_v6: self.bridge_subnet_v6,
            cni_config_dir: self.network_cni_config_dir.clone(),
            cni_plugin_dirs: self.network_cni_plugins_dir.clone(),
            cni_timeout: self.network_cni_timeout,
            // A firewall that restricts forwarding on purpose must see all packets.
            fast_path: uses_ebpf && !self.tolerate_broken_networks,
        }
    }

    /// Returns the name and value of each flag; the value is `None` if the flag is unset.
    pub(super) fn flag_values(&self) -> [(&'static str, Option<String>); 6] {
        [
            ("bridge_subnet", self.bridge_subnet.map(|subnet| subnet.to_string())),
            ("bridge_subnet_v6", self.bridge_subnet_v6.map(|subnet| subnet.to_string())),
            ("network_cni_config_dir", path_list(self.network_cni_config_dir.as_slice())),
            ("network_cni_plugins_dir", path_list(&self.network_cni_plugins_dir)),
            ("network_cni_timeout", Some(format_duration(self.network_cni_timeout))),
            ("tolerate_broken_networks", Some(self.tolerate_broken_networks.to_string())),
        ]
    }
}

fn subnet_v4(text: &str) -> Result<Ipv4Net, &'static str> {
    let subnet =
        text.parse().ok().filter(|subnet: &Ipv4Net| (8..=30).contains(&subnet.prefix_len()));
    Ok(subnet.ok_or("use an IPv4 subnet from /8 to /30, such as 10.88.0.0/20")?.trunc())
}

fn subnet_v6(text: &str) -> Result<Ipv6Net, &'static str> {
    let subnet =
        text.parse().ok().filter(|subnet: &Ipv6Net| (8..=112).contains(&subnet.prefix_len()));
    Ok(subnet.ok_or("use an IPv6 subnet from /8 to /112, such as fd00:88::/64")?.trunc())
}
