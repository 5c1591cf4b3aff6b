//! The task of a session.

use mezzo_sdk::v1::agent::start_session::Kind;
use mezzo_sdk::v1::master::response::get_agents;
use mezzo_sdk::v1::{FrameworkId, TaskId};
use mezzo_sdk::{Master, OperatorError, SessionInput, SessionOutput, is_terminal};

use crate::arguments::Global;
use crate::client::find;
use crate::output::failure::Failure;

#[derive(Debug, clap::Args)]
pub(super) struct TaskArguments {
    /// Id or name of the task, or the beginning of its id.
    task: String,

    /// Id or name of the task's framework; needed if tasks of several frameworks or roles match.
    #[arg(long, value_name = "ID")]
    framework: Option<String>,
}

/// A task, and the way to its agent.
pub(crate) struct Target {
    pub(crate) master: Master,
    pub(crate) agent: get_agents::Agent,
    pub(crate) framework_id: FrameworkId,
    pub(crate) task_id: TaskId,
}

impl TaskArguments {
    /// Finds the task, which must not have ended.
    pub(super) async fn find(&self, global: &Global) -> Result<Target, Failure> {
        let master = global.connect().await?;
        let (task, agent) = find::sandbox(&master, &self.task, self.framework.as_deref()).await?;
        if is_terminal(task.state()) {
            let (id, state) = (&task.task_id.value, task.state().as_str_name());
            return Err(Failure::new(format!("task {id:?} has ended with {state}"))
                .hint(format!("`mezzo logs {id}` and `mezzo fs {id}` show what it left behind")));
        }
        Ok(Target { master, agent, framework_id: task.framework_id, task_id: task.task_id })
    }
}

impl Target {
    /// Starts a session on a new connection, so that a slow session cannot block another session.
    pub(crate) async fn open(
        &self,
        kind: Kind,
    ) -> Result<(SessionInput, SessionOutput), OperatorError> {
        let agent = self.master.agent(&self.agent).await?;
        agent.session(self.framework_id.clone(), self.task_id.clone(), kind).await
    }
}
