//! The subnet of each agent.
//!
//! An agent keeps its subnet for as long as it is in the registry and not gone, because its tasks
//! may still run. The record of a released subnet stays, so that a machine that returns gets the
//! same subnet.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use mezzo_master_core::AgentIdentity;
use mezzo_master_state::{Records, keys, put};
use mezzo_proto::internal::v1::Peer;
use mezzo_proto::storage::v1::SubnetRecord;
use mezzo_proto::storage::v1::state_record::Value;
use mezzo_types::{AddressScope, AgentId, ClusterRange};

use crate::error::SubnetProblem;
use crate::members::Member;
use crate::pool::{ASSIGNED, Pool};
use crate::{Cluster, NetworkChange};

/// Maximum number of subnets for one host name, so that one machine cannot use up the range.
const HOST_SUBNETS_MAX: usize = 16;
/// Lower bound of a peer's MTU. The smallest MTU applies to all machines, so one agent could
/// otherwise stall them all.
const MTU_MIN: u32 = 1280;

#[derive(Debug)]
pub(crate) struct Subnets {
    /// `None` for a local network, which has no subnets to assign.
    range: Option<ClusterRange>,
    pool: Pool,
    assigned: BTreeMap<AgentId, u32>,
    /// The assigned and the released subnets, by host name.
    by_host: BTreeSet<(String, u32)>,
    /// The watching agents that have no subnet.
    waiting: BTreeMap<AgentId, SubnetProblem>,
    /// The removed and the absent agents whose records a leader must change.
    unsettled: BTreeSet<AgentId>,
}

impl Subnets {
    /// Indexes the records, and adds the keys of those outside the range to `obsolete`.
    pub(crate) fn load(
        records: &Records,
        range: Option<ClusterRange>,
        obsolete: &mut BTreeSet<String>,
        changes: &mut Vec<NetworkChange>,
    ) -> Self {
        let first = range.map_or(0, |range| range.addresses().network().to_bits());
        let step = 1 << (32 - ClusterRange::SUBNET_PREFIX_LEN);
        let mut subnets = Self {
            range,
            pool: Pool::new(first, step, range.map_or(0, ClusterRange::subnet_count)),
            assigned: BTreeMap::new(),
            by_host: BTreeSet::new(),
            waiting: BTreeMap::new(),
            unsettled: BTreeSet::new(),
        };

        for value in records.copy_values(keys::SUBNETS) {
            let Value::Subnet(record) = value else { continue };
            if subnets.pool.contains(record.subnet) {
                subnets.index(&record, changes);
            } else {
                obsolete.insert(keys::subnet(record.subnet));
                changes.push(NetworkChange::Peer(to_net(record.subnet), None));
            }
        }
        subnets
    }

    /// Prepares to assign subnets. Returns the agents whose records are still to be changed.
    pub(crate) fn lead(&mut self, records: &Records) -> BTreeSet<AgentId> {
        self.pool.skip_lost(records.restored_revision());
        std::mem::take(&mut self.unsettled)
    }

    pub(crate) fn agents(&self) -> impl Iterator<Item = &AgentId> {
        self.assigned.keys()
    }

    pub(crate) fn of(&self, agent: &AgentId) -> Option<Ipv4Net> {
        self.assigned.get(agent).copied().map(to_net)
    }

    pub(crate) fn problem(&self, agent: &AgentId) -> Option<&SubnetProblem> {
        self.waiting.get(agent)
    }

    /// Returns whether `agent` may give `address` to a task.
    pub(crate) fn owns(&self, agent: &AgentId, address: Ipv4Addr) -> bool {
        self.range.is_none() || self.of(agent).is_some_and(|subnet| subnet.contains(&address))
    }

    /// Assigns, updates or releases an agent's subnet. Returns the other agents that this affects.
    pub(crate) fn refresh(
        &mut self,
        records: &mut Records,
        cluster: &dyn Cluster,
        id: &AgentId,
        member: Option<&Member>,
        changes: &mut Vec<NetworkChange>,
    ) -> Vec<AgentId> {
        self.waiting.remove(id);
        self.unsettled.remove(id);
        let Some(agent) = cluster.agent(id) else { return self.release(records, id, changes) };
        if agent.is_suspect || agent.is_unreachable {
            self.mark_absent(records, id, changes);
        }
        let Some(member) = member else { return Vec::new() };
        let Some(range) = self.range else {
            if is_remote(&agent) {
                self.waiting.insert(id.clone(), SubnetProblem::Remote);
            }
            return Vec::new();
        };

        let subnet = match self.choose(records, cluster, range, &agent, member) {
            Ok(subnet) => subnet,
            Err(problem) => {
                self.waiting.insert(id.clone(), problem);
                return Vec::new();
            }
        };

        let old = stored(records, subnet);
        let previous = old.map(|old| AgentId::from(old.agent_id.as_str()));
        let was_absent = old.is_some_and(|old| old.absent && old.agent_id == id.as_str());
        let record = SubnetRecord {
            subnet,
            released: ASSIGNED,
            agent_id: id.to_string(),
            principal: agent.principal.unwrap_or_default().to_owned(),
            hostname: agent.hostname.to_owned(),
            agent_port: agent.port.into(),
            address: member.address.to_bits(),
            mtu: member.mtu.max(MTU_MIN),
            absent: agent.is_suspect || (was_absent && member.is_settling),
        };
        self.store(records, record, changes);
        Vec::from_iter(previous.filter(|previous| previous != id))
    }

