//! Commands of the master's operator API.

use std::time::Duration;

use super::Master;
use crate::error::OperatorError;
use crate::operator::{duration_info, protobuf_duration};
use crate::v1;
use crate::v1::master::{Call, call};

/// Commands, named after the calls of the v1 operator API. Each method returns when the master has
/// executed the command or forwarded it to an agent.
///
/// # Errors
/// All methods return [`OperatorError`] if the master refuses the call or the connection is lost.
/// After a lost connection, the call may or may not have taken effect.
impl Master {
    /// Sets the log verbosity for `duration`; 0 is the lowest.
    pub async fn set_logging_level(
        &self,
        level: u32,
        duration: Duration,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::SetLoggingLevel as i32),
            set_logging_level: Some(call::SetLoggingLevel {
                level,
                duration: duration_info(duration),
            }),
            ..Default::default()
        })
        .await
    }

    /// Sets the weights of the given roles.
    pub async fn update_weights(
        &self,
        weights: impl IntoIterator<Item = v1::WeightInfo>,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::UpdateWeights as i32),
            update_weights: Some(call::UpdateWeights {
                weight_infos: weights.into_iter().collect(),
            }),
            ..Default::default()
        })
        .await
    }

    /// Reserves resources on an agent. To move a reservation to another role, pass the currently
    /// reserved resources as `source`; otherwise leave `source` empty.
    pub async fn reserve_resources(
        &self,
        agent_id: v1::AgentId,
        source: impl IntoIterator<Item = v1::Resource>,
        resources: impl IntoIterator<Item = v1::Resource>,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::ReserveResources as i32),
            reserve_resources: Some(call::ReserveResources {
                agent_id,
                source: source.into_iter().collect(),
                resources: resources.into_iter().collect(),
            }),
            ..Default::default()
        })
        .await
    }

    /// Unreserves resources on an agent. If they have a stack of refined reservations, removes only
    /// the last reservation.
    pub async fn unreserve_resources(
        &self,
        agent_id: v1::AgentId,
        resources: impl IntoIterator<Item = v1::Resource>,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::UnreserveResources as i32),
            unreserve_resources: Some(call::UnreserveResources {
                agent_id,
                resources: resources.into_iter().collect(),
            }),
            ..Default::default()
        })
        .await
    }

    /// Makes persistent volumes out of reserved disk of an agent.
    pub async fn create_volumes(
        &self,
        agent_id: v1::AgentId,
        volumes: impl IntoIterator<Item = v1::Resource>,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::CreateVolumes as i32),
            create_volumes: Some(call::CreateVolumes {
                agent_id,
                volumes: volumes.into_iter().collect(),
            }),
            ..Default::default()
        })
        .await
    }

    /// Destroys persistent volumes and their data.
    pub async fn destroy_volumes(
        &self,
        agent_id: v1::AgentId,
        volumes: impl IntoIterator<Item = v1::Resource>,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::DestroyVolumes as i32),
            destroy_volumes: Some(call::DestroyVolumes {
                agent_id,
                volumes: volumes.into_iter().collect(),
            }),
            ..Default::default()
        })
        .await
    }

    /// Grows a volume by `addition`, which must have the same reservation.
    pub async fn grow_volume(
        &self,
        agent_id: v1::AgentId,
        volume: v1::Resource,
        addition: v1::Resource,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::GrowVolume as i32),
            grow_volume: Some(call::GrowVolume { agent_id: Some(agent_id), volume, addition }),
            ..Default::default()
        })
        .await
    }

    /// Shrinks a volume by `subtract_mb` megabytes.
    pub async fn shrink_volume(
        &self,
        agent_id: v1::AgentId,
        volume: v1::Resource,
        subtract_mb: f64,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::ShrinkVolume as i32),
            shrink_volume: Some(call::ShrinkVolume {
                agent_id: Some(agent_id),
                volume,
                subtract: v1::value::Scalar { value: subtract_mb },
            }),
            ..Default::default()
        })
        .await
    }

    /// Replaces the whole maintenance schedule.
    pub async fn update_maintenance_schedule(
        &self,
        schedule: v1::maintenance::Schedule,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::UpdateMaintenanceSchedule as i32),
            update_maintenance_schedule: Some(call::UpdateMaintenanceSchedule { schedule }),
            ..Default::default()
        })
        .await
    }

    /// Starts maintenance on scheduled machines, which shuts down their agents.
    pub async fn start_maintenance(
        &self,
        machines: impl IntoIterator<Item = v1::MachineId>,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::StartMaintenance as i32),
            start_maintenance: Some(call::StartMaintenance {
                machines: machines.into_iter().collect(),
            }),
            ..Default::default()
        })
        .await
    }

    /// Ends maintenance on machines that are down.
    pub async fn stop_maintenance(
        &self,
        machines: impl IntoIterator<Item = v1::MachineId>,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::StopMaintenance as i32),
            stop_maintenance: Some(call::StopMaintenance {
                machines: machines.into_iter().collect(),
            }),
            ..Default::default()
        })
        .await
    }

    /// Kills all tasks on an agent and stops offering its resources. `max_grace_period` caps the
    /// tasks' kill grace periods. With `mark_gone`, the drained agent is marked as permanently
    /// gone.
    pub async fn drain_agent(
        &self,
        agent_id: v1::AgentId,
        max_grace_period: Option<Duration>,
        mark_gone: bool,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::DrainAgent as i32),
            drain_agent: Some(call::DrainAgent {
                agent_id,
                max_grace_period: max_grace_period.map(protobuf_duration),
                mark_gone: Some(mark_gone),
                move_timeout: None,
            }),
            ..Default::default()
        })
        .await
    }

    /// Stops offering an agent's resources. Its tasks keep running.
    pub async fn deactivate_agent(&self, agent_id: v1::AgentId) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::DeactivateAgent as i32),
            deactivate_agent: Some(call::DeactivateAgent { agent_id }),
            ..Default::default()
        })
        .await
    }

    /// Resumes offers for a drained or deactivated agent.
    pub async fn reactivate_agent(&self, agent_id: v1::AgentId) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::ReactivateAgent as i32),
            reactivate_agent: Some(call::ReactivateAgent { agent_id }),
            ..Default::default()
        })
        .await
    }

    /// Sets the quota guarantees and limits of the given roles. `force` skips the check that the
    /// cluster has enough resources for the guarantees.
    pub async fn update_quota(
        &self,
        configs: impl IntoIterator<Item = v1::quota::QuotaConfig>,
        force: bool,
    ) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::UpdateQuota as i32),
            update_quota: Some(call::UpdateQuota {
                force: Some(force),
                quota_configs: configs.into_iter().collect(),
            }),
            ..Default::default()
        })
        .await
    }

    /// Removes a framework and kills all its tasks.
    pub async fn teardown(&self, framework_id: v1::FrameworkId) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::Teardown as i32),
            teardown: Some(call::Teardown { framework_id }),
            ..Default::default()
        })
        .await
    }

    /// Marks an agent as permanently gone. Its tasks are reported as gone, and its id cannot
    /// register again. Returns when the change is durable.
    pub async fn mark_agent_gone(&self, agent_id: v1::AgentId) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::MarkAgentGone as i32),
            mark_agent_gone: Some(call::MarkAgentGone { agent_id }),
            ..Default::default()
        })
        .await
    }

    /// Sets a quota with SET_QUOTA, the call that Mesos used before 1.9. The guarantee is also the
    /// limit.
    #[deprecated = "use update_quota, available since Mesos 1.9"]
    #[expect(deprecated, reason = "this method wraps the deprecated call")]
    pub async fn set_quota(&self, request: v1::quota::QuotaRequest) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::SetQuota as i32),
            set_quota: Some(call::SetQuota { quota_request: request }),
            ..Default::default()
        })
        .await
    }

    /// Removes a role's quota with REMOVE_QUOTA, the call that Mesos used before 1.9.
    #[deprecated = "use update_quota, available since Mesos 1.9"]
    #[expect(deprecated, reason = "this method wraps the deprecated call")]
    pub async fn remove_quota(&self, role: impl Into<String>) -> Result<(), OperatorError> {
        self.execute(Call {
            r#type: Some(call::Type::RemoveQuota as i32),
            remove_quota: Some(call::RemoveQuota { role: role.into() }),
            ..Default::default()
        })
        .await
    }

    async fn execute(&self, call: Call) -> Result<(), OperatorError> {
        self.invoke(call).await.map(drop)
    }
}
