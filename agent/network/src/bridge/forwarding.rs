//! Enables IP forwarding without making the host a router between its other networks.
//!
//! A link that forwards does so to all other links. So a filter closes the links that did not forward before. Other programs
//! may come to rely on forwarding, so both the setting and the filter outlast the bridge network.

use std::path::PathBuf;
use std::{fs, io};

use super::gateway::PREFIX;
use super::subnets::Subnets;
use crate::links::Links;
use crate::netlink::optional;
use crate::sysctl;

/// The names of each address family below `/proc/sys/net` and in nftables, in the order of [`Subnets::iter`].
const FAMILIES: [(&str, &str); 2] = [("ipv4", "ip"), ("ipv6", "ip6")];

/// The filter's nftables scripts, in one file per address family. Once forwarding is on, only these files say which links
/// were closed.
pub(super) struct TransitFilter {
    /// Path of the files, without the extension.
    pub stem: PathBuf,
}

impl TransitFilter {
    /// Saves a script for each family that the host does not forward yet. Call this before [`enable`].
    pub(super) fn save(&self, links: &mut Links, subnets: Subnets) -> io::Result<()> {
        for ((family, nft_family), _) in FAMILIES.into_iter().zip(subnets.iter()) {
            if !sysctl::is_enabled(&setting(family, "all"))? {
                let draft = self.stem.with_extension("new");
                fs::write(
                    &draft,
                    [header()?, closing_script(links, family, nft_family)?].concat(),
                )?;
                fs::rename(draft, self.path(family))?;
            }
        }
        Ok(())
    }

    /// Returns the scripts that were saved since the boot. The text is empty if the host forwarded without the agent.
    pub(super) fn script(&self) -> io::Result<String> {
        let mut script = String::new();
        for (family, _) in FAMILIES {
            if let Some(saved) = optional(libc::ENOENT, fs::read_to_string(self.path(family)))? {
                script += saved.strip_prefix(header()?.as_str()).unwrap_or_default();
            }
        }
        Ok(script)
    }

    fn path(&self, family: &str) -> PathBuf {
        self.stem.with_extension(format!("{family}.nft"))
    }
}

/// Returns the first line of a saved script. The indexes of links are valid only until the next boot.
fn header() -> io::Result<String> {
    Ok(format!("# Boot {}", fs::read_to_string("/proc/sys/kernel/random/boot_id")?))
}

fn closing_script(links: &mut Links, family: &str, nft_family: &str) -> io::Result<String> {
    let forwards = |link: &str| sysctl::is_enabled(&setting(family, link)).unwrap_or(false);
    let mut closed = links.list()?;
    closed.retain(|link| !link.name.starts_with(PREFIX) && !forwards(&link.name));
    let mut script = include_str!("forwarding.nft").replace("$family", nft_family);
    for index in closed.iter().map(|link| link.index) {
        let add = format!("add element {nft_family} mezzo_transit");
        script += &format!("{add} closed {{ {index} }}\n");
        script += &format!("{add} same_link {{ {index} . {index} }}\n");
    }
    Ok(script)
}

pub(super) fn enable(subnets: Subnets) -> io::Result<()> {
    let mut families = FAMILIES.into_iter().zip(subnets.iter());
    families.try_for_each(|((family, _), _)| sysctl::enable(&setting(family, "all")))
}

pub(super) fn setting(family: &str, link: &str) -> String {
    format!("{family}/conf/{link}/forwarding")
}
