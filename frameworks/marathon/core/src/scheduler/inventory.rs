//! Finds the tasks and volumes that the records lack, in status updates and in the master's state.

use std::collections::BTreeMap;

use mezzo_proto::v1::master::response::GetState;
use mezzo_proto::v1::{self, TaskStatus};
use mezzo_toolkit::{AgentProfile, OwnedVolume};
use mezzo_types::{AgentId, Resource, TaskId};

use super::Scheduler;
use crate::InstanceId;
use crate::instance::VolumeState;
use crate::kept::Kept;

impl Scheduler {
    /// Returns whether an unknown task may be newer than the records, and must therefore keep running.
    pub(super) fn is_stray(&self, id: &InstanceId, task: &TaskId) -> bool {
        let stored = self.workloads.instance(id).map(|instance| instance.task.incarnation);
        let stored = stored.or(self.cx.kept.get(id).map(|kept| kept.incarnation));
        let incarnation = InstanceId::split_task(task).map(|(_, incarnation)| incarnation);
        self.cx.holds.may_lack(id) && incarnation > stored && !self.cx.releases.contains(id)
    }

    /// Holds the app of a live task for which [`is_stray`](Self::is_stray) is true.
    pub(super) fn record_stray(&mut self, id: &InstanceId, status: &TaskStatus) {
        let stray = self.cx.holds.entry(&id.app).strays.entry(id.clone()).or_default();
        let is_new = stray.statuses.insert(TaskId::from(&status.task_id), status.clone()).is_none();
        self.cx.needs_inventory |= is_new;
    }

    pub(super) fn take_inventory(&mut self, state: GetState) {
        let Some(framework) = self.framework_id().cloned() else { return };
        let mut agents = BTreeMap::new();
        for agent in state.get_agents.unwrap_or_default().agents {
            if let Some(profile) = self.profile_of(agent.agent_info) {
                self.keep_unknown_volumes(&profile, &agent.total_resources);
                agents.insert(profile.id.clone(), profile);
            }
        }
        let mut ports_of_pods = BTreeMap::new();
        for executor in state.get_executors.unwrap_or_default().executors {
            let info = executor.executor_info;
            if info.framework_id.is_some_and(|id| framework == *id.value)
                && let (Some(id), Some(discovery)) =
                    (InstanceId::parse(&info.executor_id.value), info.discovery)
            {
                ports_of_pods.insert(id, host_ports(&discovery));
            }
        }
        for task in state.get_tasks.unwrap_or_default().tasks {
            let id = InstanceId::parse(&task.task_id.value);
            let Some(id) = id.filter(|_| framework == *task.framework_id.value) else { continue };
            let is_stray = self.is_stray(&id, &TaskId::from(&task.task_id));
            let is_awaited = self.workloads.instance(&id).is_some_and(|stored| !stored.confirmed);
            if is_stray || is_awaited {
                self.update(latest_status(&task));
            }
            if self.cx.holds.contains(&id.app)
                && let Some(stray) = self.cx.holds.entry(&id.app).strays.get_mut(&id)
                && let Some(agent) = agents.get(&AgentId::from(&task.agent_id))
            {
                let ports = task.discovery.as_ref().map(host_ports);
                let ports = ports.or(ports_of_pods.get(&id).cloned()).unwrap_or_default();
                stray.location = Some((agent.clone(), ports));
                self.cx.changed_endpoints.insert(id.app);
            }
        }
        self.cx.needs_inventory = false;
        self.ask_about_unlisted_strays();
    }

    /// Describes an agent. Only offers have its IP address, so that comes from a stored instance if possible.
    fn profile_of(&self, info: v1::AgentInfo) -> Option<AgentProfile> {
        let mut profile = AgentProfile::of_info(info)?;
        let neighbours = self.cx.agents.instances(&profile.id);
        let stored = neighbours.iter().find_map(|id| self.workloads.instance(id)?.agent.ip);
        profile.ip = stored.or(profile.ip);
        Some(profile)
    }

    /// Keeps the volumes of unknown instances, so that their apps do not start on empty volumes.
    fn keep_unknown_volumes(&mut self, agent: &AgentProfile, resources: &[v1::Resource]) {
        let (Some([framework, _]), cx) = (&self.framework_ids, &mut self.cx) else { return };
        let mut found: BTreeMap<InstanceId, Kept> = BTreeMap::new();
        for resource in resources.iter().flat_map(Resource::from_proto) {
            let Some((owner, disk)) = OwnedVolume::of(&resource, framework) else { continue };
            let Some(id) = InstanceId::parse(owner) else { continue };
            let is_known = self.workloads.instance(&id).is_some()
                || cx.kept.get(&id).is_some()
                || cx.releases.contains(&id);
            if cx.holds.may_lack(&id) && !is_known {
                let kept = found.entry(id.clone()).or_insert_with(|| Kept {
                    index: id.first_index().unwrap_or(0),
                    instance: id,
                    role: resource.reservation_role().unwrap_or_default().to_owned(),
                    agent: agent.clone(),
                    disks: Vec::new(),
                    volume_state: VolumeState::Used,
                    incarnation: 0,
                });
                kept.disks.push(disk);
            }
        }
        for kept in found.into_values() {
            cx.kept.keep(kept, &mut cx.store);
        }
    }

    /// A task that the master does not list has usually ended, and its last update was lost with the backup.
    fn ask_about_unlisted_strays(&mut self) {
        let cx = &mut self.cx;
        let strays = cx.holds.iter().flat_map(|(_, hold)| hold.strays.values());
        for stray in strays.filter(|stray| stray.location.is_none()) {
            for (task, status) in &stray.statuses {
                if let Some(agent) = &status.agent_id {
                    cx.reconciliation.insert(cx.now, (task.clone(), agent.into()));
                }
            }
        }
    }
}

/// Returns the status with which the master would answer RECONCILE.
fn latest_status(task: &v1::Task) -> TaskStatus {
    TaskStatus {
        task_id: task.task_id.clone(),
        agent_id: Some(task.agent_id.clone()),
        state: task.state,
        uuid: None,
        reason: None,
        ..task.statuses.last().cloned().unwrap_or_default()
    }
}

/// Returns the host ports of a task, in the order of its definition.
fn host_ports(discovery: &v1::DiscoveryInfo) -> Vec<u16> {
    let is_on_host = |port: &&v1::Port| {
        let mut labels = port.labels.iter().flat_map(|labels| &labels.labels);
        !labels.any(|label| label.key == "network-scope" && label.value() == "container")
    };
    let ports = discovery.ports.iter().flat_map(|ports| &ports.ports).filter(is_on_host);
    let mut numbers = Vec::from_iter(ports.filter_map(|port| u16::try_from(port.number).ok()));
    // A port has an entry for each of its protocols.
    numbers.dedup();
    numbers
}
