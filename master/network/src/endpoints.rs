//! The addresses and the liveness of the tasks that are on the cluster network or behind a cluster
//! name.
//!
//! Each address on the cluster network is a replicated record. A new leader therefore knows all
//! backends and role addresses before any agent has reported, and drops them by the same rules as
//! the old leader.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::net::{IpAddr, Ipv4Addr};

use mezzo_limits::Budget;
use mezzo_master_core::{Standing, TaskLocation};
use mezzo_master_state::{Records, delete, keys, put};
use mezzo_proto::storage::v1::TaskAddressRecord;
use mezzo_proto::storage::v1::state_record::Value;
use mezzo_proto::v1::{NetworkInfo, TaskState, TaskStatus};
use mezzo_types::{
    AgentId, CLUSTER_NETWORK, FrameworkId, TaskId, is_cluster_network, is_terminal, segment_keys,
};

use crate::claims::Claims;
use crate::cluster::TaskKey;
use crate::host_ports::host_key;
use crate::subnets::Subnets;
use crate::{Cluster, NetworkChange};

/// The place at which a running task accepts connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) address: Ipv4Addr,
    /// False if `address` belongs to the task's host.
    pub(crate) is_own: bool,
    pub(crate) standing: Standing,
}

impl Endpoint {
    /// Returns the key under which agents can follow this endpoint of a task of `role`.
    fn listed_under(self, role: &str) -> String {
        if self.is_own { role.to_owned() } else { host_key(role, self.address) }
    }
}

/// A role or the key of a segment, and the address of one of its tasks.
type RoleAddress = (String, Ipv4Addr);

/// The identity under which filters know a task.
#[derive(Debug, Clone, PartialEq, Eq)]
struct TaskAddress {
    role: String,
    segments: Vec<String>,
    address: Ipv4Addr,
}

impl TaskAddress {
    fn entries(&self) -> impl Iterator<Item = RoleAddress> {
        let keys = segment_keys(&self.role, &self.segments).chain([self.role.clone()]);
        keys.map(|key| (key, self.address))
    }
}

#[derive(Debug)]
struct FollowedTask {
    agent: AgentId,
    /// `None` unless the task runs.
    endpoint: Option<Endpoint>,
    /// See [`Endpoints::role`].
    role: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Endpoints {
    followed: BTreeMap<TaskKey, FollowedTask>,
    by_agent: BTreeSet<(AgentId, TaskKey)>,
    /// The content of the records.
    addresses: BTreeMap<TaskKey, TaskAddress>,
    /// The number of tasks at each address. The tasks of a pod share an address.
    sharers: Budget<RoleAddress>,
    stale: BTreeSet<TaskKey>,
    /// The tasks whose records a leader must change.
    unsettled: BTreeSet<TaskKey>,
}

impl Endpoints {
    /// Indexes the records, and marks their tasks as stale.
    pub(crate) fn load(records: &Records, changes: &mut Vec<NetworkChange>) -> Self {
        let mut endpoints = Self::default();
        for value in records.copy_values(keys::TASK_ADDRESSES) {
            let Value::TaskAddress(record) = value else { continue };
            endpoints.add_record(&record, changes);
        }
        endpoints
    }

    pub(crate) fn add_record(
        &mut self,
        record: &TaskAddressRecord,
        changes: &mut Vec<NetworkChange>,
    ) {
        let task = task_of(record);
        let TaskAddressRecord { role, segments, address, .. } = record.clone();
        self.index(&task, Some(TaskAddress { role, segments, address: address.into() }), changes);
        self.mark(task);
    }

    pub(crate) fn remove_record(
        &mut self,
        record: &TaskAddressRecord,
        changes: &mut Vec<NetworkChange>,
    ) {
        let task = task_of(record);
        self.index(&task, None, changes);
        self.mark(task);
    }

    pub(crate) fn get(&self, task: &TaskKey) -> Option<Endpoint> {
        self.followed.get(task)?.endpoint
    }

    pub(crate) fn has_address(&self, task: &TaskKey) -> bool {
        self.addresses.contains_key(task)
    }

    /// Returns the role of a running task on the cluster network, or else its [`host_key`].
    pub(crate) fn role(&self, task: &TaskKey) -> Option<&str> {
        self.followed.get(task)?.role.as_deref()
    }

    /// Returns the number of tasks on the cluster network.
    pub(crate) fn address_count(&self) -> usize {
        self.addresses.len()
    }

    pub(crate) fn mark(&mut self, task: TaskKey) {
        self.stale.insert(task);
    }

    pub(crate) fn mark_unsettled(&mut self) {
        self.stale.append(&mut self.unsettled);
    }

    /// Returns whether a change of a task matters, even if no claim lists the task.
    pub(crate) fn concerns(&self, task: &TaskKey, status: Option<&TaskStatus>) -> bool {
        let container = status.and_then(|status| status.container_status.as_ref());
        self.followed.contains_key(task)
            || self.unsettled.contains(task)
            || container
                .is_some_and(|container| cluster_network(&container.network_infos).is_some())
    }

    pub(crate) fn mark_agent(&mut self, agent: &AgentId) {
        let tasks = self.by_agent.range((agent.clone(), ("".into(), "".into()))..);
        let tasks = tasks.take_while(|(found, _)| found == agent);
        self.stale.extend(tasks.map(|(_, task)| task.clone()));
    }

