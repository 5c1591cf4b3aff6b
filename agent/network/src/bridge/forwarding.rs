//! Enables IP forwarding without making the host a router between its other networks.
//!
//! A link that forwards does so to all other links. So a filter closes the links that did not forward before. Other programs
//! may come to rely on forwarding, so both the setting and the filter outlast the bridge network.

use std::io;

use super::gateway::PREFIX;
use super::subnets::Subnets;
use crate::links::Links;
use crate::sysctl;

/// The names of each address family below `/proc/sys/net` and in nftables, in the order of [`Subnets::iter`].
const FAMILIES: [(&str, &str); 2] = [("ipv4", "ip"), ("ipv6", "ip6")];

/// Returns the nftables script to load before [`enable`]. The script is empty if the host forwards already.
pub(super) fn filter(links: &mut Links, subnets: Subnets) -> io::Result<String> {
    let mut script = String::new();
    for ((family, nft_family), _) in FAMILIES.into_iter().zip(subnets.iter()) {
        let forwards = |link: &str| sysctl::is_enabled(&setting(family, link));
        if forwards("all")? {
            continue;
        }
        let mut closed = links.list()?;
        closed.retain(|link| {
            !link.name.starts_with(PREFIX) && !forwards(&link.name).unwrap_or(false)
        });
        script += &include_str!("forwarding.nft").replace("$family", nft_family);
        for index in closed.iter().map(|link| link.index) {
            let add = format!("add element {nft_family} mezzo_transit");
            script += &format!("{add} closed {{ {index} }}\n");
            script += &format!("{add} same_link {{ {index} . {index} }}\n");
        }
    }
    Ok(script)
}

pub(super) fn enable(subnets: Subnets) -> io::Result<()> {
    let mut families = FAMILIES.into_iter().zip(subnets.iter());
    families.try_for_each(|((family, _), _)| sysctl::enable(&setting(family, "all")))
}

fn setting(family: &str, link: &str) -> String {
    format!("{family}/conf/{link}/forwarding")
}
