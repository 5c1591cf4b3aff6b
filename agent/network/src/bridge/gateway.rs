//! The link `mezzoN`, which holds the host's addresses in the bridge network.
//!
//! Creating the link claims the *slot* `N` among the agents of a machine, and with it all names
//! that start with `mezzoN-`. The link's route shows other programs that the subnet is taken.
//!
//! An agent derives the link's MAC address from the path of its work directory. To clean up after
//! an agent that will never start again, delete the tables `inet mezzoN` and `ip mezzoN`, and the
//! link. The cluster network also has the link `mezzovxN`.

use std::collections::HashSet;
use std::io;
use std::path::Path;

use ipnet::IpNet;
use netlink_packet_route::link::{InfoKind, LinkAttribute, LinkFlags, LinkInfo};
use sha2::{Digest, Sha256};

use super::Kind;
use super::pool::Pool;
use super::subnets::{GATEWAY, Subnets};
use crate::error::failed_to;
use crate::links::Links;
use crate::{NetworkError, sysctl};

/// Maximum number of bridge networks on a machine. The slots divide the default subnets among
/// themselves.
pub(super) const SLOTS: usize = 64;

pub(super) const PREFIX: &str = "mezzo";
const TUNNEL_PREFIX: &str = "mezzovx";

/// The MAC address by which an agent recognises its gateway. The kernel sets it atomically with the
/// link's creation.
#[derive(Clone, Copy)]
pub(super) struct Owner([u8; 6]);

impl Owner {
    pub(super) fn new(store_dir: &Path, kind: Kind) -> Self {
        // Both values mark the address as locally administered.
        let first = match kind {
            Kind::Bridge => 2,
            Kind::Cluster => 6,
        };
        let path = store_dir.canonicalize().unwrap_or_else(|_| store_dir.to_owned());
        let hash = Sha256::digest(path.as_os_str().as_encoded_bytes());
        Self([first, hash[0], hash[1], hash[2], hash[3], hash[4]])
    }
}

#[derive(Clone, Copy)]
pub(super) struct Gateway {
    pub slot: usize,
    pub index: u32,
}

impl Gateway {
    pub(super) fn find(links: &mut Links, owner: Owner) -> io::Result<Option<Self>> {
        Ok(links
            .list()?
            .iter()
            .filter(|link| link.mac == owner.0)
            .find_map(|link| Some(Self { slot: slot_of(&link.name)?, index: link.index })))
    }

    /// Returns whether any agent has a gateway on this host.
    pub(super) fn any_exists(links: &mut Links) -> io::Result<bool> {
        Ok(links.list()?.iter().any(|link| slot_of(&link.name).is_some()))
    }

    /// Returns the gateway of `owner`. Creates it in the first free slot if necessary.
    pub(super) fn claim(
        links: &mut Links,
        owner: Owner,
        network: Kind,
    ) -> Result<Self, NetworkError> {
        if let Some(gateway) =
            Self::find(links, owner).map_err(failed_to("list the host's links"))?
        {
            return Ok(gateway);
        }

        // A bridge without ports serves as a dummy link, whose own driver some kernels lack.
        let kind = LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Bridge)]);
        let attributes = [kind, LinkAttribute::Address(owner.0.into())];
        for slot in network.slots() {
            match links.add(&format!("{PREFIX}{slot}"), &attributes) {
                Ok(index) => return Ok(Self { slot, index }),
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => {
                    return Err(failed_to("create the gateway of the bridge network")(error));
                }
            }
        }

        Err(NetworkError::TooManyBridges(SLOTS))
    }

    /// Returns the name of the link and of the nftables table.
    pub(super) fn name(self) -> String {
        format!("{PREFIX}{}", self.slot)
    }

    /// Returns the name of the cluster network's VXLAN link.
    pub(super) fn tunnel_name(self) -> String {
        format!("{TUNNEL_PREFIX}{}", self.slot)
    }

    /// Returns the names of a lease's links on the host: the veth, and the ifb that limits its
    /// outbound traffic.
    pub(super) fn link_names(self, number: u32) -> [String; 2] {
        ["", "o"].map(|suffix| format!("{}-{number:x}{suffix}", self.name()))
    }

    /// Assigns the host's addresses.
    pub(super) fn configure(self, links: &mut Links, subnets: Subnets) -> io::Result<()> {
        sysctl::set_ipv6(&self.name(), subnets.v6.is_some())?;
        links.set_flags(&self.name(), LinkFlags::Up)?;
        for (subnet, address) in subnets.iter().zip(subnets.addresses(GATEWAY)) {
            links.add_address(self.index, IpNet::new_assert(address, subnet.prefix_len()))?;
        }
        Ok(())
    }

    /// Deletes the links of this slot that belong to no lease in `pool`.
    pub(super) fn delete_unleased_links(self, links: &mut Links, pool: &Pool) -> io::Result<()> {
        let prefix = format!("{}-", self.name());
        let leased: HashSet<_> =
            pool.leases().flat_map(|lease| self.link_names(lease.number)).collect();
        for link in links.list()? {
            if link.name.starts_with(&prefix) && !leased.contains(&link.name) {
                links.delete(link.index)?;
            }
        }
        Ok(())
    }
}

fn slot_of(link: &str) -> Option<usize> {
    link.strip_prefix(PREFIX)?.parse().ok()
}

/// Returns whether `link` is the name of any agent's gateway.
pub(crate) fn is_gateway(link: &str) -> bool {
    slot_of(link).is_some()
}

/// Returns whether `link` belongs to any agent's cluster network.
pub(super) fn is_cluster_link(link: &str) -> bool {
    let slot = link.split('-').next().and_then(slot_of);
    link.starts_with(TUNNEL_PREFIX)
        || slot.is_some_and(|slot| Kind::Cluster.slots().contains(&slot))
}
