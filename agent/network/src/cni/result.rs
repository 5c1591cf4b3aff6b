//! The output of a plugin's ADD.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::Deserialize;

use crate::Dns;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct AddResult {
    interfaces: Vec<Link>,
    ips: Vec<Address>,
    /// Before version 0.3.0, `ip4` and `ip6` took the place of `ips`.
    ip4: Option<Address>,
    ip6: Option<Address>,
    pub dns: Dns,
}

#[derive(Deserialize)]
struct Link {
    /// Path of the link's namespace; empty for a link on the host.
    #[serde(default)]
    sandbox: String,
}

#[derive(Deserialize)]
struct Address {
    #[serde(alias = "ip")]
    address: IpNet,
    gateway: Option<IpAddr>,
    /// Position in `interfaces`. Some plugins write -1 instead of omitting it.
    interface: Option<isize>,
}

impl AddResult {
    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        self.in_container().map(|address| address.address.addr()).collect()
    }

    pub(super) fn gateway(&self) -> Option<IpAddr> {
        self.in_container().next()?.gateway
    }

    fn in_container(&self) -> impl Iterator<Item = &Address> {
        let link =
            |address: &Address| self.interfaces.get(usize::try_from(address.interface?).ok()?);
        let all = self.ips.iter().chain(&self.ip4).chain(&self.ip6);
        all.filter(move |address| link(address).is_none_or(|link| !link.sandbox.is_empty()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn omits_addresses_of_the_host() {
        let result = json!({
            "interfaces": [{"name": "cni0"}, {"name": "eth0", "sandbox": "/run/netns/a"}],
            "ips": [
                {"address": "10.0.0.1/24", "interface": 0},
                {"address": "10.0.0.2/24", "interface": 1},
                {"address": "fd00::2/64", "interface": -1},
            ],
        });
        assert_eq!(
            json!(AddResult::deserialize(result).unwrap().addresses()),
            json!(["10.0.0.2", "fd00::2"])
        );
    }
}
