//! The host ports of the tasks that have outlived the masters.
//!
//! Agents keep the backends that a restored master lacks. They must drop a backend when its task
//! ends, because another role may get the port. A restored leader therefore lists these ports like
//! the addresses of a role, under the [`host_key`] of their role and host.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::net::{IpAddr, Ipv4Addr};

use mezzo_master_core::ViewChange;
use mezzo_types::{AgentId, is_terminal};

use crate::cluster::TaskKey;
use crate::{Cluster, NetworkChange};

/// Maximum number of listed ports of a task. A task with a whole range serves few of its ports.
const TASK_PORTS_MAX: usize = 256;

/// Returns the key of the ports that the tasks of `role` hold on `host`. A segment with the same
/// key does no harm, because no task's address is as low as a port.
pub(crate) fn host_key(role: &str, host: Ipv4Addr) -> String {
    format!("{role} {host}")
}

#[derive(Debug, PartialEq, Eq)]
struct Holding {
    key: String,
    ports: Vec<u32>,
}

impl Holding {
    /// Returns `None` if the task has ended, or holds no port.
    fn of(cluster: &dyn Cluster, (framework, id): &TaskKey) -> Option<Self> {
        let task = cluster.task(framework, id).filter(|task| !is_terminal(task.state))?;
        let Some(IpAddr::V4(host)) = task.agent_address else { return None };

        let all = task.resources.ports();
        let ports = all.values().take(TASK_PORTS_MAX).filter_map(|port| u16::try_from(port).ok());
        let ports = Vec::from_iter(ports.map(u32::from));
        (!ports.is_empty()).then(|| Self { key: host_key(task.role, host), ports })
    }

    fn changes(&self, exists: bool) -> impl Iterator<Item = NetworkChange> {
        self.ports.iter().map(move |&address| NetworkChange::RoleAddress {
            role: self.key.clone(),
            address,
            exists,
        })
    }
}

/// The tasks that each agent has had at its first report to this leader. Later tasks are no
/// backends from before the restore.
#[derive(Debug, Default)]
pub(crate) struct HostPorts {
    agents: BTreeSet<AgentId>,
    holdings: BTreeMap<TaskKey, Holding>,
    stale: BTreeSet<TaskKey>,
}

impl HostPorts {
    /// Lists the ports of an agent that has reported its tasks.
    pub(crate) fn add_agent(
        &mut self,
        cluster: &dyn Cluster,
        agent: &AgentId,
        changes: &mut Vec<NetworkChange>,
    ) {
        if !self.agents.insert(agent.clone()) {
            return;
        }

        for task in cluster.tasks_on(agent) {
            if let Some(holding) = Holding::of(cluster, &task) {
                changes.extend(holding.changes(true));
                self.holdings.insert(task, holding);
            }
        }
    }

    /// Forgets an agent that has left the cluster.
    pub(crate) fn remove_agent(&mut self, agent: &AgentId) {
        if self.agents.remove(agent) {
            self.stale.extend(self.holdings.keys().cloned());
        }
    }

    /// Marks the tasks that may have ended.
    pub(crate) fn observe(&mut self, change: &ViewChange) {
        if self.holdings.is_empty() {
            return;
        }

        let task: TaskKey = match change {
            ViewChange::FrameworkCompleted { id, .. } => {
                self.stale.extend(self.holdings.keys().filter(|task| task.0 == *id).cloned());
                return;
            }
            ViewChange::Task(task) => ((&task.framework_id).into(), (&task.task_id).into()),
            ViewChange::TaskDelta(delta) => (delta.framework.clone(), delta.task.clone()),
            ViewChange::TaskCompleted(framework, task) => (framework.clone(), task.clone()),
            _ => return,
        };
        if self.holdings.contains_key(&task) {
            self.stale.insert(task);
        }
    }

    /// Removes the ports of the marked tasks that have ended.
    pub(crate) fn refresh(&mut self, cluster: &dyn Cluster, changes: &mut Vec<NetworkChange>) {
        for task in take(&mut self.stale) {
            if self.holdings.get(&task) != Holding::of(cluster, &task).as_ref()
                && let Some(ended) = self.holdings.remove(&task)
            {
                changes.extend(ended.changes(false));
            }
        }
    }
}
