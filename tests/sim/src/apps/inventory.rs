//! The part of the master's view that schedulers read after a restore, or to find room for a gang.

use std::collections::BTreeMap;

use mezzo_master_core::{AgentState, ViewChange};
use mezzo_proto::v1;
use mezzo_proto::v1::master::response::get_agents::{Agent, Away};
use mezzo_proto::v1::master::response::get_executors::Executor;
use mezzo_proto::v1::master::response::{GetAgents, GetState, GetTasks};
use mezzo_types::{AgentId, ExecutorId, TaskId, is_terminal};

/// The ids of the two schedulers have different forms, so the keys need no framework id.
#[derive(Default)]
pub(super) struct Inventory {
    agents: BTreeMap<AgentId, (AgentState, Agent)>,
    tasks: BTreeMap<TaskId, v1::Task>,
    executors: BTreeMap<ExecutorId, Executor>,
}

impl Inventory {
    pub(super) fn apply(&mut self, change: &ViewChange) {
        match change {
            ViewChange::Agent { info, state, total, deactivated, .. } => {
                let Some(id) = change.agent_id() else { return };
                let agent = Agent {
                    agent_info: info.clone(),
                    active: *state == AgentState::Active && !deactivated,
                    total_resources: total.clone(),
                    ..Agent::default()
                };
                self.agents.insert(id, (*state, agent));
            }
            ViewChange::AgentRemoved(id) => {
                self.agents.remove(id);
            }
            ViewChange::Task(task) => {
                self.tasks.insert((&task.task_id).into(), task.clone());
            }
            ViewChange::TaskDelta(delta) => {
                let Some(task) = self.tasks.get_mut(&delta.task) else { return };
                task.set_state(delta.state);
                task.statuses.extend(delta.status.as_deref().cloned());
            }
            ViewChange::TaskCompleted(_, task) => {
                self.tasks.remove(task);
            }
            ViewChange::Executor { agent, info, .. } => {
                let executor = Executor { executor_info: info.clone(), agent_id: agent.to_proto() };
                self.executors.insert((&info.executor_id).into(), executor);
            }
            ViewChange::ExecutorRemoved { executor, .. } => {
                self.executors.remove(executor);
            }
            _ => {}
        }
    }

    /// Returns the agents and tasks of GET_STATE.
    pub(super) fn state(&self) -> GetState {
        let mut agents = GetAgents::default();
        for (state, agent) in self.agents.values().cloned() {
            match state {
                AgentState::Active | AgentState::Disconnected => agents.agents.push(agent),
                AgentState::Recovered => agents.recovered_agents.push(agent.agent_info),
                AgentState::Unreachable => {
                    let away = Away { agent_info: agent.agent_info, ..Away::default() };
                    agents.unreachable_agents.push(away);
                }
                AgentState::Gone => {}
            }
        }

        let reachable =
            self.tasks.values().filter(|task| task.state() != v1::TaskState::TaskUnreachable);
        let tasks = GetTasks { tasks: reachable.cloned().collect(), ..GetTasks::default() };
        GetState { get_agents: Some(agents), get_tasks: Some(tasks), ..GetState::default() }
    }

    /// Returns the answer to GET_AGENTS, which also has the resources of each agent's tasks.
    pub(super) fn listed_agents(&self) -> GetAgents {
        let mut listed = self.state().get_agents.unwrap_or_default();
        for agent in &mut listed.agents {
            let live = self.tasks.values().filter(|task| {
                Some(&task.agent_id) == agent.agent_info.id.as_ref() && !is_terminal(task.state())
            });
            agent.allocated_resources = live.flat_map(|task| task.resources.clone()).collect();
        }
        listed
    }

    pub(super) fn executors(&self) -> Vec<Executor> {
        self.executors.values().cloned().collect()
    }
}