    /// Tells the other agents that an agent's filters get no updates. The mark is stored, because a
    /// new leader starts without suspicions.
    fn mark_absent(
        &mut self,
        records: &mut Records,
        id: &AgentId,
        changes: &mut Vec<NetworkChange>,
    ) {
        let old = self.assigned.get(id).and_then(|subnet| stored(records, *subnet));
        let Some(old) = old.filter(|old| !old.absent).cloned() else { return };
        if records.is_leader() {
            self.store(records, SubnetRecord { absent: true, ..old }, changes);
        } else {
            self.unsettled.insert(id.clone());
        }
    }

    fn choose(
        &mut self,
        records: &Records,
        cluster: &dyn Cluster,
        range: ClusterRange,
        agent: &AgentIdentity,
        member: &Member,
    ) -> Result<u32, SubnetProblem> {
        let address = member.address;
        if !AddressScope::of(address.into()).is_allowed(!is_remote(agent))
            || range.addresses().contains(&address)
        {
            return Err(SubnetProblem::Address(address));
        }

        // Other agents send their packets to this address, and trust the packets that come from it.
        // A stored tunnel keeps working.
        let current = self.assigned.get(agent.id).and_then(|subnet| stored(records, *subnet));
        let is_unchanged = current.is_some_and(|record| record.address == address.to_bits());
        if !is_unchanged && ![agent.address, agent.peer].contains(&Some(address.into())) {
            return Err(SubnetProblem::ForeignAddress(address));
        }

        if let Some(subnet) = self.assigned.get(agent.id) {
            return Ok(*subnet);
        }

        let host = agent.hostname.to_owned();
        let of_host = self.by_host.range((host.clone(), 0)..=(host, u32::MAX));
        let (assigned, released): (Vec<_>, Vec<_>) = of_host
            .filter_map(|(_, subnet)| stored(records, *subnet))
            .partition(|record| record.released == ASSIGNED);
        let inherited = |records: &[&SubnetRecord]| {
            let record = records.iter().find(|record| is_heir(cluster, agent, member, record))?;
            Some(record.subnet)
        };
        if assigned.len() >= HOST_SUBNETS_MAX {
            return inherited(&assigned).ok_or(SubnetProblem::HostLimit(HOST_SUBNETS_MAX));
        }

        // After a restore, the agent's tasks may use a subnet that the registry does not know.
        let held =
            member.subnet.filter(|held| held.prefix_len() == ClusterRange::SUBNET_PREFIX_LEN);
        let held =
            held.map(|held| held.network().to_bits()).filter(|held| self.pool.is_free(*held));
        let subnet = held.or(inherited(&assigned)).or(inherited(&released));
        subnet.or_else(|| self.pool.next_free()).ok_or(SubnetProblem::Exhausted(range))
    }

    /// Releases an agent's subnet, if it has one, and returns the agents that wait for a subnet.
    fn release(
        &mut self,
        records: &mut Records,
        agent: &AgentId,
        changes: &mut Vec<NetworkChange>,
    ) -> Vec<AgentId> {
        let old = self.assigned.get(agent).and_then(|subnet| stored(records, *subnet));
        let Some(old) = old.cloned() else { return Vec::new() };
        if !records.is_leader() {
            self.unsettled.insert(agent.clone());
            return Vec::new();
        }

        self.store(records, SubnetRecord { released: self.pool.next_release(), ..old }, changes);
        self.waiting.keys().cloned().collect()
    }

    fn store(
        &mut self,
        records: &mut Records,
        record: SubnetRecord,
        changes: &mut Vec<NetworkChange>,
    ) {
        if let Some(old) = stored(records, record.subnet) {
            if *old == record {
                return;
            }
            self.unindex(old);
        }
        self.index(&record, changes);
        records.maintain(put(keys::subnet(record.subnet), "", Value::Subnet(record)));
    }

    /// Forgets a record that is being replaced.
    pub(crate) fn unindex(&mut self, old: &SubnetRecord) {
        self.by_host.remove(&(old.hostname.clone(), old.subnet));
        if old.released == ASSIGNED {
            self.assigned.remove(old.agent_id.as_str());
        }
    }

    pub(crate) fn index(&mut self, record: &SubnetRecord, changes: &mut Vec<NetworkChange>) {
        self.pool.set(record.subnet, record.released);
        self.by_host.insert((record.hostname.clone(), record.subnet));
        let subnet = to_net(record.subnet);
        let mut peer = None;
        if record.released == ASSIGNED {
            self.assigned.insert(record.agent_id.as_str().into(), record.subnet);
            let SubnetRecord { address, mtu, hostname, absent, .. } = record.clone();
            peer = Some(Peer { subnet: subnet.to_string(), address, mtu, hostname, absent });
        }
        changes.push(NetworkChange::Peer(subnet, peer));
    }
}

/// Returns whether an agent may be on another machine than the master.
pub(crate) fn is_remote(agent: &AgentIdentity) -> bool {
    agent.peer.is_some_and(|peer| !peer.is_loopback())
}

/// Returns whether `agent` has replaced the agent of a record with its host name. Machines may
/// share a host name, so the address or the bridge must match too.
fn is_heir(
    cluster: &dyn Cluster,
    agent: &AgentIdentity,
    member: &Member,
    record: &SubnetRecord,
) -> bool {
    let old = cluster.agent(&record.agent_id.as_str().into());
    record.principal == agent.principal.unwrap_or_default()
        && record.agent_port == u32::from(agent.port)
        && (record.address == member.address.to_bits()
            || member.subnet == Some(to_net(record.subnet)))
        && old.is_none_or(|old| old.id == agent.id || !old.is_connected)
}

fn stored(records: &Records, subnet: u32) -> Option<&SubnetRecord> {
    match records.value(&keys::subnet(subnet))? {
        Value::Subnet(record) => Some(record),
        _ => None,
    }
}

fn to_net(subnet: u32) -> Ipv4Net {
    Ipv4Net::new_assert(Ipv4Addr::from_bits(subnet), ClusterRange::SUBNET_PREFIX_LEN)
}
