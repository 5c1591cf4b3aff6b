//! The events of `/v2/events`.

mod translation;

use std::net::IpAddr;
use std::sync::Arc;

use mezzo_apps_core::{InstanceId, Plan};
use mezzo_apps_model::{DeploymentStep, HealthCheck, PathId, Timestamp};
use mezzo_free_text::{FreeText, hide_message};
use serde::{Serialize, Serializer};
use serde_json::{Map, Value};

pub(crate) use self::translation::events;
use super::deployment::PlanView;
use super::task::IpAddress;
use crate::json;

/// An event without the fields `eventType` and `timestamp`, which all events have. It owns its
/// data, because it is sent only after its round has been stored.
///
/// Events often end in logs, so their definitions and checks never contain free text.
#[derive(Clone, Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
pub(crate) enum Notification {
    // Definitions.
    ApiPost {
        #[serde(skip)]
        app_id: PathId,
        client_ip: Option<IpAddr>,
        uri: String,
        app_definition: Map<String, Value>,
    },
    PodChanged {
        #[serde(skip)]
        pod_id: PathId,
        #[serde(skip)]
        change: PodChange,
        client_ip: Option<IpAddr>,
        uri: String,
    },
    GroupChanged {
        group_id: PathId,
        version: Timestamp,
    },
    GroupChangeFailed {
        group_id: PathId,
        version: Timestamp,
        reason: String,
    },
    AppTerminated {
        app_id: PathId,
    },

    // Deployments.
    DeploymentStep {
        #[serde(skip)]
        progress: StepProgress,
        #[serde(serialize_with = "serialize_plan")]
        plan: Arc<Plan>,
        current_step: DeploymentStep,
    },
    DeploymentSucceeded {
        id: String,
        #[serde(serialize_with = "serialize_plan")]
        plan: Arc<Plan>,
    },
    DeploymentFailed {
        id: String,
        #[serde(serialize_with = "serialize_plan")]
        plan: Arc<Plan>,
        reason: String,
    },

    // Instances.
    StatusUpdate {
        slave_id: String,
        task_id: String,
        task_status: &'static str,
        message: String,
        app_id: PathId,
        host: String,
        ip_addresses: Vec<IpAddress>,
        ports: Vec<u16>,
        version: Timestamp,
    },
    InstanceChanged {
        instance_id: InstanceId,
        condition: &'static str,
        run_spec_id: PathId,
        agent_id: String,
        host: String,
        run_spec_version: Timestamp,
    },
    UnknownInstanceTerminated {
        instance_id: InstanceId,
        run_spec_id: PathId,
        condition: &'static str,
    },

    // Health checks.
    HealthCheckAdded {
        app_id: PathId,
        health_check: HealthCheck,
        version: Timestamp,
    },
    HealthChecksRemoved {
        app_id: PathId,
    },
    HealthCheckFailed {
        app_id: PathId,
        health_check: Option<HealthCheck>,
        /// Marathon sends the id of the instance under this key.
        task_id: InstanceId,
    },
    HealthStatusChanged {
        app_id: PathId,
        instance_id: InstanceId,
        version: Timestamp,
        alive: bool,
    },
    InstanceHealthChanged {
        instance_id: InstanceId,
        run_spec_id: PathId,
        healthy: Option<bool>,
        run_spec_version: Timestamp,
    },
    UnhealthyKill {
        app_id: PathId,
        task_id: String,
        instance_id: InstanceId,
        version: Timestamp,
        reason: String,
        host: String,
        slave_id: String,
    },

    // Connections of the scheduler.
    SchedulerReregistered {
        master: String,
    },
    SchedulerDisconnected {},
    FrameworkMessage {
        executor_id: String,
        slave_id: String,
        message: Vec<u8>,
    },
    StreamAttached {
        remote_address: Option<IpAddr>,
    },
    StreamDetached {
        remote_address: Option<IpAddr>,
    },
}

/// The effect of a request on a pod.
#[derive(Clone, Copy)]
pub(crate) enum PodChange {
    Created,
    Updated,
    Deleted,
}

/// The state that a step of a deployment has reached.
#[derive(Clone, Copy)]
pub(crate) enum StepProgress {
    Started,
    Succeeded,
    Failed,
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
    /// Returns the `eventType`.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::ApiPost { .. } => "api_post_event",
            Self::PodChanged { change, .. } => match change {
                PodChange::Created => "pod_created_event",
                PodChange::Updated => "pod_updated_event",
                PodChange::Deleted => "pod_deleted_event",
            },
            Self::GroupChanged { .. } => "group_change_success",
            Self::GroupChangeFailed { .. } => "group_change_failed",
            Self::AppTerminated { .. } => "app_terminated_event",

