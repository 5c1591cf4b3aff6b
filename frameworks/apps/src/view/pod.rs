//! The status of a pod.

use mezzo_apps_core::{ContainerTask, Failure, Instance, InstanceId};
use mezzo_apps_model::{App, PodContainer, Stored, Timestamp};
use mezzo_sdk::is_terminal;
use mezzo_sdk::v1::TaskState;
use serde_json::{Value, json};

use super::task::volumes;
use super::without_nulls;
use crate::leader::State;

pub(crate) fn pod_status(state: &State, pod: &App) -> Value {
    let core = &state.core;
    let instances = Vec::from_iter(core.instances(&pod.id).chain(core.reservations(&pod.id)));
    let ready = instances.iter().filter(|instance| instance.is_ready()).count();
    let wanted = core.autoscaled_count(&pod.id).unwrap_or(pod.instances);
    let since = instances.iter().copied().map(last_change).fold(pod.version, Ord::max);
    let fields = json!({
        "id": pod.id,
        "spec": pod.to_pod_json(false),
        "status": if ready >= wanted as usize { "STABLE" } else { "DEGRADED" },
        "instances": Value::from_iter(instances.into_iter().map(pod_instance)),
        "terminationHistory": Value::from_iter(core.last_failure(&pod.id).map(termination)),
    });
    with_times(fields, since)
}

pub(crate) fn pod_instance(instance: &Instance) -> Value {
    let Instance { id, app, agent, task, .. } = instance;
    let status = match task.state {
        _ if instance.is_ready() => "STABLE",
        _ if task.stopping => "TERMINAL",
        TaskState::TaskStaging | TaskState::TaskStarting => "STAGING",
        TaskState::TaskRunning | TaskState::TaskUnreachable => "DEGRADED",
        _ => "TERMINAL",
    };
    let network = json!({ "name": app.networks.first().map(|network| &network.name), "addresses": task.addresses });
    let containers = app.containers.iter().zip(&task.containers);
    let fields = json!({
        "id": id.to_string(),
        "status": status,
        "conditions": [],
        "agentHostname": agent.hostname,
        "agentId": agent.id.to_string(),
        "agentRegion": agent.region,
        "agentZone": agent.zone,
        "resources": app.instance_resources(),
        "networks": [without_nulls(network)],
        "containers": Value::from_iter(containers.map(|(definition, task)| container(instance, definition, task))),
        "specReference": format!("/v2/pods{}::versions/{}", app.id, app.version),
        "localVolumes": volumes(instance),
        "role": app.role,
    });
    with_times(fields, last_change(instance))
}

fn container(instance: &Instance, definition: &PodContainer, container: &ContainerTask) -> Value {
    let ContainerTask { name, task, since, message, .. } = container;
    let ports = instance.app.assigned_ports(&instance.task.ports);
    let checked = definition
        .health_check
        .as_ref()
        .and_then(|check| check.http.as_ref().or(check.tcp.as_ref()));
    let endpoints = definition.endpoints.iter().map(|endpoint| {
        without_nulls(json!({
            "name": endpoint.name,
            "allocatedHostPort": ports.iter().find(|port| port.name == Some(&endpoint.name)).map(|port| port.host_port),
            "healthy": checked.filter(|check| check.endpoint == endpoint.name).and(task.health.healthy),
        }))
    });
    let condition = task.health.healthy.map(|healthy| {
        let time = task.health.last_success.max(task.health.last_failure);
        json!({ "name": "healthy", "value": healthy.to_string(), "lastChanged": time, "lastUpdated": time })
    });
    let fields = json!({
        "name": name,
        "status": task.state.as_str_name(),
        "conditions": Value::from_iter(condition),
        "containerId": instance.container_id(container).to_string(),
        "endpoints": Value::from_iter(endpoints),
        "resources": definition.resources,
        "termination": is_terminal(task.state).then(|| json!({ "message": message })),
    });
    with_times(fields, *since)
}

/// The scheduler keeps only the last failure, without the time of its start.
fn termination(Failure { task_id, state, message, time, .. }: &Failure) -> Value {
    json!({
        "instanceID": InstanceId::parse(task_id),
        "startedAt": time,
        "terminatedAt": time,
        "message": message,
        "containers": [{ "containerId": task_id, "lastKnownState": state.as_str_name(), "termination": { "message": message } }],
    })
}

fn last_change(Instance { task, .. }: &Instance) -> Timestamp {
    task.containers.iter().map(|container| container.since).fold(task.staged_at, Ord::max)
}

fn with_times(mut status: Value, time: Timestamp) -> Value {
    for key in ["statusSince", "lastUpdated", "lastChanged"] {
        status[key] = json!(time);
    }
    without_nulls(status)
}
