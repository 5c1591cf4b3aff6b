//! The nftables tables of the bridge network.
//!
//! The rules in `rules.nft` are the same for any number of containers, and the program `nft` loads
//! them once. Port mappings change through netlink.
//!
//! - Outgoing connections are masqueraded from the ports 32768 to 65535. Services and offered ports
//!   belong below that range, because a container could intercept their packets.
//! - A mapped port answers on 127.0.0.1, but `[::1]` refuses the connection, so that clients of
//!   `localhost` fall back to IPv4.
//! - An unused address answers with a TCP reset or "port unreachable". The host's connections to
//!   its own mapped ports get only the FIN or reset that the container's end causes.
//! - Port 53 of the gateway leads to a socket of the agent, normally on port 1000. If a firewall
//!   drops the queries, the table `ip mezzoN` delivers them through the loopback interface.
//!
//! After a flush while the agent is down, mappings and filters are missing until the agent starts,
//! and the tunnel accepts packets from any sender. The kernel still drops forged IPv4 addresses,
//! unless `net.ipv4.conf.all.rp_filter` is 2.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddrV4;

use super::cluster::Filters;
use super::elements::{self, Element};
use super::gateway::{Gateway, is_gateway};
use super::owned_table::{self, OwnedTable};
use super::pool::{Lease, Pool};
use super::probe::ECHO_PORT;
use crate::error::{failed_to, log_failure};
use crate::links::Links;
use crate::netlink::optional;
use crate::nftables::{Change, Nftables, Stamp, Table, expressions, run_script};
use crate::{NetworkError, RoleUpdate};

const DNS_DETOUR: &str = include_str!("dns_detour.nft");
const NO_DNS_DETOUR: &str = "add table ip $table\ndelete table ip $table\n";

pub(super) struct Rules {
    nftables: Nftables,
    name: String,
    /// Address of the DNS server, on the gateway.
    dns: SocketAddrV4,
    has_dns_detour: bool,
    filters: Filters,
    /// Differs for each load, so that no ruleset that was saved earlier has it.
    stamp: String,
    /// The table as loaded. `None` if it must be loaded again.
    table: Option<Table>,
    owned: Option<OwnedTable>,
}

impl Rules {
    /// Creates or atomically replaces the table, with the mappings of all leases.
    pub(super) fn install(
        gateway: Gateway,
        dns: SocketAddrV4,
        filters: Filters,
        pool: &Pool,
    ) -> Result<Self, NetworkError> {
        let mut rules = Self {
            nftables: Nftables::open().map_err(failed_to("connect to nftables"))?,
            name: gateway.name(),
            dns,
            has_dns_detour: false,
            filters,
            stamp: String::new(),
            table: None,
            owned: None,
        };
        rules.has_dns_detour = rules.find_table(libc::NFPROTO_IPV4)?.is_some();
        rules.load(pool)?;
        Ok(rules)
    }

    /// Makes the rules survive `flush ruleset` for as long as this value exists.
    pub(super) fn protect(&mut self, pool: &Pool) -> Result<(), NetworkError> {
        if self.owned.is_none() {
            // The copy is made from a dump, which can skip elements while the kernel still enlarges
            // a big set.
            let filters = self.filters.changes_since(&Filters::default());
            self.owned = Some(OwnedTable::create(&self.name, &self.script(pool), filters)?);
        }
        Ok(())
    }

    /// Loads the table again if another program has deleted, replaced or extended it. Returns
    /// whether that was necessary.
    pub(super) fn restore(&mut self, pool: &Pool) -> Result<bool, NetworkError> {
        let current = self.find_table(libc::NFPROTO_INET)?;
        if let Some(table) = current.filter(|table| self.table.as_ref() == Some(table)) {
            let stamp = self.nftables.find_stamp(&table, &self.stamp);
            if stamp.map_err(failed_to("read the nftables rules"))? == Stamp::Last {
                return Ok(false);
            }
        }
        self.load(pool)?;
        log_failure(self.protect(pool));
        Ok(true)
    }

    /// Loads `dns_detour.nft`, unless its table exists.
    pub(super) fn add_dns_detour(&mut self) -> Result<(), NetworkError> {
        if self.find_table(libc::NFPROTO_IPV4)?.is_none() {
            run_script(&self.substitute(DNS_DETOUR))?;
            self.has_dns_detour = true;
            tracing::info!(
                "a firewall drops the DNS queries of bridged tasks, so they now arrive on the loopback interface"
            );
        }
        Ok(())
    }

    /// Adds the mappings of `lease`, which is in `pool`.
    pub(super) fn add(&mut self, lease: &Lease, pool: &Pool) -> Result<(), NetworkError> {
        self.change(&Vec::from_iter(elements::of(lease).iter().flat_map(Element::additions)), pool)
    }

