//! The events of `/v2/events`.

use std::sync::Arc;

use mezzo_apps_core::{Event, Instance, Plan};
use mezzo_apps_model::{App, PathId};
use serde_json::{Value, json};

use super::task::ip_addresses;
use super::{deployment, without_nulls};

/// An event without the fields `eventType` and `timestamp`, which all events have.
pub(crate) struct Notification {
    pub(crate) kind: &'static str,
    pub(crate) audience: Audience,
    pub(crate) fields: Value,
}

/// The things that a subscriber must be allowed to view.
pub(crate) enum Audience {
    Everyone,
    App(PathId),
    Group(PathId),
    Deployment(Arc<Plan>),
    AllApps,
}

impl Notification {
    pub(crate) fn public(kind: &'static str, fields: Value) -> Self {
        Self { kind, audience: Audience::Everyone, fields }
    }

    pub(crate) fn restricted(kind: &'static str, fields: Value) -> Self {
        Self { kind, audience: Audience::AllApps, fields }
    }

    pub(crate) fn of_app(kind: &'static str, app: &PathId, fields: Value) -> Self {
        Self { kind, audience: Audience::App(app.clone()), fields }
    }
}

/// Returns the events that Marathon sends for an event of the core.
pub(crate) fn events(event: &Event) -> Vec<Notification> {
    let bare = |kind, id| Notification::of_app(kind, id, json!({ "appId": id }));
    let notification = match event {
        Event::HealthChanged(instance) => return health_changed(instance),
        Event::HealthChecksAdded(app) => return health_checks_added(app),
        Event::StatusUpdate { instance, message } => status_update(instance, message),
        Event::InstanceChanged(instance) => instance_changed(instance),
        Event::HealthCheckFailed(Instance { id, app, .. }) => {
            // Marathon sends the id of the instance as `taskId` here.
            let fields = json!({ "appId": app.id, "healthCheck": app.health_checks.first(), "taskId": id.to_string() });
            Notification::of_app("failed_health_check_event", &app.id, fields)
        }
        Event::UnhealthyKill { instance, reason } => unhealthy_kill(instance, reason),
        Event::UnknownInstanceTerminated { id, condition } => {
            let fields = json!({ "instanceId": id.to_string(), "runSpecId": id.app, "condition": condition });
            Notification::of_app("unknown_instance_terminated_event", &id.app, fields)
        }
        Event::HealthChecksRemoved(id) => bare("remove_health_check_event", id),
        Event::AppTerminated(id) => bare("app_terminated_event", id),
        Event::StepStarted(plan, index) => step("deployment_info", plan, *index),
        Event::StepSucceeded(plan, index) => step("deployment_step_success", plan, *index),
        Event::StepFailed(plan, index) => step("deployment_step_failure", plan, *index),
        Event::DeploymentSucceeded(plan) => end("deployment_success", plan, None),
        Event::DeploymentFailed(plan, reason) => end("deployment_failed", plan, Some(reason)),
    };
    vec![notification]
}

fn status_update(instance: &Instance, message: &str) -> Notification {
    let Instance { app, agent, task, .. } = instance;
    let fields = json!({
        "slaveId": agent.id.to_string(),
        "taskId": instance.task_id().to_string(),
        "taskStatus": task.state.as_str_name(),
        "message": message,
        "appId": app.id,
        "host": agent.hostname,
        "ipAddresses": ip_addresses(instance),
        "ports": task.ports,
        "version": app.version,
    });
    Notification::of_app("status_update_event", &app.id, fields)
}

fn instance_changed(instance: &Instance) -> Notification {
    let Instance { id, app, agent, .. } = instance;
    let fields = json!({
        "instanceId": id.to_string(),
        "condition": instance.condition(),
        "runSpecId": app.id,
        "agentId": agent.id.to_string(),
        "host": agent.hostname,
        "runSpecVersion": app.version,
    });
    Notification::of_app("instance_changed_event", &app.id, fields)
}

fn health_changed(Instance { id, app, task, .. }: &Instance) -> Vec<Notification> {
    let of_task = json!({
        "appId": app.id,
        "instanceId": id.to_string(),
        "version": app.version,
        "alive": task.health.healthy == Some(true),
    });
    let of_instance = json!({
        "instanceId": id.to_string(),
        "runSpecId": app.id,
        "healthy": task.health.healthy,
        "runSpecVersion": app.version,
    });
    vec![
        Notification::of_app("health_status_changed_event", &app.id, of_task),
        Notification::of_app("instance_health_changed_event", &app.id, of_instance),
    ]
}

fn health_checks_added(app: &App) -> Vec<Notification> {
    let added = app
        .health_checks
        .iter()
        .map(|check| json!({ "appId": app.id, "healthCheck": check, "version": app.version }));
    added.map(|fields| Notification::of_app("add_health_check_event", &app.id, fields)).collect()
}

fn unhealthy_kill(instance: &Instance, reason: &str) -> Notification {
    let Instance { id, app, agent, .. } = instance;
    let fields = json!({
        "appId": app.id,
        "taskId": instance.task_id().to_string(),
        "instanceId": id.to_string(),
        "version": app.version,
        "reason": reason,
        "host": agent.hostname,
        "slaveId": agent.id.to_string(),
    });
    Notification::of_app("unhealthy_instance_kill_event", &app.id, fields)
}

fn step(kind: &'static str, plan: &Arc<Plan>, index: usize) -> Notification {
    let current = deployment::step(plan, plan.steps.get(index).map_or(&[], Vec::as_slice));
    let fields = json!({ "plan": deployment::plan(plan), "currentStep": current });
    Notification { kind, audience: Audience::Deployment(Arc::clone(plan)), fields }
}

fn end(kind: &'static str, plan: &Arc<Plan>, reason: Option<&str>) -> Notification {
    let fields = without_nulls(
        json!({ "id": plan.id.to_string(), "plan": deployment::plan(plan), "reason": reason }),
    );
    Notification { kind, audience: Audience::Deployment(Arc::clone(plan)), fields }
}
