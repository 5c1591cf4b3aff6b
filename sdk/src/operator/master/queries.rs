//! Queries of the master's operator API.

use super::Master;
use crate::error::OperatorError;
use crate::v1;
use crate::v1::master::{Call, call, response};

/// Queries, named after the calls of the v1 operator API.
///
/// # Errors
/// All methods return [`OperatorError`] if the master refuses the call or the connection is lost.
impl Master {
    /// Returns whether the master is healthy enough to accept new work.
    pub async fn health(&self) -> Result<bool, OperatorError> {
        let answer = self.send_query(call::Type::GetHealth).await?;
        self.required_field("GET_HEALTH", "get_health", answer.get_health.map(|part| part.healthy))
    }

    /// The flags that the master was started with.
    pub async fn flags(&self) -> Result<Vec<v1::Flag>, OperatorError> {
        let answer = self.send_query(call::Type::GetFlags).await?;
        self.required_field("GET_FLAGS", "get_flags", answer.get_flags.map(|part| part.flags))
    }

    /// Returns the version of the Mesos API that the master implements.
    pub async fn version(&self) -> Result<v1::VersionInfo, OperatorError> {
        let answer = self.send_query(call::Type::GetVersion).await?;
        self.required_field(
            "GET_VERSION",
            "get_version",
            answer.get_version.map(|part| part.version_info),
        )
    }

    /// All metrics, by the names that Mesos gives them.
    pub async fn metrics(&self) -> Result<Vec<v1::Metric>, OperatorError> {
        let answer = self.send_query(call::Type::GetMetrics).await?;
        self.required_field(
            "GET_METRICS",
            "get_metrics",
            answer.get_metrics.map(|part| part.metrics),
        )
    }

    /// Returns the master's log verbosity; 0 is the lowest.
    pub async fn logging_level(&self) -> Result<u32, OperatorError> {
        let answer = self.send_query(call::Type::GetLoggingLevel).await?;
        self.required_field(
            "GET_LOGGING_LEVEL",
            "get_logging_level",
            answer.get_logging_level.map(|part| part.level),
        )
    }

    /// Returns a snapshot of the tasks, executors, frameworks and agents. The response grows with
    /// the cluster.
    pub async fn state(&self) -> Result<response::GetState, OperatorError> {
        let answer = self.send_query(call::Type::GetState).await?;
        self.required_field("GET_STATE", "get_state", answer.get_state)
    }

    /// Returns the registered, recovered, unreachable and gone agents.
    pub async fn agents(&self) -> Result<response::GetAgents, OperatorError> {
        let answer = self.list(call::Type::GetAgents).await?;
        self.required_field("GET_AGENTS", "get_agents", answer.get_agents)
    }

    /// Returns the current frameworks and the retained history of completed frameworks.
    pub async fn frameworks(&self) -> Result<response::GetFrameworks, OperatorError> {
        let answer = self.list(call::Type::GetFrameworks).await?;
        self.required_field("GET_FRAMEWORKS", "get_frameworks", answer.get_frameworks)
    }

    /// Returns the running executors.
    pub async fn executors(&self) -> Result<response::GetExecutors, OperatorError> {
        let answer = self.send_query(call::Type::GetExecutors).await?;
        self.required_field("GET_EXECUTORS", "get_executors", answer.get_executors)
    }

    /// Returns the operations on resources that are pending or not yet acknowledged.
    pub async fn operations(&self) -> Result<Vec<v1::Operation>, OperatorError> {
        let answer = self.send_query(call::Type::GetOperations).await?;
        self.required_field(
            "GET_OPERATIONS",
            "get_operations",
            answer.get_operations.map(|part| part.operations),
        )
    }

    /// Returns the active and unreachable tasks, and the completed tasks that the master still
    /// remembers.
    pub async fn tasks(&self) -> Result<response::GetTasks, OperatorError> {
        let answer = self.list(call::Type::GetTasks).await?;
        self.required_field("GET_TASKS", "get_tasks", answer.get_tasks)
    }

    /// Returns the roles that frameworks, reservations or settings refer to.
    pub async fn roles(&self) -> Result<Vec<v1::Role>, OperatorError> {
        let answer = self.send_query(call::Type::GetRoles).await?;
        self.required_field("GET_ROLES", "get_roles", answer.get_roles.map(|part| part.roles))
    }

    /// Returns the configured role weights. All other roles have weight 1.
    pub async fn weights(&self) -> Result<Vec<v1::WeightInfo>, OperatorError> {
        let answer = self.send_query(call::Type::GetWeights).await?;
        self.required_field(
            "GET_WEIGHTS",
            "get_weights",
            answer.get_weights.map(|part| part.weight_infos),
        )
    }

    /// Returns the leading master and the time of its election.
    pub async fn leader(&self) -> Result<response::GetMaster, OperatorError> {
        let answer = self.send_query(call::Type::GetMaster).await?;
        self.required_field("GET_MASTER", "get_master", answer.get_master)
    }

    /// Machines that are draining or down.
    pub async fn maintenance_status(
        &self,
    ) -> Result<v1::maintenance::ClusterStatus, OperatorError> {
        let answer = self.send_query(call::Type::GetMaintenanceStatus).await?;
        self.required_field(
            "GET_MAINTENANCE_STATUS",
            "get_maintenance_status",
            answer.get_maintenance_status.map(|part| part.status),
        )
    }

    /// Returns the maintenance schedule.
    pub async fn maintenance_schedule(&self) -> Result<v1::maintenance::Schedule, OperatorError> {
        let answer = self.send_query(call::Type::GetMaintenanceSchedule).await?;
        self.required_field(
            "GET_MAINTENANCE_SCHEDULE",
            "get_maintenance_schedule",
            answer.get_maintenance_schedule.map(|part| part.schedule),
        )
    }

    /// Returns the quotas of all roles that have a quota.
    pub async fn quota(&self) -> Result<v1::quota::QuotaStatus, OperatorError> {
        let answer = self.send_query(call::Type::GetQuota).await?;
        self.required_field("GET_QUOTA", "get_quota", answer.get_quota.map(|part| part.status))
    }

    /// Lists a directory on the master, such as the log directory.
    pub async fn list_files(
        &self,
        path: impl Into<String>,
    ) -> Result<Vec<v1::FileInfo>, OperatorError> {
        let answer = self
            .invoke(Call {
                r#type: Some(call::Type::ListFiles as i32),
                list_files: Some(call::ListFiles { path: path.into() }),
                ..Default::default()
            })
            .await?;
        Ok(answer.list_files.unwrap_or_default().file_infos)
    }

    /// Reads part of a file on the master and returns it with the file's size. Without `length`,
    /// reads as much as fits in one response.
    pub async fn read_file(
        &self,
        path: impl Into<String>,
        offset: u64,
        length: Option<u64>,
    ) -> Result<response::ReadFile, OperatorError> {
        let answer = self
            .invoke(Call {
                r#type: Some(call::Type::ReadFile as i32),
                read_file: Some(call::ReadFile { path: path.into(), offset, length }),
                ..Default::default()
            })
            .await?;
        self.required_field("READ_FILE", "read_file", answer.read_file)
    }
}
