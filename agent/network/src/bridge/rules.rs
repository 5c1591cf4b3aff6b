//! The nftables table of the bridge network.
//!
//! The rules in `rules.nft` are the same for any number of containers, and the program `nft` loads them once. A port
//! mapping is an element in each of the table's sets. These elements change through netlink.

use std::fs::File;
use std::io::{self, Seek, Write};
use std::net::IpAddr;
use std::process::{Command, Output};

use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE};
use netlink_packet_netfilter::nftables::{
    DataAttribute, ListAttribute, NfTablesMessage, SetElementAttribute, SetElementList,
    SetElementMessage, TableAttribute, TableMessage,
};
use netlink_packet_netfilter::none::ControlMessage;
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
};
use netlink_sys::protocols::NETLINK_NETFILTER;
use nix::sys::memfd::{MFdFlags, memfd_create};

use super::gateway::Gateway;
use super::pool::{Lease, Pool};
use super::probe::ECHO_PORT;
use super::subnets::Subnets;
use crate::config::search_path;
use crate::error::failed_to;
use crate::netlink::{Netlink, optional};
use crate::{NetworkError, PortMapping, Protocol};

pub(super) struct Rules {
    /// Stays open, because closing a netfilter socket waits until the kernel has freed all deleted elements.
    netlink: Netlink,
    table: String,
    script: String,
    /// The kernel's id of the table as loaded. A table that another program restores from a file gets a new id.
    handle: Option<u64>,
}

impl Rules {
    /// Creates or atomically replaces the table, with the mappings of all leases. Every load also runs `extra_script`.
    pub(super) fn install(
        gateway: Gateway,
        subnets: Subnets,
        dns_port: u16,
        pool: &Pool,
        extra_script: &str,
    ) -> Result<Self, NetworkError> {
        let netlink = Netlink::open(NETLINK_NETFILTER).map_err(failed_to("connect to nftables"))?;
        let script = include_str!("rules.nft")
            .replace("$table", &gateway.name())
            .replace("$gateway", &subnets.gateway_v4().to_string())
            .replace("$dns_port", &dns_port.to_string())
            .replace("$echo_port", &ECHO_PORT.to_string())
            + extra_script;
        let mut rules = Self { netlink, table: gateway.name(), script, handle: None };
        rules.load(pool)?;
        Ok(rules)
    }

    /// Loads the table again if another program has deleted or replaced it. Returns whether that was necessary.
    pub(super) fn restore(&mut self, pool: &Pool) -> Result<bool, NetworkError> {
        let is_lost = self.handle.is_none() || self.current_handle()? != self.handle;
        if is_lost {
            self.load(pool)?;
        }
        Ok(is_lost)
    }

    pub(super) fn add(&mut self, lease: &Lease) -> io::Result<()> {
        self.change(lease, NfTablesMessage::NewSetElement, NLM_F_CREATE)
    }

    /// Removes the mappings of `lease` if they exist.
    pub(super) fn remove(&mut self, lease: &Lease) -> io::Result<()> {
        optional(libc::ENOENT, self.change(lease, NfTablesMessage::DeleteSetElement, 0)).map(drop)
    }

    fn change(
        &mut self,
        lease: &Lease,
        operation: fn(SetElementMessage) -> NfTablesMessage,
        flags: u16,
    ) -> io::Result<()> {
        if lease.ports.is_empty() {
            return Ok(());
        }
        let changes = sets(lease).map(|(set, target)| {
            let attributes = vec![
                SetElementList::Table(self.table.clone()),
                SetElementList::Set(set.to_owned()),
                SetElementList::Elements(
                    lease.ports.iter().map(|mapping| element(mapping, target)).collect(),
                ),
            ];
            operation(SetElementMessage { attributes })
        });
        commit(&mut self.netlink, changes, flags)
    }

    fn load(&mut self, pool: &Pool) -> Result<(), NetworkError> {
        let mut script = self.script.clone();
        for lease in pool.leases().filter(|lease| !lease.ports.is_empty()) {
            for (set, target) in sets(lease) {
                let elements =
                    Vec::from_iter(lease.ports.iter().map(|mapping| element_text(mapping, target)));
                script += &format!(
                    "add element inet {} {set} {{ {} }}\n",
                    self.table,
                    elements.join(", ")
                );
            }
        }
        apply(&script)?;
        self.handle = self.current_handle()?;
        Ok(())
    }

