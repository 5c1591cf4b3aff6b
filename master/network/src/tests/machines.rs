//! A stand-in for the core's agents and tasks.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use mezzo_master_core::{AgentIdentity, Standing, TaskLocation, ViewChange};
use mezzo_proto::v1::{self, NetworkInfo, TaskState};
use mezzo_types::{AgentId, FrameworkId, Resources, TaskId};

use crate::Cluster;

#[derive(Clone, Default)]
pub(super) struct Machines {
    pub(super) agents: BTreeMap<AgentId, Agent>,
    pub(super) tasks: BTreeMap<TaskId, Task>,
}

#[derive(Clone)]
pub(super) struct Agent {
    pub(super) hostname: String,
    pub(super) address: Ipv4Addr,
    pub(super) port: u16,
    pub(super) is_connected: bool,
    pub(super) is_suspect: bool,
    pub(super) is_unreachable: bool,
}

impl Agent {
    pub(super) fn on(host: u8) -> Self {
        let address = Ipv4Addr::new(192, 0, 2, host);
        Self {
            hostname: format!("m{host}"),
            address,
            port: 5051,
            is_connected: true,
            is_suspect: false,
            is_unreachable: false,
        }
    }

    pub(super) fn silent_on(host: u8) -> Self {
        Self { is_connected: false, is_suspect: true, ..Self::on(host) }
    }
}

#[derive(Clone)]
pub(super) struct Task {
    agent: AgentId,
    state: TaskState,
    pub(super) networks: Vec<NetworkInfo>,
    is_described: bool,
    resources: Resources,
}

impl Task {
    pub(super) fn on_host(agent: &str) -> Self {
        let state = TaskState::TaskRunning;
        let resources = Resources::default();
        Self { agent: agent.into(), state, networks: Vec::new(), is_described: true, resources }
    }

    pub(super) fn with_port(self, port: u16) -> Self {
        Self { resources: format!("ports:[{port}-{port}]").parse().unwrap(), ..self }
    }

    pub(super) fn at(agent: &str, address: &str) -> Self {
        let addresses = format!(r#"[{{"ip_address":"fd00::2"}},{{"ip_address":"{address}"}}]"#);
        let network = format!(r#"{{"name":"cluster","ip_addresses":{addresses}}}"#);
        let networks = vec![mezzo_proto::json::from_slice(network.as_bytes()).unwrap()];
        Self { networks, ..Self::on_host(agent) }
    }

    pub(super) fn in_segments(mut self, segments: &[&str]) -> Self {
        self.networks[0].segments = segments.iter().map(|&name| name.to_owned()).collect();
        self
    }

    pub(super) fn in_state(self, state: TaskState) -> Self {
        Self { state, ..self }
    }

    pub(super) fn to_view(&self, framework: &str, id: &str) -> ViewChange {
        let container =
            v1::ContainerStatus { network_infos: self.networks.clone(), ..Default::default() };
        ViewChange::Task(v1::Task {
            name: id.to_owned(),
            framework_id: FrameworkId::from(framework).into(),
            task_id: TaskId::from(id).into(),
            statuses: vec![v1::TaskStatus {
                container_status: Some(container),
                ..Default::default()
            }],
            ..v1::Task::default()
        })
    }
}

impl Machines {
    /// Keeps only the facts that a new leader has in its registry, and the suspicions that it would
    /// soon have again.
    pub(super) fn forget_reports(&mut self) {
        for agent in self.agents.values_mut() {
            agent.is_connected = false;
        }
        for task in self.tasks.values_mut() {
            task.state = TaskState::TaskStaging;
            task.networks.clear();
            task.is_described = false;
        }
    }
}

impl Cluster for Machines {
    fn agent(&self, id: &AgentId) -> Option<AgentIdentity<'_>> {
        let (id, agent) = self.agents.get_key_value(id)?;
        Some(AgentIdentity {
            id,
            principal: Some("agent"),
            hostname: &agent.hostname,
            port: agent.port,
            address: Some(agent.address.into()),
            peer: Some(agent.address.into()),
            is_connected: agent.is_connected,
            is_suspect: agent.is_suspect,
            is_unreachable: agent.is_unreachable,
        })
    }

    fn agents(&self) -> Vec<AgentIdentity<'_>> {
        self.agents.keys().filter_map(|id| self.agent(id)).collect()
    }

    fn task(&self, _: &FrameworkId, id: &TaskId) -> Option<TaskLocation<'_>> {
        let task = self.tasks.get(id)?;
        let agent = self.agents.get(&task.agent)?;
        Some(TaskLocation {
            state: task.state,
            standing: if agent.is_suspect { Standing::Unconfirmed } else { Standing::Confirmed },
            doubted_state: agent.is_suspect.then_some(task.state),
            is_described: task.is_described,
            agent: &task.agent,
            agent_address: Some(agent.address.into()),
            networks: &task.networks,
            resources: &task.resources,
            role: "shop",
        })
    }

    fn tasks_on(&self, agent: &AgentId) -> Vec<(FrameworkId, TaskId)> {
        let own = self.tasks.iter().filter(|(_, task)| task.agent == *agent);
        own.map(|(id, _)| (super::APPS.into(), id.clone())).collect()
    }
}
