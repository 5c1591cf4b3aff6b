//! Translates the core's events into Marathon's events.

use std::sync::Arc;

use mezzo_apps_core::{Event, Instance, Plan};
use mezzo_apps_model::{App, HealthCheck};
use mezzo_free_text::Values;

use super::{Notification, StepProgress};
use crate::view::deployment;
use crate::view::task::IpAddress;

/// Returns the events that Marathon sends for an event of the core.
pub(crate) fn events(event: Event) -> Vec<Notification> {
    let notification = match event {
        Event::StatusUpdate { instance, message } => status_update(&instance, message),
        Event::InstanceChanged(instance) => instance_changed(&instance),
        Event::UnknownInstanceTerminated { id, condition } => {
            let run_spec_id = id.app.clone();
            Notification::UnknownInstanceTerminated { instance_id: id, run_spec_id, condition }
        }
        Event::AppTerminated(app_id) => Notification::AppTerminated { app_id },

        Event::HealthChanged(instance) => return health_changed(&instance),
        Event::HealthChecksAdded(app) => return health_checks_added(&app),
        Event::HealthChecksRemoved(app_id) => Notification::HealthChecksRemoved { app_id },
        Event::HealthCheckFailed(Instance { id, app, .. }) => Notification::HealthCheckFailed {
            app_id: app.id.clone(),
            health_check: app.health_checks.first().map(hidden),
            task_id: id,
        },
        Event::UnhealthyKill { instance, reason } => unhealthy_kill(&instance, reason),

        Event::StepStarted(plan, index) => step(StepProgress::Started, plan, index),
        Event::StepSucceeded(plan, index) => step(StepProgress::Succeeded, plan, index),
        Event::StepFailed(plan, index) => step(StepProgress::Failed, plan, index),
        Event::DeploymentSucceeded(plan) => {
            Notification::DeploymentSucceeded { id: plan.id.to_string(), plan }
        }
        Event::DeploymentFailed(plan, reason) => {
            Notification::DeploymentFailed { id: plan.id.to_string(), plan, reason }
        }
    };
    vec![notification]
}

fn status_update(instance: &Instance, message: String) -> Notification {
    let Instance { app, agent, task, .. } = instance;
    Notification::StatusUpdate {
        slave_id: agent.id.to_string(),
        task_id: instance.task_id().to_string(),
        task_status: task.state.as_str_name(),
        message,
        app_id: app.id.clone(),
        host: agent.hostname.clone(),
        ip_addresses: task.addresses.iter().copied().map(IpAddress::new).collect(),
        ports: task.ports.clone(),
        version: app.version,
    }
}

fn instance_changed(instance: &Instance) -> Notification {
    let Instance { id, app, agent, .. } = instance;
    Notification::InstanceChanged {
        instance_id: id.clone(),
        condition: instance.condition(),
        run_spec_id: app.id.clone(),
        agent_id: agent.id.to_string(),
        host: agent.hostname.clone(),
        run_spec_version: app.version,
    }
}

fn health_changed(Instance { id, app, task, .. }: &Instance) -> Vec<Notification> {
    vec![
        Notification::HealthStatusChanged {
            app_id: app.id.clone(),
            instance_id: id.clone(),
            version: app.version,
            alive: task.health.healthy == Some(true),
        },
        Notification::InstanceHealthChanged {
            instance_id: id.clone(),
            run_spec_id: app.id.clone(),
            healthy: task.health.healthy,
            run_spec_version: app.version,
        },
    ]
}

fn health_checks_added(app: &App) -> Vec<Notification> {
    let added = app.health_checks.iter().map(|check| Notification::HealthCheckAdded {
        app_id: app.id.clone(),
        health_check: hidden(check),
        version: app.version,
    });
    added.collect()
}

fn hidden(check: &HealthCheck) -> HealthCheck {
    Values::Hidden.of(check).into_owned()
}

fn unhealthy_kill(instance: &Instance, reason: String) -> Notification {
    let Instance { id, app, agent, .. } = instance;
    Notification::UnhealthyKill {
        app_id: app.id.clone(),
        task_id: instance.task_id().to_string(),
        instance_id: id.clone(),
        version: app.version,
        reason,
        host: agent.hostname.clone(),
        slave_id: agent.id.to_string(),
    }
}

fn step(progress: StepProgress, plan: Arc<Plan>, index: usize) -> Notification {
    let current_step = deployment::step(&plan, plan.steps.get(index).map_or(&[], Vec::as_slice));
    Notification::DeploymentStep { progress, plan, current_step }
}
