//! The part of the nftables table that only the cluster network has, without I/O.
//!
//! A container that allows only some roles has a chain, with one rule for the set of each role and
//! a last rule that counts and drops. Sets and chains change through netlink. Only a change of the
//! settings needs the program `nft`.
//!
//! - The chain exists before the container's command starts. It drops without an answer, so a
//!   client whose address has not arrived yet succeeds when TCP retransmits. The counter restarts
//!   with the agent.
//! - Replies, mapped ports and established TCP connections pass. A UDP flow ends when its address
//!   leaves the set. Tasks on other networks, and IPv6 addresses, are in no set.
//! - A filter checks only what its container receives. Two containers on different machines that
//!   both send to each other's address and port therefore see replies, and get through.
//! - Health checks and `mezzo port-forward` connect inside the namespace, and never meet the
//!   filter.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use sha2::{Digest, Sha256};

use super::Cluster;
use super::echo::PEER_PORT;
use super::roles::Roles;
use super::tunnel::SOURCE_PORTS;
use crate::bridge::gateway::Gateway;
use crate::bridge::pool::Pool;
use crate::nftables::message::{
    Attributes, CHAIN_NAME, RULE_CHAIN, RULE_EXPRESSIONS, SET_ELEMENTS, SET_NAME,
};
use crate::nftables::{Change, expressions};
use crate::{ClusterSettings, RoleUpdate};

/// Maximum number of addresses in one message, whose list must stay below 64 KiB.
const ADDRESSES_PER_MESSAGE: usize = 2048;

/// The desired content. The default is empty, as for the bridge network.
#[derive(Default)]
pub(in crate::bridge) struct Filters {
    /// The fixed rules. They still have the variables of `rules.nft`.
    pub template: String,
    /// For a role, only the addresses in `subnet`. The agent knows its own containers earlier than
    /// the master does.
    sets: BTreeMap<Set, BTreeSet<Ipv4Addr>>,
    /// Provides the addresses outside of `subnet`.
    roles: Roles,
    subnet: Ipv4Net,
    /// The filters by the number of their lease.
    containers: BTreeMap<u32, Filter>,
    /// The links of the containers that must not connect to the outside.
    internal_links: BTreeSet<String>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Set {
    Peers,
    RemoteSubnets,
    Borrowers,
    FencedSubnets,
    Guests,
    Role(String),
}

#[derive(PartialEq)]
struct Filter {
    link: String,
    chain: String,
    allowed: Vec<Set>,
}

impl Filters {
    pub fn new(cluster: &Cluster, pool: &Pool, gateway: Gateway, subnet: Ipv4Net) -> Self {
        let Some(settings) = &cluster.settings else { return Self::default() };

        let mut sets = BTreeMap::<_, BTreeSet<_>>::new();
        sets.insert(Set::Guests, cluster.guests.values().flatten().copied().collect());
        if let Some(tunnel) = &settings.tunnel {
            sets.insert(Set::Peers, tunnel.remote_peers().map(|peer| peer.address).collect());

            let current = tunnel.remote_peers().map(|peer| &peer.subnet);
            let subnets = current.chain(&cluster.missing_subnets);
            sets.insert(Set::RemoteSubnets, subnets.map(Ipv4Net::network).collect());

            let fence = cluster.quarantine().fence();
            let leases = fence.borrowers.iter().filter_map(|number| pool.get(*number));
            let borrowers = leases.map(|lease| lease.subnets.address_v4(lease.number));
            sets.insert(Set::Borrowers, borrowers.collect());
            sets.insert(Set::FencedSubnets, fence.subnets.iter().map(Ipv4Net::network).collect());
        }

        let accesses = || pool.leases().filter_map(|lease| Some((lease, lease.access.as_ref()?)));
        let mut containers = BTreeMap::new();
        for (lease, access) in accesses() {
            let Some(roles) = access.allowed_roles(settings.isolate_roles) else { continue };
            for role in roles {
                sets.entry(Set::Role(role.clone())).or_default();
            }

            let [link, _] = gateway.link_names(lease.number);
            let chain = format!("filter_{:x}", lease.number);
            let allowed = roles.iter().cloned().map(Set::Role).collect();
            containers.insert(lease.number, Filter { link, chain, allowed });
        }

        // Only the roles that a filter allows have a set to fill.
        for (lease, access) in accesses() {
            for role in access.own_roles() {
                if let Some(addresses) = sets.get_mut(&Set::Role(role)) {
                    addresses.insert(lease.subnets.address_v4(lease.number));
                }
            }
        }

        let mut internal_links = BTreeSet::new();
        for (lease, _) in accesses().filter(|(_, access)| access.is_internal) {
            let [link, _] = gateway.link_names(lease.number);
            internal_links.insert(link);
        }

        Self {
            template: template(settings, gateway, subnet),
            sets,
            roles: cluster.roles.clone(),
            subnet,
            containers,
            internal_links,
        }
    }