    /// Removes the mappings of `lease`, which is no longer in `pool`.
    pub(super) fn remove(&mut self, lease: &Lease, pool: &Pool) -> Result<(), NetworkError> {
        self.change(&Vec::from_iter(elements::of(lease).iter().flat_map(Element::deletions)), pool)
    }

    /// Replaces the part that only the cluster network has.
    pub(super) fn set_filters(
        &mut self,
        filters: Filters,
        pool: &Pool,
    ) -> Result<(), NetworkError> {
        let former = std::mem::replace(&mut self.filters, filters);
        if self.filters.template == former.template {
            return self.change(&self.filters.changes_since(&former), pool);
        }
        if let Err(error) = self.load(pool) {
            self.filters = former;
            return Err(error);
        }
        self.owned = None;
        log_failure(self.protect(pool));
        Ok(())
    }

    /// Adds and removes addresses of other agents' containers.
    pub(super) fn update_role(
        &mut self,
        effect: &RoleUpdate,
        pool: &Pool,
    ) -> Result<(), NetworkError> {
        self.change(&self.filters.role_changes(effect), pool)
    }

    /// Returns the number of packets that the filter of a lease has dropped, if the lease has a
    /// filter.
    pub(super) fn denied_packets(&mut self, number: u32) -> Option<u64> {
        let chain = self.filters.chain(number)?;
        let mut packets = 0;
        // Either table can be the first that sees a packet.
        for table in [self.name.clone(), self.name.clone() + owned_table::SUFFIX] {
            for rule in self.nftables.rules(libc::NFPROTO_INET, &table, chain).ok()? {
                packets += expressions::counted_packets(&rule.attributes).unwrap_or(0);
            }
        }
        Some(packets)
    }

    /// Builds a table from `pool` if it refuses the changes, as it does just after a firewall's
    /// reload.
    fn change(&mut self, changes: &[Change], pool: &Pool) -> Result<(), NetworkError> {
        if self.nftables.change(&self.name, changes).is_err() {
            self.table = None;
        }
        if self.owned.as_mut().is_some_and(|owned| owned.change(changes).is_err()) {
            self.owned = None;
            log_failure(self.protect(pool));
        }
        if self.table.is_none() { self.load(pool) } else { Ok(()) }
    }

    fn load(&mut self, pool: &Pool) -> Result<(), NetworkError> {
        self.stamp = format!("load {:016x}", RandomState::new().hash_one(&self.name));
        let detour = if self.has_dns_detour { DNS_DETOUR } else { NO_DNS_DETOUR };
        let filters = self.substitute(&self.filters.script());
        run_script(&[self.script(pool), filters, self.substitute(detour)].concat())?;
        self.table = self.find_table(libc::NFPROTO_INET)?;
        Ok(())
    }

    fn script(&self, pool: &Pool) -> String {
        let mut script = self.substitute(include_str!("rules.nft"));
        script += &self.substitute(&self.filters.template);
        script
            .extend(pool.leases().flat_map(elements::of).map(|element| element.script(&self.name)));
        script
    }

    fn substitute(&self, template: &str) -> String {
        template
            .replace("$table", &self.name)
            .replace("$gateway", &self.dns.ip().to_string())
            .replace("$dns_port", &self.dns.port().to_string())
            .replace("$echo_port", &ECHO_PORT.to_string())
            .replace("$stamp", &self.stamp)
    }

    fn find_table(&mut self, family: i32) -> Result<Option<Table>, NetworkError> {
        self.nftables.table(family, &self.name).map_err(failed_to("look up an nftables table"))
    }
}

/// Deletes the tables of `gateway`, except for an [`OwnedTable`].
pub(super) fn delete_tables(gateway: Gateway) -> io::Result<()> {
    let mut nftables = Nftables::open()?;
    for table in nftables.tables()? {
        if table.name == gateway.name() {
            nftables.delete(&table)?;
        }
    }
    Ok(())
}

/// Deletes the tables that a saved ruleset has brought back for networks that no longer exist.
pub(super) fn delete_stale_tables(nftables: &mut Nftables) -> io::Result<()> {
    for table in nftables.tables()?.iter().filter(|table| !table.is_owned) {
        if is_stale(&table.name)? {
            nftables.delete(table)?;
            tracing::info!(table = table.name, "deleted a stale nftables table");
        }
    }
    Ok(())
}

fn is_stale(table: &str) -> io::Result<bool> {
    // A copy loses its owner if it is saved by a program that omits the table's flags.
    if let Some(original) = table.trim_end().strip_suffix(owned_table::SUFFIX.trim_end()) {
        return Ok(is_gateway(original));
    }
    // Every agent creates its link before its tables, and deletes it after them.
    Ok(is_gateway(table) && optional(libc::ENODEV, Links::open()?.index(table))?.is_none())
}
