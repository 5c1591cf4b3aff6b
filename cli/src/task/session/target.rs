//! The task of a session.

use mezzo_sdk::v1::agent::start_session::Kind;
use mezzo_sdk::v1::master::response::get_agents;
use mezzo_sdk::v1::{FrameworkId, TaskId};
use mezzo_sdk::{Master, OperatorError, SessionInput, SessionOutput};

use crate::arguments::Global;
use crate::output::failure::Failure;
use crate::task::lookup::{Lookup, TaskArguments};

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
        let lookup = Lookup::new(global, &self.filter).await?;
        let (task, agent) = lookup.active(&self.name).await?;
        Ok(Target {
            master: lookup.master,
            agent,
            framework_id: task.framework_id,
            task_id: task.task_id,
        })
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
