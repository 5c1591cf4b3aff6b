//! `no-task-lost`: a launched task is known, or reported terminal or unreachable; no task vanishes.
//!
//! During faults, the master may only forget terminal tasks, and a task reported as permanently
//! ended must not run. At the end, each framework must know the outcome of all its tasks, and no
//! task may remain in the master, the log, the agents or the hosts.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_master_core::ViewChange;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{ContainerId, is_terminal};

use super::Invariant;
use crate::fact::{Fact, TaskKey};
use crate::world::World;

#[derive(Default)]
pub(super) struct NoTaskLost {
    /// The state that each master last reported for each task, by master index and task.
    states: BTreeMap<(usize, TaskKey), TaskState>,
    running: BTreeMap<(usize, ContainerId), TaskKey>,
    /// Tasks that the master reported as permanently ended.
    ended: BTreeSet<TaskKey>,
}

/// Returns true if a terminal update that the master itself generates with this reason is final:
/// the task will never run again. Updates with other reasons, such as an unreachable agent or an
/// unknown task, are not final, because the task may turn out to be still running.
fn is_final(reason: Reason) -> bool {
    matches!(reason, Reason::AgentDisconnected | Reason::AgentRestarted)
}

impl Invariant for NoTaskLost {
    fn name(&self) -> &'static str {
        "no-task-lost"
    }

    fn observe(&mut self, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::View { master, change: ViewChange::Task(task) } => {
                let key = (task.framework_id.value.clone(), task.task_id.value.clone());
                self.states.insert((*master, key), task.state());
            }
            Fact::View { master, change: ViewChange::TaskDelta(delta) } => {
                let key = (delta.framework.to_string(), delta.task.to_string());
                self.states.insert((*master, key), delta.state);
            }
            Fact::View { master, change: ViewChange::TaskCompleted(framework, task) } => {
                let key = (framework.to_string(), task.to_string());
                let state = self.states.remove(&(*master, key.clone()));
                if !state.is_some_and(is_terminal) {
                    return Err(format!("the master forgot task {key:?} in state {state:?}"));
                }
            }
            Fact::CommandStarted { agent, container, key, .. } => {
                self.running.insert((*agent, (*container).clone()), (*key).clone());
                if self.ended.contains(*key) {
                    return Err(format!("task {key:?} starts after it was reported as ended"));
                }
            }
            Fact::CommandEnded { agent, container, .. } => {
                self.running.remove(&(*agent, (*container).clone()));
            }
            Fact::Rebooted { agent } => self.running.retain(|(host, _), _| host != agent),
            Fact::FrameworkReceives { follows_protocol: true, id: Some(id), event, .. } => {
                let Some(update) = &event.update else { return Ok(()) };
                let status = &update.status;
                let ended_by_master = status.uuid.is_none() && is_terminal(status.state());
                if ended_by_master && is_final(status.reason()) {
                    let key = (id.to_string(), status.task_id.value.clone());
                    if self.running.values().any(|running| *running == key) {
                        let state = status.state().as_str_name();
                        return Err(format!("task {key:?} is running, but is reported as {state}"));
                    }
                    self.ended.insert(key);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn check_converged(&self, world: &World) -> Result<(), String> {
        for (number, framework) in world.frameworks.iter().enumerate() {
            let unfinished = framework.tasks.iter().find(|(_, task)| {
                let unreachable = task.state == TaskState::TaskUnreachable;
                !(task.has_ended || unreachable && world.is_abandoned(&task.agent))
            });
            if let Some((id, task)) = unfinished {
                let state = task.state.as_str_name();
                return Err(format!(
                    "framework {number} has no terminal update for task {id}; last state: {state}"
                ));
            }
            if !framework.subscribed && !framework.gone {
                return Err(format!("framework {number} is not subscribed"));
            }
        }

        let mut placements = world.log.registry.placements.iter();
        if let Some((key, _)) =
            placements.find(|(_, placement)| !world.is_abandoned(&placement.agent_id))
        {
            return Err(format!("the log still has a placement for task {key:?}"));
        }

        for (number, agent) in world.agents.iter().enumerate() {
            if let Some((key, _)) = agent.store.written.tasks.first_key_value() {
                return Err(format!("agent {number} still has a record of task {key:?}"));
            }
            if let Some((key, _)) = agent.store.written.executors.first_key_value() {
                return Err(format!("agent {number} still has a record of pod {key:?}"));
            }
            if let Some((id, _)) = agent.store.written.containers.first_key_value() {
                return Err(format!("agent {number} still has a record of container {id}"));
            }
            if let Some((id, container)) = agent.host.containers.first_key_value() {
                let key = &container.key;
                return Err(format!("host {number} still has container {id} of {key:?}"));
            }
        }
        Ok(())
    }
}
