//! The scheduler's part of Marathon's event stream.

use std::sync::Arc;

use mezzo_apps_model::{App, PathId};

use crate::{Instance, InstanceId, Plan};

/// An event for `/v2/events`. Each variant names its event type. Steps count from 0.
#[derive(Clone, Debug)]
pub enum Event {
    /// `status_update_event`: the state of a task changed.
    StatusUpdate { instance: Instance, message: String },
    /// `instance_changed_event`: the [condition](Instance::condition) changed.
    InstanceChanged(Instance),
    /// `health_status_changed_event` and `instance_health_changed_event`.
    HealthChanged(Instance),
    /// `failed_health_check_event`: the agent reported a failed probe.
    HealthCheckFailed(Instance),
    /// `unhealthy_instance_kill_event`: the agent killed a task because of its health checks.
    UnhealthyKill { instance: Instance, reason: String },
    /// `unknown_instance_terminated_event`.
    UnknownInstanceTerminated { id: InstanceId, condition: &'static str },
    /// `add_health_check_event`, for each health check of the app.
    HealthChecksAdded(Arc<App>),
    /// `remove_health_check_event`.
    HealthChecksRemoved(PathId),
    /// `app_terminated_event`: the last instance of a removed app has ended.
    AppTerminated(PathId),
    /// `deployment_info`.
    StepStarted(Arc<Plan>, usize),
    /// `deployment_step_success`.
    StepSucceeded(Arc<Plan>, usize),
    /// `deployment_step_failure`.
    StepFailed(Arc<Plan>, usize),
    /// `deployment_success`.
    DeploymentSucceeded(Arc<Plan>),
    /// `deployment_failed`, with the reason.
    DeploymentFailed(Arc<Plan>, String),
}