    /// Returns the chain of a lease, unless the lease allows all clients.
    pub fn chain(&self, number: u32) -> Option<&str> {
        Some(&self.containers.get(&number)?.chain)
    }

    /// Returns the commands that follow the `template`. They have the variable `$table`.
    pub fn script(&self) -> String {
        let mut script = String::new();
        for set in self.sets.keys() {
            let addresses = self.all_addresses(set);
            let name = set.name();
            if let Set::Role(_) = set {
                script += &format!("add set inet $table {name} {{ type ipv4_addr; }}\n");
            }
            if !addresses.is_empty() {
                let list = Vec::from_iter(addresses.iter().map(Ipv4Addr::to_string)).join(", ");
                script += &format!("add element inet $table {name} {{ {list} }}\n");
            }
        }

        for link in &self.internal_links {
            script += &format!("add element inet $table internal_links {{ \"{link}\" }}\n");
        }
        script.extend(self.containers.values().map(Filter::script));
        script
    }

    /// Returns the transaction that turns `former` into this content, apart from the `template`.
    pub fn changes_since(&self, former: &Self) -> Vec<Change> {
        let mut changes = Vec::from_iter(former.filters_not_in(self).flat_map(Filter::deletions));
        for set in former.sets.keys().filter(|set| !self.sets.contains_key(set)) {
            changes.push((libc::NFT_MSG_DELSET, set.reference()));
        }

        for ((set, addresses), id) in self.sets.iter().zip(1..) {
            if let Some(old) = former.sets.get(set) {
                changes.extend(set.change(libc::NFT_MSG_DELSETELEM, old.difference(addresses)));
                changes.extend(set.change(libc::NFT_MSG_NEWSETELEM, addresses.difference(old)));
            } else {
                if let Set::Role(_) = set {
                    changes.push((libc::NFT_MSG_NEWSET, expressions::address_set(&set.name(), id)));
                }
                changes
                    .extend(set.change(libc::NFT_MSG_NEWSETELEM, self.all_addresses(set).iter()));
            }
        }

        for link in former.internal_links.difference(&self.internal_links) {
            changes.push((libc::NFT_MSG_DELSETELEM, link_element("internal_links", link, None)));
        }
        for link in self.internal_links.difference(&former.internal_links) {
            changes.push((libc::NFT_MSG_NEWSETELEM, link_element("internal_links", link, None)));
        }

        changes.extend(self.filters_not_in(former).flat_map(Filter::additions));
        changes
    }

    /// Returns the transaction for the `effect` of an update of the roles.
    pub fn role_changes(&self, effect: &RoleUpdate) -> Vec<Change> {
        let set = Set::Role(effect.role.clone());
        if !self.sets.contains_key(&set) {
            return Vec::new();
        }
        let mut changes = set.change(libc::NFT_MSG_DELSETELEM, self.remote(&effect.removed));
        changes.extend(set.change(libc::NFT_MSG_NEWSETELEM, self.remote(&effect.added)));
        changes
    }

    fn all_addresses(&self, set: &Set) -> Vec<Ipv4Addr> {
        let mut addresses = Vec::from_iter(self.sets.get(set).into_iter().flatten().copied());
        if let Set::Role(role) = set {
            addresses.extend(self.remote(&self.roles.addresses(role)).copied());
        }
        addresses
    }

    fn remote<'a>(&self, addresses: &'a [Ipv4Addr]) -> impl Iterator<Item = &'a Ipv4Addr> {
        addresses.iter().filter(|address| !self.subnet.contains(*address))
    }

    fn filters_not_in<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a Filter> {
        self.containers.iter().filter_map(|(number, filter)| {
            (other.containers.get(number) != Some(filter)).then_some(filter)
        })
    }
}