    pub(crate) fn mark_framework(&mut self, framework: &FrameworkId) {
        let tasks = self.followed.range((framework.clone(), TaskId::from(""))..);
        let tasks = tasks.take_while(|(task, _)| task.0 == *framework);
        self.stale.extend(tasks.map(|(task, _)| task.clone()));
    }

    /// Updates the stale tasks. Returns those whose endpoints or roles have changed.
    pub(crate) fn refresh(
        &mut self,
        records: &mut Records,
        cluster: &dyn Cluster,
        subnets: &Subnets,
        claims: &Claims,
        changes: &mut Vec<NetworkChange>,
    ) -> Vec<TaskKey> {
        let mut changed = Vec::new();
        for key in take(&mut self.stale) {
            let old = self.get(&key);
            let mut old_role = None;
            if let Some(FollowedTask { agent, role, .. }) = self.followed.remove(&key) {
                old_role = role;
                self.by_agent.remove(&(agent, key.clone()));
            }

            let mut trusted = None;
            if let Some(task) = cluster.task(&key.0, &key.1).filter(|task| !is_terminal(task.state))
            {
                let claimed = self.claimed_address(&key, &task);
                let is_followed = claimed.is_some() || claims.listing(&key).next().is_some();
                trusted = claimed.filter(|claimed| subnets.owns(task.agent, claimed.address));
                if is_followed {
                    let own = trusted.as_ref().map(|trusted| trusted.address);
                    let endpoint = endpoint(&task, own);
                    let role = endpoint.map(|endpoint| endpoint.listed_under(task.role));
                    let agent = task.agent.clone();
                    self.followed.insert(key.clone(), FollowedTask { agent, endpoint, role });
                    self.by_agent.insert((task.agent.clone(), key.clone()));
                }
            }

            self.store(records, &key, trusted, changes);
            if self.get(&key) != old || self.role(&key) != old_role.as_deref() {
                changed.push(key);
            }
        }
        changed
    }

    /// Returns the address in a task's newest status, or else the address in its record.
    fn claimed_address(&self, key: &TaskKey, task: &TaskLocation) -> Option<TaskAddress> {
        let role = task.role.to_owned();
        if let Some(network) = cluster_network(task.networks) {
            let address =
                network.ip_addresses.iter().find_map(|ip| ip.ip_address().parse().ok())?;
            return Some(TaskAddress { role, segments: network.segments.clone(), address });
        }

        // A new task may have the id of a task that has just completed.
        if task.is_described && task.state == TaskState::TaskStaging {
            return None;
        }
        Some(TaskAddress { role, ..self.addresses.get(key)?.clone() })
    }

    fn store(
        &mut self,
        records: &mut Records,
        task: &TaskKey,
        new: Option<TaskAddress>,
        changes: &mut Vec<NetworkChange>,
    ) {
        if self.addresses.get(task) == new.as_ref() {
            self.unsettled.remove(task);
            return;
        }
        if !records.is_leader() {
            self.unsettled.insert(task.clone());
            return;
        }

        self.index(task, new.clone(), changes);
        let (framework, id) = task;
        let key = keys::task_address(framework, id);
        let Some(TaskAddress { role, segments, address }) = new else {
            records.maintain(delete(key));
            return;
        };

        let record = TaskAddressRecord {
            framework_id: framework.to_string(),
            task_id: id.to_string(),
            role,
            address: address.to_bits(),
            segments,
        };
        records.maintain(put(key, "", Value::TaskAddress(record)));
    }

    fn index(
        &mut self,
        task: &TaskKey,
        new: Option<TaskAddress>,
        changes: &mut Vec<NetworkChange>,
    ) {
        let mut entries = Vec::new();
        for entry in self.addresses.remove(task).iter().flat_map(TaskAddress::entries) {
            self.sharers.release(&entry, 1);
            entries.push(entry);
        }
        if let Some(new) = new {
            for entry in new.entries() {
                self.sharers.take(&entry, 1);
                entries.push(entry);
            }
            self.addresses.insert(task.clone(), new);
        }

        for entry in entries {
            let exists = self.sharers.usage(&entry) > 0;
            let (role, address) = entry;
            changes.push(NetworkChange::RoleAddress { role, address: address.to_bits(), exists });
        }
    }
}

fn task_of(record: &TaskAddressRecord) -> TaskKey {
    (record.framework_id.as_str().into(), record.task_id.as_str().into())
}

/// Returns the endpoint of a task whose trusted address on the cluster network is `own`.
fn endpoint(task: &TaskLocation, own: Option<Ipv4Addr>) -> Option<Endpoint> {
    let is_running = match task.doubted_state.unwrap_or(task.state) {
        TaskState::TaskRunning => true,
        // Peers look each other up as soon as they start.
        TaskState::TaskStarting => own.is_some(),
        // A new leader gives all tasks this state until their agents report.
        TaskState::TaskStaging => !task.is_described,
        _ => false,
    };

    // Frameworks publish container ports for these names, even if a CNI network has the name. At
    // the host's address, such a port belongs to another program.
    let has_container_ports =
        task.networks.iter().any(|network| is_cluster_network(network.name()));
    let address = match (own, task.agent_address) {
        (Some(own), _) => own,
        (None, Some(IpAddr::V4(host))) if !has_container_ports => host,
        _ => return None,
    };

    is_running.then_some(Endpoint { address, is_own: own.is_some(), standing: task.standing })
}

fn cluster_network(networks: &[NetworkInfo]) -> Option<&NetworkInfo> {
    networks.iter().find(|network| network.name() == CLUSTER_NETWORK)
}
