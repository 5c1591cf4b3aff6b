//! The status of a pod.
//!
//! Unlike in Marathon, `terminationHistory` has only the last failure, and `status_update_event` is
//! sent for the instance, not for each container. As in Marathon, the lists of apps and tasks omit
//! pods.

use std::net::IpAddr;

use mezzo_access::Caller;
use mezzo_apps_core::{ContainerTask, Failure, Health, Instance, InstanceId};
use mezzo_apps_model::{App, PathId, PodContainer, PodResources, Stored, Timestamp};
use mezzo_free_text::Values;
use mezzo_sdk::is_terminal;
use mezzo_sdk::v1::TaskState;
use serde::Serialize;
use serde_json::Value;

use super::Embeds;
use super::task::LocalVolume;
use crate::api::Permissions;
use crate::json::EmptyList;
use crate::leader::State;

/// An entry of `/v2/pods/::status`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PodStatus<'a> {
    id: &'a PathId,
    spec: Value,
    status: PodPhase,
    instances: Vec<PodInstanceStatus<'a>>,
    termination_history: Vec<TerminatedInstance<'a>>,
    #[serde(flatten)]
    times: StatusTimes,
}

impl<'a> PodStatus<'a> {
    pub(crate) fn new(state: &'a State, caller: &Caller, pod: &'a App, embeds: Embeds) -> Self {
        let core = &state.core;
        let values = caller.values([&pod.id]);
        let instances = Vec::from_iter(core.instances(&pod.id).chain(core.reservations(&pod.id)));
        let ready = instances.iter().filter(|instance| instance.is_ready()).count();
        let wanted = core.autoscaled_count(&pod.id).unwrap_or(pod.instances);
        let since = instances.iter().copied().map(last_change).fold(pod.version, Ord::max);
        let last_failure =
            core.last_failure(&pod.id).map(|last| TerminatedInstance::new(last, values));

        Self {
            id: &pod.id,
            spec: values.of(pod).to_pod_json(embeds.mezzo),
            status: if ready >= wanted as usize { PodPhase::Stable } else { PodPhase::Degraded },
            instances: instances
                .into_iter()
                .map(|instance| PodInstanceStatus::new(instance, values))
                .collect(),
            termination_history: Vec::from_iter(last_failure),
            times: StatusTimes::new(since),
        }
    }
}

/// The status of one instance of a pod.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PodInstanceStatus<'a> {
    id: &'a InstanceId,
    status: PodPhase,
    conditions: EmptyList,
    agent_hostname: &'a str,
    agent_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    agent_region: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    agent_zone: Option<&'a str>,
    resources: PodResources,
    networks: [PodNetwork<'a>; 1],
    containers: Vec<ContainerStatus<'a>>,
    spec_reference: String,
    local_volumes: Vec<LocalVolume<'a>>,
    role: &'a str,
    #[serde(flatten)]
    times: StatusTimes,
}

impl<'a> PodInstanceStatus<'a> {
    pub(crate) fn new(instance: &'a Instance, values: Values) -> Self {
        let Instance { id, app, agent, task, .. } = instance;
        let network_name = app.networks.first().and_then(|network| network.name.as_deref());
        let containers =
            std::iter::zip(&app.containers, &task.containers).map(|(definition, container)| {
                ContainerStatus::new(instance, definition, container, values)
            });

        Self {
            id,
            status: PodPhase::of(instance),
            conditions: [],
            agent_hostname: &agent.hostname,
            agent_id: agent.id.as_str(),
            agent_region: agent.region.as_deref(),
            agent_zone: agent.zone.as_deref(),
            resources: app.instance_resources(),
            networks: [PodNetwork { name: network_name, addresses: &task.addresses }],
            containers: containers.collect(),
            spec_reference: format!("/v2/pods{}::versions/{}", app.id, app.version),
            local_volumes: LocalVolume::list(instance),
            role: &app.role,
            times: StatusTimes::new(last_change(instance)),
        }
    }
}

/// The overall state of a pod or an instance.
#[derive(Serialize)]
#[serde(rename_all = "UPPERCASE")]
enum PodPhase {
    Staging,
    Stable,
    Degraded,
    Terminal,
}

impl PodPhase {
    fn of(instance: &Instance) -> Self {
        match instance.task.state {
            _ if instance.is_ready() => Self::Stable,
            _ if instance.task.stopping => Self::Terminal,
            TaskState::TaskStaging | TaskState::TaskStarting => Self::Staging,
            TaskState::TaskRunning | TaskState::TaskUnreachable => Self::Degraded,
            _ => Self::Terminal,
        }
    }
}

