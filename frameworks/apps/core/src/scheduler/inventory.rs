//! Finds the tasks and volumes that the records lack, in status updates and in the master's state.

use std::collections::BTreeMap;
use std::sync::Arc;

use mezzo_apps_volumes::{FoundVolume, Strays};
use mezzo_instances::{Location, Recovery, has_ended};
use mezzo_proto::v1::master::response::GetState;
use mezzo_proto::v1::{self, TaskStatus};
use mezzo_toolkit::AgentProfile;
use mezzo_types::{AgentId, Resource, Resources, TaskId};

use super::Scheduler;
use crate::offer::found_volumes;
use crate::{Goal, InstanceId};

/// The master's records of the tasks and the executor of one stray.
#[derive(Default)]
struct StrayListing {
    tasks: Vec<TaskId>,
    agent: Option<AgentProfile>,
    ports: Vec<u16>,
    resources: Resources,
}

impl StrayListing {
    fn add(&mut self, resources: &[v1::Resource], discovery: Option<&v1::DiscoveryInfo>) {
        self.resources += Resources::from_iter(resources.iter().flat_map(Resource::from_proto));
        self.ports.extend(discovery.into_iter().flat_map(host_ports));
    }
}

impl Scheduler {
    /// Returns whether an unknown task may be newer than the records, and must therefore keep
    /// running.
    pub(super) fn is_stray(&self, id: &InstanceId, task: &TaskId) -> bool {
        let stored = self.workloads.instance(id).map(|instance| instance.task.incarnation);
        let stored = stored.or(self.volumes.left_by(id).map(|kept| kept.former().incarnation));
        let stored = stored.or(self.cluster.last_restore.abandoned(id));
        let incarnation = InstanceId::split_task(task).map(|(_, incarnation)| incarnation);
        let is_removed = stored.is_none() && self.cluster.engine.deletion(&id.into()).is_some();
        self.cluster.may_lack(id) && incarnation > stored && !is_removed
    }

    pub(super) fn take_inventory(&mut self, state: GetState) {
        let Some(framework) = self.framework_id().cloned() else { return };
        let listed = state.get_agents.unwrap_or_default();
        self.cluster.has_all_agents =
            listed.recovered_agents.is_empty() && listed.unreachable_agents.is_empty();

        let mut agents = BTreeMap::new();
        for agent in listed.agents {
            if let Some(profile) = self.profile_of(agent.agent_info) {
                self.keep_unknown_volumes(&profile, &agent.total_resources);
                agents.insert(profile.id.clone(), profile);
            }
        }
        let Scheduler { round, cluster, .. } = self;
        if cluster.last_restore.lacks_agents()
            && cluster.has_all_agents
            && cluster.engine.search.recovery(round.now) != Recovery::JustBegun
        {
            cluster.last_restore.note_all_agents(&mut round.store);
            round.wakeups.all_waiting = true;
            self.review_demands();
            self.sets.retry();
        }

        let mut by_agent = Strays::new(agents.keys().cloned());
        let mut strays: BTreeMap<InstanceId, StrayListing> = BTreeMap::new();
        let mut given_up: BTreeMap<AgentId, Vec<InstanceId>> = BTreeMap::new();
        for task in state.get_tasks.unwrap_or_default().tasks {
            if framework != *task.framework_id.value {
                continue;
            }
            let Some(id) = InstanceId::parse(&task.task_id.value) else { continue };

            let is_stray = self.is_stray(&id, &TaskId::from(&task.task_id));
            let is_awaited = self.workloads.instance(&id).is_some_and(|stored| !stored.confirmed);
            if is_stray || is_awaited {
                self.update(latest_status(&task));
            }
            if has_ended(task.state()) {
                continue;
            }

            // A replaced instance is forgotten as soon as it becomes unreachable.
            if self.workloads.instance(&id).is_none_or(|stored| stored.goal == Goal::Replaced) {
                given_up.entry(AgentId::from(&task.agent_id)).or_default().push(id.clone());
            }
            if is_stray {
                by_agent.add(AgentId::from(&task.agent_id), TaskId::from(&task.task_id));
                let listing = strays.entry(id).or_default();
                listing.tasks.push(TaskId::from(&task.task_id));
                listing.agent = agents.get(&AgentId::from(&task.agent_id)).cloned();
                listing.add(&task.resources, task.discovery.as_ref());
            }
        }

        self.set_strays(by_agent);
        for agent in agents.keys() {
            let given_up = given_up.remove(agent).unwrap_or_default();
            self.volumes.note_inventory(agent, &given_up);
        }

        // The ports and volumes of a pod belong to its executor.
        for executor in state.get_executors.unwrap_or_default().executors {
            let info = executor.executor_info;
            let name = info.executor_id.value.trim_start_matches("marathon-");
            if info.framework_id.is_some_and(|id| framework == *id.value)
                && let Some(listing) = InstanceId::parse(name).and_then(|id| strays.get_mut(&id))
            {
                listing.add(&info.resources, info.discovery.as_ref());
            }
        }

        if self.cluster.has_all_agents && strays.is_empty() {
            self.end_holds_after_total_loss(&agents.keys().collect());
        }

        for (id, StrayListing { tasks, agent, ports, resources }) in strays {
            let Some(agent) = agent else { continue };
            let location = Arc::new(Location { agent, ports, resources });
            for task in &tasks {
                self.cluster.engine.holds.locate_stray(&id.app, task, location.clone());
            }
            self.round.changed_endpoints.insert(id.app);
        }

        self.round.readings.inventory = false;
        // A task that the master does not list has usually ended, and its last update was lost with
        // the backup.
        self.cluster.engine.reconcile_strays(self.round.now, |stray| stray.location.is_none());
    }

    /// Asks again for the offers that the former strays may have made useless.
    fn set_strays(&mut self, strays: Strays) {
        if self.volumes.set_strays(strays) {
            for (need, _) in self.queue.iter().filter(|(need, _)| need.app.has_mounts()) {
                self.round.wakeups.add_role(&need.app.role);
            }
        }
    }

    /// Describes an agent. Only offers have its IP address, so that comes from a stored instance if
    /// possible.
    fn profile_of(&self, info: v1::AgentInfo) -> Option<AgentProfile> {
        let mut profile = AgentProfile::of_info(info)?;
        let neighbours = self.cluster.agents.instances(&profile.id);
        let stored = neighbours.iter().find_map(|id| self.workloads.instance(id)?.agent.ip);
        profile.ip = stored.or(profile.ip);
        Some(profile)
    }

    /// Records the volumes that the records lack, so that their apps do not start on empty volumes.
    fn keep_unknown_volumes(&mut self, agent: &AgentProfile, resources: &[v1::Resource]) {
        let resources = Vec::from_iter(resources.iter().flat_map(Resource::from_proto));
        let mut found = found_volumes(resources.iter(), &self.cluster.engine);

        // The scheduler has given up any other instance by itself.
        let may_lack = |id: InstanceId| {
            self.cluster.may_lack(&id)
                && self.workloads.instance(&id).is_none()
                && self.cluster.engine.deletion(&(&id).into()).is_none()
        };
        found.retain(|FoundVolume { id, .. }| {
            self.volumes.get(id).is_some() || id.instance().is_none_or(may_lack)
        });

        let engine = &self.cluster.engine;
        self.volumes.observe(agent, &found, |id| engine.deletion(&id.into()).is_none());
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
