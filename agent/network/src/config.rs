//! The operator's settings.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use ipnet::{Ipv4Net, Ipv6Net};

/// Settings of [`Networks`](crate::Networks).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// IPv4 addresses of the bridge network, at least a /30. `None` selects a private /20 that the
    /// host does not use.
    pub bridge_subnet: Option<Ipv4Net>,
    /// IPv6 addresses of the built-in networks. `None` disables IPv6.
    pub bridge_subnet_v6: Option<Ipv6Net>,
    /// Directory of the `.conf`, `.conflist` and `.json` files that define CNI networks. `None`
    /// disables CNI.
    pub cni_config_dir: Option<PathBuf>,
    /// Directories to search for CNI plugins.
    pub cni_plugin_dirs: Vec<PathBuf>,
    /// Time after which one run of a CNI plugin is killed.
    pub cni_timeout: Duration,
    /// Lets eBPF forward packets between containers of the cluster network, past the host's
    /// firewall.
    pub fast_path: bool,
}

impl Config {
    /// Returns the upper half of the IPv6 subnet, if that is so large that the bridge network never
    /// gets there.
    pub(crate) fn cluster_subnet_v6(&self) -> Option<Ipv6Net> {
        const PREFIX_LEN_MAX: u8 = 96;
        let subnet =
            self.bridge_subnet_v6.filter(|subnet| subnet.prefix_len() <= PREFIX_LEN_MAX)?;
        subnet.subnets(subnet.prefix_len() + 1).ok()?.nth(1)
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            bridge_subnet: None,
            bridge_subnet_v6: None,
            cni_config_dir: None,
            cni_plugin_dirs: ["/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni"]
                .map(PathBuf::from)
                .into(),
            cni_timeout: Duration::from_secs(30),
            fast_path: true,
        }
    }
}

/// Returns the `PATH` for child processes. The agent's own `PATH` may lack the directories of `nft`
/// and `iptables`.
pub(crate) fn search_path() -> OsString {
    let mut path = std::env::var_os("PATH")
        .filter(|path| !path.is_empty())
        .unwrap_or_else(|| "/usr/bin:/bin".into());
    path.push(":/usr/sbin:/sbin");
    path
}