impl Set {
    fn name(&self) -> String {
        match self {
            Self::Peers => "peers".to_owned(),
            Self::RemoteSubnets => "remote_subnets".to_owned(),
            Self::Borrowers => "borrowers".to_owned(),
            Self::FencedSubnets => "fenced_subnets".to_owned(),
            Self::Guests => "guests".to_owned(),
            // A tenant chooses the role, which may be long or contain the syntax of `nft`.
            Self::Role(role) => {
                let hash = Sha256::digest(role.as_bytes());
                format!("role_{:032x}", u128::from_be_bytes(std::array::from_fn(|i| hash[i])))
            }
        }
    }

    fn reference(&self) -> Attributes {
        Attributes::new().with_text(SET_NAME, &self.name())
    }

    fn change<'a>(
        &self,
        operation: i32,
        addresses: impl Iterator<Item = &'a Ipv4Addr>,
    ) -> Vec<Change> {
        let mut changes = Vec::new();
        for part in Vec::from_iter(addresses).chunks(ADDRESSES_PER_MESSAGE) {
            let elements = part.iter().map(|ip| expressions::set_element(&ip.octets(), None));
            changes.push((operation, self.reference().with_list(SET_ELEMENTS, elements)));
        }
        changes
    }
}

impl Filter {
    /// Returns the commands for `nft` that have the same effect as [`additions`](Self::additions).
    fn script(&self) -> String {
        let Self { link, chain, allowed } = self;
        let mut script = format!("add chain inet $table {chain}\n");
        for set in allowed {
            script += &format!("add rule inet $table {chain} ip saddr @{} accept\n", set.name());
        }
        script += &format!("add rule inet $table {chain} counter drop\n");
        script + &format!("add element inet $table filters {{ \"{link}\" : goto {chain} }}\n")
    }

    fn additions(&self) -> Vec<Change> {
        let chain = Attributes::new().with_text(CHAIN_NAME, &self.chain);
        let mut changes = vec![(libc::NFT_MSG_NEWCHAIN, chain)];
        let accepting = self.allowed.iter().map(|set| expressions::accept_sources(&set.name()));
        for statements in accepting.chain([expressions::count_and_drop()]) {
            let rule = Attributes::new().with_text(RULE_CHAIN, &self.chain);
            changes.push((libc::NFT_MSG_NEWRULE, rule.with_list(RULE_EXPRESSIONS, statements)));
        }
        changes.push((libc::NFT_MSG_NEWSETELEM, self.element(Some(&self.chain))));
        changes
    }

    fn deletions(&self) -> [Change; 2] {
        let chain = Attributes::new().with_text(CHAIN_NAME, &self.chain);
        [(libc::NFT_MSG_DELSETELEM, self.element(None)), (libc::NFT_MSG_DELCHAIN, chain)]
    }

    fn element(&self, chain: Option<&str>) -> Attributes {
        link_element("filters", &self.link, chain)
    }
}

/// Encodes the element of a set or a map whose keys are names of links.
fn link_element(set: &str, link: &str, chain: Option<&str>) -> Attributes {
    let mut key = link.as_bytes().to_vec();
    key.resize(libc::IFNAMSIZ, 0);
    Attributes::new()
        .with_text(SET_NAME, set)
        .with_list(SET_ELEMENTS, [expressions::set_element(&key, chain)])
}

fn template(settings: &ClusterSettings, gateway: Gateway, subnet: Ipv4Net) -> String {
    let policy = include_str!("policy.nft");
    let Some(tunnel) = &settings.tunnel else {
        return policy.replace("$range", &subnet.to_string());
    };
    (policy.to_owned() + include_str!("tunnel.nft"))
        .replace("$range", &tunnel.range.to_string())
        .replace("$subnet", &subnet.to_string())
        .replace("$hostmask", &subnet.hostmask().to_string())
        .replace("$prober", &subnet.network().to_string())
        .replace("$peer_port", &PEER_PORT.to_string())
        .replace("$netmask", &subnet.netmask().to_string())
        .replace("$tunnel", &gateway.tunnel_name())
        .replace("$port", &tunnel.port.to_string())
        .replace("$source_ports", &format!("{}-{}", SOURCE_PORTS.start(), SOURCE_PORTS.end()))
}
