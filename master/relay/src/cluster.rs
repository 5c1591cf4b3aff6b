//! The relay's access to the leading master.

use std::fmt::Debug;

use mezzo_access::{AgentKey, Caller, Principal};
use mezzo_proto::v1::state;

use crate::RelayError;

/// The way to a connected agent.
#[derive(Debug)]
pub struct AgentRoute {
    /// The `host:port` that the agent claims.
    pub address: String,
    pub key: AgentKey,
}

/// The place where a task runs or ran.
#[derive(Debug)]
pub struct TaskRoute {
    pub agent_id: String,
    /// `None` for a command task.
    pub executor_id: Option<String>,
    /// The executor is a pod, so the task has its own sandbox.
    pub in_pod: bool,
}

/// A framework whose scheduler has subscribed.
#[derive(Debug)]
pub struct Registration {
    /// The authenticated principal, never the claimed principal.
    pub principal: Option<Principal>,
    /// The URL that the framework claims.
    pub webui_url: String,
}

/// The state of the leading master.
#[tonic::async_trait]
pub trait Cluster: Debug + Send + Sync {
    /// Returns `None` if the agent is not connected.
    fn agent(&self, id: &str) -> Option<AgentRoute>;

    /// Returns `None` if the task does not exist, or if `caller` may not view it.
    fn task(&self, caller: &Caller, framework_id: &str, task_id: &str) -> Option<TaskRoute>;

    /// Returns the frameworks with this name, oldest first.
    fn frameworks(&self, name: &str) -> Vec<Registration>;

    /// Calls the key-value store as `owner`, and waits until the result is committed.
    async fn state(
        &self,
        owner: Option<&str>,
        call: state::Call,
    ) -> Result<state::Response, RelayError>;
}