    fn current_handle(&mut self) -> Result<Option<u64>, NetworkError> {
        let request = inet(NfTablesMessage::GetTable(table_message(self.table.clone())));
        let replies = optional(libc::ENOENT, self.netlink.request(request, 0))
            .map_err(failed_to("look up an nftables table"))?;
        let reply = replies.unwrap_or_default().pop().map(|reply| reply.inner);
        let Some(NetfilterMessageInner::NfTables(NfTablesMessage::NewTable(table))) = reply else {
            return Ok(None);
        };
        Ok(table.attributes.iter().find_map(|attribute| match attribute {
            TableAttribute::Handle(handle) => Some(*handle),
            _ => None,
        }))
    }
}

/// Runs an nftables script as one transaction.
pub(super) fn apply(script: &str) -> Result<(), NetworkError> {
    let output = run_nft(script).map_err(failed_to(
        "run nft, which the bridge network needs; install the package nftables",
    ))?;
    if !output.status.success() {
        return Err(NetworkError::Rules {
            stderr: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        });
    }
    Ok(())
}

/// Deletes the table if it exists.
pub(super) fn delete_table(gateway: Gateway) -> io::Result<()> {
    let deletion = NfTablesMessage::DeleteTable(table_message(gateway.name()));
    optional(libc::ENOENT, commit(&mut Netlink::open(NETLINK_NETFILTER)?, [deletion], 0)).map(drop)
}

/// Returns the sets that hold the mappings of `lease`. A set that is a map comes with the address to map to.
fn sets(lease: &Lease) -> impl Iterator<Item = (&'static str, Option<IpAddr>)> {
    ["ports_v4", "ports_v6"]
        .into_iter()
        .zip(lease.addresses().map(Some))
        .chain([("host_ports", None)])
}

fn element_text(mapping: &PortMapping, target: Option<IpAddr>) -> String {
    let PortMapping { protocol, host_port, container_port } = mapping;
    match target {
        Some(address) => format!("{protocol} . {host_port} : {address} . {container_port}"),
        None => format!("{protocol} . {host_port}"),
    }
}

fn element(mapping: &PortMapping, target: Option<IpAddr>) -> ListAttribute<SetElementAttribute> {
    // Each part of a concatenation is padded to four bytes.
    let with_port = |first: &[u8], port: u16| {
        DataAttribute::Value([first, &port.to_be_bytes(), &[0, 0]].concat())
    };
    let protocol = match mapping.protocol {
        Protocol::Tcp => libc::IPPROTO_TCP,
        Protocol::Udp => libc::IPPROTO_UDP,
    };
    let key = SetElementAttribute::Key(with_port(&[protocol as u8, 0, 0, 0], mapping.host_port));
    let data = target.map(|address| match address {
        IpAddr::V4(address) => with_port(&address.octets(), mapping.container_port),
        IpAddr::V6(address) => with_port(&address.octets(), mapping.container_port),
    });
    ListAttribute::Element([key].into_iter().chain(data.map(SetElementAttribute::Data)).collect())
}

/// Applies `changes` in one transaction.
fn commit(
    netlink: &mut Netlink,
    changes: impl IntoIterator<Item = NfTablesMessage>,
    flags: u16,
) -> io::Result<()> {
    let marker = |message| {
        let header = NetfilterHeader::new(
            NetfilterProtoFamily::Unspec,
            0,
            libc::NFNL_SUBSYS_NFTABLES as u16,
        );
        (NetfilterMessage::new(header, NetfilterMessageInner::None(message)), 0)
    };
    let mut batch = vec![marker(ControlMessage::BatchBegin)];
    batch.extend(changes.into_iter().map(|change| (inet(change), flags)));
    // The kernel reports all errors before it acknowledges the last change.
    if let Some((_, flags)) = batch.last_mut() {
        *flags |= NLM_F_ACK;
    }
    batch.push(marker(ControlMessage::BatchEnd));
    netlink.exchange(batch).map(drop)
}

fn inet(message: NfTablesMessage) -> NetfilterMessage {
    NetfilterMessage::new(NetfilterHeader::new(NetfilterProtoFamily::Inet, 0, 0), message)
}

fn table_message(name: String) -> TableMessage {
    TableMessage { attributes: vec![TableAttribute::Name(name)] }
}

fn run_nft(script: &str) -> io::Result<Output> {
    // With a pipe, a crash of the agent could cut the script short, and nft would apply the first part.
    let mut input = File::from(memfd_create("rules.nft", MFdFlags::MFD_CLOEXEC)?);
    input.write_all(script.as_bytes())?;
    input.rewind()?;
    Command::new("nft").args(["--file", "-"]).env("PATH", search_path()).stdin(input).output()
}
