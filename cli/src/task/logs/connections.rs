//! Calls to agents. An agent that does not answer costs one timeout and one warning.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_sdk::v1::master::response::GetAgents;
use mezzo_sdk::v1::{AgentId, Task};
use mezzo_sdk::{Agent, Master, OperatorError, is_terminal};
use tokio::time::timeout;

use crate::client::find;
use crate::output::failure::{Failure, warn};
use crate::output::machines::Machines;

/// Number of agents that are called concurrently.
pub(super) const AGENTS_AT_ONCE: usize = 16;
/// Number of connections that stay open between calls.
const OPEN_MAX: usize = 64;
/// Leaves time for a direct connection after the master's relay has given up.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Connections {
    pub(crate) master: Master,
    agents: GetAgents,
    machines: Machines,
    open: RefCell<BTreeMap<String, Agent>>,
    unreachable: RefCell<BTreeSet<String>>,
}

pub(super) enum CallError {
    /// A warning has named the agent.
    Unreachable,
    Refused(OperatorError),
}

impl Connections {
    pub(crate) async fn new(master: Master) -> Result<Connections, Failure> {
        let agents = master.agents().await?;
        Ok(Connections {
            master,
            machines: Machines::new(&agents),
            agents,
            open: RefCell::default(),
            unreachable: RefCell::default(),
        })
    }

    /// Returns all agents, including those that the master has lost.
    pub(super) fn agent_ids(&self) -> Vec<&AgentId> {
        find::known_agents(&self.agents).filter_map(|info| info.id.as_ref()).collect()
    }

    /// Returns whether the agent of an ended task has left the cluster, and the output with it.
    pub(crate) fn is_output_gone(&self, task: &Task) -> bool {
        is_terminal(task.state())
            && find::known_agents(&self.agents).all(|info| info.id.as_ref() != Some(&task.agent_id))
    }

    /// Returns the sentence for `tasks` whose [output is gone](Self::is_output_gone).
    pub(crate) fn describe_gone(&self, tasks: &[Task]) -> String {
        let subject = match tasks {
            [task] => format!("task {}", task.task_id.value),
            _ => format!("{} ended tasks", tasks.len()),
        };
        let hosts = BTreeSet::from_iter(tasks.iter().map(|task| self.host(&task.agent_id)));
        let hosts = Vec::from_iter(hosts).join(", ");
        format!("the output of {subject} is gone, because the cluster has removed {hosts}")
    }

    pub(super) fn host<'a>(&'a self, id: &'a AgentId) -> &'a str {
        self.machines.of_agent(&id.value)
    }

    pub(super) async fn call<T>(
        &self,
        id: &AgentId,
        call: impl AsyncFn(&Agent) -> Result<T, OperatorError>,
    ) -> Result<T, CallError> {
        // A kept connection may lead to a former leader, or have an expired token.
        let kept = self.open.borrow().get(&id.value).cloned();
        if let Some(agent) = kept {
            match self.limit(id, ANSWER_TIMEOUT, call(&agent)).await? {
                Err(error) if error.is_lost() || error.is_unauthenticated() => {
                    self.open.borrow_mut().remove(&id.value);
                }
                answer => return answer.map_err(|error| self.classify(id, error)),
            }
        }

        let agent = self.connect(id).await?;
        self.limit(id, ANSWER_TIMEOUT, call(&agent))
            .await?
            .map_err(|error| self.classify(id, error))
    }

    async fn connect(&self, id: &AgentId) -> Result<Agent, CallError> {
        let listed = self.agents.agents.iter().find(|it| it.agent_info.id.as_ref() == Some(id));
        let listed = listed.ok_or_else(|| self.give_up(id, "it is not connected to the master"))?;

        let connecting = async {
            let agent = self.master.agent(listed).await?;
            // The kernel accepts connections for a frozen agent.
            agent.health().await.map(|_| agent)
        };
        let agent = self.limit(id, CONNECT_TIMEOUT, connecting).await?;
        let agent = agent.map_err(|error| self.give_up(id, &Failure::of(&error).without_hint()))?;

        let mut open = self.open.borrow_mut();
        if open.len() == OPEN_MAX {
            open.pop_first();
        }
        open.insert(id.value.clone(), agent.clone());
        Ok(agent)
    }

    async fn limit<T>(
        &self,
        id: &AgentId,
        limit: Duration,
        step: impl Future<Output = T>,
    ) -> Result<T, CallError> {
        if self.unreachable.borrow().contains(&id.value) {
            return Err(CallError::Unreachable);
        }
        let late = |_| self.give_up(id, &format!("it did not answer within {} s", limit.as_secs()));
        timeout(limit, step).await.map_err(late)
    }

    fn classify(&self, id: &AgentId, error: OperatorError) -> CallError {
        match error {
            error if error.is_lost() => self.give_up(id, &error.to_string()),
            error => CallError::Refused(error),
        }
    }

    fn give_up(&self, id: &AgentId, reason: &str) -> CallError {
        if self.unreachable.borrow_mut().insert(id.value.clone()) {
            warn(&format!("any output on agent {} is missing: {reason}", self.host(id)));
        }
        CallError::Unreachable
    }
}