/// All addresses of an instance, under the name of its first network.
#[derive(Serialize)]
struct PodNetwork<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
    addresses: &'a [IpAddr],
}

/// The status of one container of an instance.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ContainerStatus<'a> {
    name: &'a str,
    status: &'static str,
    conditions: Vec<ContainerCondition>,
    container_id: String,
    endpoints: Vec<EndpointStatus<'a>>,
    resources: &'a PodResources,
    #[serde(skip_serializing_if = "Option::is_none")]
    termination: Option<Termination>,
    #[serde(flatten)]
    times: StatusTimes,
}

impl<'a> ContainerStatus<'a> {
    fn new(
        instance: &Instance,
        definition: &'a PodContainer,
        container: &'a ContainerTask,
        values: Values,
    ) -> Self {
        let ContainerTask { name, task, since, message, .. } = container;
        let message = values.of_message(message);
        Self {
            name,
            status: task.state.as_str_name(),
            conditions: Vec::from_iter(ContainerCondition::healthy(&task.health)),
            container_id: instance.container_id(container).to_string(),
            endpoints: EndpointStatus::list(instance, definition, &task.health),
            resources: &definition.resources,
            termination: is_terminal(task.state).then_some(Termination { message }),
            times: StatusTimes::new(*since),
        }
    }
}

/// A named property of a container.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ContainerCondition {
    name: &'static str,
    value: String,
    last_changed: Option<Timestamp>,
    last_updated: Option<Timestamp>,
}

impl ContainerCondition {
    /// Returns `None` while the health is unknown.
    fn healthy(health: &Health) -> Option<Self> {
        let value = health.healthy?.to_string();
        let time = health.last_success.max(health.last_failure);
        Some(Self { name: "healthy", value, last_changed: time, last_updated: time })
    }
}

/// A port of a container.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct EndpointStatus<'a> {
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    allocated_host_port: Option<u16>,
    /// Set only for the endpoint that the health check uses.
    #[serde(skip_serializing_if = "Option::is_none")]
    healthy: Option<bool>,
}

impl<'a> EndpointStatus<'a> {
    fn list(instance: &Instance, definition: &'a PodContainer, health: &Health) -> Vec<Self> {
        let ports = instance.app.assigned_ports(&instance.task.ports);
        let health_check = definition.health_check.as_ref();
        let probe = health_check.and_then(|check| check.http.as_ref().or(check.tcp.as_ref()));

        let statuses = definition.endpoints.iter().map(|endpoint| {
            let port = ports.iter().find(|port| port.name == Some(&endpoint.name));
            let is_checked = probe.is_some_and(|probe| probe.endpoint == endpoint.name);
            Self {
                name: &endpoint.name,
                allocated_host_port: port.and_then(|port| port.host_port),
                healthy: if is_checked { health.healthy } else { None },
            }
        });
        statuses.collect()
    }
}

/// An entry of `terminationHistory`. The scheduler keeps only the last failure, without the time of
/// its start.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TerminatedInstance<'a> {
    #[serde(rename = "instanceID")]
    instance_id: Option<InstanceId>,
    started_at: Timestamp,
    terminated_at: Timestamp,
    message: String,
    containers: [TerminatedContainer<'a>; 1],
}

impl<'a> TerminatedInstance<'a> {
    fn new(failure: &'a Failure, values: Values) -> Self {
        let Failure { task_id, state, time, .. } = failure;
        let message = values.of_message(failure.marathon_message());
        let container = TerminatedContainer {
            container_id: task_id,
            last_known_state: state.as_str_name(),
            termination: Termination { message: message.clone() },
        };

        Self {
            instance_id: InstanceId::parse(task_id),
            started_at: *time,
            terminated_at: *time,
            message,
            containers: [container],
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TerminatedContainer<'a> {
    container_id: &'a str,
    last_known_state: &'static str,
    termination: Termination,
}

/// The reason why a container ended.
#[derive(Serialize)]
struct Termination {
    message: String,
}

/// Marathon's three times of a status. The scheduler knows only the time of the last change.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct StatusTimes {
    status_since: Timestamp,
    last_updated: Timestamp,
    last_changed: Timestamp,
}

impl StatusTimes {
    fn new(time: Timestamp) -> Self {
        Self { status_since: time, last_updated: time, last_changed: time }
    }
}

fn last_change(Instance { task, .. }: &Instance) -> Timestamp {
    task.containers.iter().map(|container| container.since).fold(task.staged_at, Ord::max)
}
