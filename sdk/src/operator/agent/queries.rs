//! Queries of the agent's operator API.

use std::time::Duration;

use super::Agent;
use crate::error::OperatorError;
use crate::operator::duration_info;
use crate::v1;
use crate::v1::agent::{Call, call, response};

/// Queries, named after the calls of the v1 operator API.
///
/// # Errors
/// All methods return [`OperatorError`] if the agent refuses the call or the connection is lost.
impl Agent {
    /// Returns whether the agent is healthy enough to accept new work.
    pub async fn health(&self) -> Result<bool, OperatorError> {
        let answer = self.send_query(call::Type::GetHealth).await?;
        self.required_field("GET_HEALTH", "get_health", answer.get_health.map(|part| part.healthy))
    }

    /// The flags that the agent was started with.
    pub async fn flags(&self) -> Result<Vec<v1::Flag>, OperatorError> {
        let answer = self.send_query(call::Type::GetFlags).await?;
        self.required_field("GET_FLAGS", "get_flags", answer.get_flags.map(|part| part.flags))
    }

    /// Returns the version of the Mesos API that the agent implements.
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

    /// Returns the agent's log verbosity; 0 is the lowest.
    pub async fn logging_level(&self) -> Result<u32, OperatorError> {
        let answer = self.send_query(call::Type::GetLoggingLevel).await?;
        self.required_field(
            "GET_LOGGING_LEVEL",
            "get_logging_level",
            answer.get_logging_level.map(|part| part.level),
        )
    }

    /// Returns a snapshot of the tasks, executors and frameworks.
    pub async fn state(&self) -> Result<response::GetState, OperatorError> {
        let answer = self.send_query(call::Type::GetState).await?;
        self.required_field("GET_STATE", "get_state", answer.get_state)
    }

    /// Frameworks that have, or had, tasks here.
    pub async fn frameworks(&self) -> Result<response::GetFrameworks, OperatorError> {
        let answer = self.send_query(call::Type::GetFrameworks).await?;
        self.required_field("GET_FRAMEWORKS", "get_frameworks", answer.get_frameworks)
    }

    /// Returns the running and completed executors.
    pub async fn executors(&self) -> Result<response::GetExecutors, OperatorError> {
        let answer = self.send_query(call::Type::GetExecutors).await?;
        self.required_field("GET_EXECUTORS", "get_executors", answer.get_executors)
    }

    /// Returns the operations on the agent's resources that are pending or not yet acknowledged.
    pub async fn operations(&self) -> Result<Vec<v1::Operation>, OperatorError> {
        let answer = self.send_query(call::Type::GetOperations).await?;
        self.required_field(
            "GET_OPERATIONS",
            "get_operations",
            answer.get_operations.map(|part| part.operations),
        )
    }

    /// Returns the tasks, grouped by lifecycle stage.
    pub async fn tasks(&self) -> Result<response::GetTasks, OperatorError> {
        let answer = self.send_query(call::Type::GetTasks).await?;
        self.required_field("GET_TASKS", "get_tasks", answer.get_tasks)
    }

    /// Returns the agent's registration info and drain state.
    pub async fn info(&self) -> Result<response::GetAgent, OperatorError> {
        let answer = self.send_query(call::Type::GetAgent).await?;
        self.required_field("GET_AGENT", "get_agent", answer.get_agent)
    }

    /// Resource providers on the agent.
    pub async fn resource_providers(
        &self,
    ) -> Result<Vec<response::get_resource_providers::ResourceProvider>, OperatorError> {
        let answer = self.send_query(call::Type::GetResourceProviders).await?;
        self.required_field(
            "GET_RESOURCE_PROVIDERS",
            "get_resource_providers",
            answer.get_resource_providers.map(|part| part.resource_providers),
        )
    }

    /// Returns the containers and their resource usage, optionally including nested and standalone
    /// containers.
    pub async fn containers(
        &self,
        nested: bool,
        standalone: bool,
    ) -> Result<Vec<response::get_containers::Container>, OperatorError> {
        let get_containers =
            call::GetContainers { show_nested: Some(nested), show_standalone: Some(standalone) };
        let answer = self
            .invoke(Call {
                r#type: Some(call::Type::GetContainers as i32),
                get_containers: Some(get_containers),
                ..Default::default()
            })
            .await?;
        let containers = answer.get_containers.map(|part| part.containers);
        self.required_field("GET_CONTAINERS", "get_containers", containers)
    }

    /// Lists a directory, sorted by name. `path` is a Mesos virtual path; a sandbox is at
    /// `/frameworks/FRAMEWORK/executors/EXECUTOR/runs/latest`. If the directory does not exist,
    /// returns an error for which `is_not_found` is true.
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

    /// Reads part of a file and returns it with the file's size. See
    /// [`list_files`](Self::list_files) for `path`. Without `length`, reads as much as fits in one
    /// response. To stream a file, use [`read_file`](Self::read_file).
    pub async fn read_piece(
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

    /// Sets the log verbosity for `duration`; 0 is the lowest.
    pub async fn set_logging_level(
        &self,
        level: u32,
        duration: Duration,
    ) -> Result<(), OperatorError> {
        let duration = duration_info(duration);
        self.execute(Call {
            r#type: Some(call::Type::SetLoggingLevel as i32),
            set_logging_level: Some(call::SetLoggingLevel { level, duration }),
            ..Default::default()
        })
        .await
    }
}
