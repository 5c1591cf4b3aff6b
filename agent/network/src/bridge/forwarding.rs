//! Enables IP forwarding without making the host a router between its other networks.
//!
//! A link that forwards does so to all other links. So a filter closes the links that did not
//! forward before. Other programs may come to rely on forwarding, so both the setting and the
//! filter outlast the bridge network.
//!
//! If the host should route, enable forwarding before the agent starts. Otherwise delete
//! `netns.*.closed` in the runtime directory, and the table `mezzo_transit` of the families `ip`
//! and `ip6`.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use mezzo_atomic_file::Draft;

use super::gateway::PREFIX;
use super::subnets::Subnets;
use crate::error::failed_to;
use crate::links::{Link, Links};
use crate::netlink::optional;
use crate::nftables::{Nftables, Stamp, run_script};
use crate::{NetworkError, sysctl};

const TABLE: &str = "mezzo_transit";
const BOOT_PREFIX: &str = "Boot ";

/// An address family.
#[derive(Clone, Copy)]
pub(super) struct Family {
    /// The name below `/proc/sys/net`.
    name: &'static str,
    nft_name: &'static str,
    nft_number: i32,
    /// The usual name of the setting for all links.
    sysctl: &'static str,
}

pub(super) const IPV4: Family = Family {
    name: "ipv4",
    nft_name: "ip",
    nft_number: libc::NFPROTO_IPV4,
    sysctl: "net.ipv4.ip_forward",
};
const IPV6: Family = Family {
    name: "ipv6",
    nft_name: "ip6",
    nft_number: libc::NFPROTO_IPV6,
    sysctl: "net.ipv6.conf.all.forwarding",
};

impl Family {
    pub(super) fn all_of(subnets: Subnets) -> impl Iterator<Item = Self> {
        [IPV4].into_iter().chain(subnets.v6.map(|_| IPV6))
    }

    /// Fails unless the host forwards all families of `subnets`.
    pub(super) fn check_all(subnets: Subnets) -> Result<(), NetworkError> {
        for family in Self::all_of(subnets) {
            family.check()?;
        }
        Ok(())
    }

    /// Fails if the host does not forward this family.
    pub(super) fn check(self) -> Result<(), NetworkError> {
        if !self.is_enabled()? {
            return Err(NetworkError::ForwardingDisabled { sysctl: self.sysctl });
        }
        Ok(())
    }

    pub(super) fn setting(self, link: &str) -> String {
        format!("{}/conf/{link}/forwarding", self.name)
    }

    fn is_enabled(self) -> Result<bool, NetworkError> {
        sysctl::is_enabled(&self.setting("all"))
            .map_err(failed_to("read the setting for IP forwarding"))
    }
}

/// The names of the closed links, in one file per address family. Once forwarding is on, only these
/// files say which links did not forward before.
pub(super) struct TransitFilter {
    /// Path of the files, without the extension.
    pub stem: PathBuf,
}

impl TransitFilter {
    /// Installs the filter and enables forwarding, unless the host forwards `family` already.
    pub(super) fn enable_forwarding(&self, family: Family) -> Result<(), NetworkError> {
        if family.is_enabled()? {
            return Ok(());
        }
        let forwards = |link: &str| sysctl::is_enabled(&family.setting(link)).unwrap_or(false);
        let script = self
            .save(family, |link| !link.name.starts_with(PREFIX) && !forwards(&link.name))
            .and_then(|names| script(family, &names))
            .map_err(failed_to("save the filter for IP forwarding"))?;
        run_script(&script)?;
        sysctl::enable(&family.setting("all")).map_err(failed_to("enable IP forwarding"))
    }

    /// Restores the filters that this agent has saved since the boot, and deletes the filters of
    /// earlier boots.
    pub(super) fn restore(&self, nftables: &mut Nftables) -> Result<(), NetworkError> {
        for family in [IPV4, IPV6] {
            let script = self.reconcile(nftables, family);
            if let Some(script) = script.map_err(failed_to("check the filter for IP forwarding"))? {
                run_script(&script)?;
            }
        }
        Ok(())
    }

    /// Converts the files of earlier versions, which were nftables scripts with the indexes of the
    /// links.
    pub(super) fn upgrade(&self) -> io::Result<()> {
        for family in [IPV4, IPV6] {
            let path = self.path(family).with_extension("nft");
            if let Some(script) = read_if_same_boot(&path)? {
                self.save(family, |link| script.contains(&format!("closed {{ {} }}", link.index)))?;
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// Deletes a stale table, or returns the script that restores this agent's table.
    fn reconcile(&self, nftables: &mut Nftables, family: Family) -> io::Result<Option<String>> {
        let table = nftables.table(family.nft_number, TABLE)?;
        let stamp = match &table {
            Some(table) => nftables.find_stamp(table, &boot_stamp()?)?,
            None => Stamp::Missing,
        };

        match (read_if_same_boot(&self.path(family))?, table) {
            (Some(names), _) if stamp != Stamp::Last => script(family, &names).map(Some),
            (None, Some(table)) if stamp == Stamp::Missing => {
                // Earlier versions stamp no table, so such a table may be the filter of another
                // agent.
                let is_of_other_boot = nftables.find_stamp(&table, BOOT_PREFIX)? != Stamp::Missing;
                if is_of_other_boot || !sysctl::is_enabled(&family.setting("all"))? {
                    nftables.delete(&table)?;
                }
                Ok(None)
            }
            _ => Ok(None),
        }
    }

    /// Saves and returns the names of the closed links, one in each line.
    fn save(&self, family: Family, is_closed: impl Fn(&Link) -> bool) -> io::Result<String> {
        let closed = Links::open()?.list()?.into_iter().filter(is_closed);
        let names = String::from_iter(closed.map(|link| link.name + "\n"));
        let mut draft = Draft::at(&self.stem.with_extension("new"), 0o666)?;
        write!(draft, "{}{names}", header()?)?;
        draft.commit_without_sync(&self.path(family))?;
        Ok(names)
    }

    fn path(&self, family: Family) -> PathBuf {
        self.stem.with_extension(format!("{}.closed", family.name))
    }
}

/// Identifies this boot. After the next boot, the host may be meant to forward.
fn boot_stamp() -> io::Result<String> {
    Ok(format!("{BOOT_PREFIX}{}", fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim()))
}

fn header() -> io::Result<String> {
    Ok(format!("# {}\n", boot_stamp()?))
}

/// Returns a file without its [`header`].
fn read_if_same_boot(path: &Path) -> io::Result<Option<String>> {
    let Some(text) = optional(libc::ENOENT, fs::read_to_string(path))? else { return Ok(None) };
    Ok(text.strip_prefix(header()?.as_str()).map(str::to_owned))
}

fn script(family: Family, names: &str) -> io::Result<String> {
    let mut script = include_str!("forwarding.nft")
        .replace("$family", family.nft_name)
        .replace("$stamp", &boot_stamp()?);

    let add = format!("add element {} {TABLE}", family.nft_name);
    for name in names.lines() {
        if name.contains(['"', '*']) {
            tracing::warn!(
                name,
                "nft cannot express this link's name, so the host forwards its packets"
            );
            continue;
        }

        script += &format!("{add} closed_links {{ \"{name}\" }}\n");
        script += &format!("{add} same_links {{ \"{name}\" . \"{name}\" }}\n");
    }
    Ok(script)
}