            Self::DeploymentStep { progress, .. } => match progress {
                StepProgress::Started => "deployment_info",
                StepProgress::Succeeded => "deployment_step_success",
                StepProgress::Failed => "deployment_step_failure",
            },
            Self::DeploymentSucceeded { .. } => "deployment_success",
            Self::DeploymentFailed { .. } => "deployment_failed",

            Self::StatusUpdate { .. } => "status_update_event",
            Self::InstanceChanged { .. } => "instance_changed_event",
            Self::UnknownInstanceTerminated { .. } => "unknown_instance_terminated_event",

            Self::HealthCheckAdded { .. } => "add_health_check_event",
            Self::HealthChecksRemoved { .. } => "remove_health_check_event",
            Self::HealthCheckFailed { .. } => "failed_health_check_event",
            Self::HealthStatusChanged { .. } => "health_status_changed_event",
            Self::InstanceHealthChanged { .. } => "instance_health_changed_event",
            Self::UnhealthyKill { .. } => "unhealthy_instance_kill_event",

            Self::SchedulerReregistered { .. } => "scheduler_reregistered_event",
            Self::SchedulerDisconnected {} => "scheduler_disconnected_event",
            Self::FrameworkMessage { .. } => "framework_message_event",
            Self::StreamAttached { .. } => "event_stream_attached",
            Self::StreamDetached { .. } => "event_stream_detached",
        }
    }

    /// Returns the scope that a subscriber must be allowed to view.
    pub(crate) fn audience(&self) -> Audience {
        match self {
            Self::ApiPost { app_id: id, .. }
            | Self::PodChanged { pod_id: id, .. }
            | Self::AppTerminated { app_id: id }
            | Self::StatusUpdate { app_id: id, .. }
            | Self::InstanceChanged { run_spec_id: id, .. }
            | Self::UnknownInstanceTerminated { run_spec_id: id, .. }
            | Self::HealthCheckAdded { app_id: id, .. }
            | Self::HealthChecksRemoved { app_id: id }
            | Self::HealthCheckFailed { app_id: id, .. }
            | Self::HealthStatusChanged { app_id: id, .. }
            | Self::InstanceHealthChanged { run_spec_id: id, .. }
            | Self::UnhealthyKill { app_id: id, .. } => Audience::App(id.clone()),

            Self::GroupChanged { group_id, .. } | Self::GroupChangeFailed { group_id, .. } => {
                Audience::Group(group_id.clone())
            }

            Self::DeploymentStep { plan, .. }
            | Self::DeploymentSucceeded { plan, .. }
            | Self::DeploymentFailed { plan, .. } => Audience::Deployment(Arc::clone(plan)),

            Self::FrameworkMessage { .. }
            | Self::StreamAttached { .. }
            | Self::StreamDetached { .. } => Audience::AllApps,

            Self::SchedulerReregistered { .. } | Self::SchedulerDisconnected {} => {
                Audience::Everyone
            }
        }
    }

    /// Returns the text of the server-sent event.
    pub(crate) fn to_frame(&self, timestamp: Timestamp) -> String {
        let event_type = self.kind();
        let data = json::to_string(&EventData { notification: self, event_type, timestamp });
        format!("event: {event_type}\ndata: {data}\n\n")
    }
}

impl FreeText for Notification {
    fn hide(&mut self) {
        if let Self::StatusUpdate { message, .. }
        | Self::DeploymentFailed { reason: message, .. }
        | Self::UnhealthyKill { reason: message, .. } = self
        {
            hide_message(message);
        }
    }
}

/// The complete JSON of an event.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct EventData<'a> {
    #[serde(flatten)]
    notification: &'a Notification,
    event_type: &'static str,
    timestamp: Timestamp,
}

fn serialize_plan<S: Serializer>(plan: &Plan, serializer: S) -> Result<S::Ok, S::Error> {
    PlanView::new(plan).serialize(serializer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_has_fields_before_type_and_time() {
        let message = Notification::FrameworkMessage {
            executor_id: "e".into(),
            slave_id: "a".into(),
            message: b"hi".into(),
        };
        let time = Timestamp::default();

        for (event, fields) in [
            (Notification::SchedulerDisconnected {}, ""),
            (Notification::StreamDetached { remote_address: None }, r#""remoteAddress":null,"#),
            (message, r#""executorId":"e","slaveId":"a","message":[104,105],"#),
        ] {
            let kind = event.kind();
            let data = format!(r#"{{{fields}"eventType":"{kind}","timestamp":"{time}"}}"#);
            assert_eq!(event.to_frame(time), format!("event: {kind}\ndata: {data}\n\n"));
        }
    }
}
