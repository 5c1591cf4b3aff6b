//! The tasks of gangs, as the calls of the app scheduler and the hosts show them.

use std::collections::BTreeMap;

use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::Call;
use mezzo_types::{AgentId, ContainerId};

use crate::fact::{Fact, operations_of};

/// One task of a gang.
pub(super) struct Rank {
    pub(super) job: String,
    /// Position of the task's call among the launches of all gangs, from 1.
    pub(super) attempt: usize,
    pub(super) agent: AgentId,
    pub(super) state: State,
}

#[derive(PartialEq)]
pub(super) enum State {
    /// The command has not started, or has ended without success.
    Missing,
    Running {
        host: usize,
        container: ContainerId,
    },
    Succeeded,
}

impl Rank {
    pub(super) fn is_running(&self) -> bool {
        matches!(self.state, State::Running { .. })
    }
}

#[derive(Default)]
pub(super) struct Ranks {
    by_task: BTreeMap<String, Rank>,
    attempts: usize,
}

impl Ranks {
    pub(super) fn get(&self, task: &str) -> Option<&Rank> {
        self.by_task.get(task)
    }

    /// Returns the ranks with the ids of their tasks.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &Rank)> {
        self.by_task.iter()
    }

    /// Returns the number of the latest attempt.
    pub(super) fn attempts(&self) -> usize {
        self.attempts
    }

    /// Returns whether the command of a rank has started or ended.
    pub(super) fn observe(&mut self, fact: &Fact<'_>) -> bool {
        match *fact {
            Fact::FrameworkCalls { call, .. } => {
                self.add_attempt(call);
                false
            }
            Fact::CommandStarted { agent, container, key, .. } => {
                let Some(rank) = self.by_task.get_mut(&key.1) else { return false };
                rank.state = State::Running { host: agent, container: container.clone() };
                true
            }
            Fact::CommandEnded { agent, container, success } => {
                self.end_commands(agent, Some(container), success)
            }
            Fact::Rebooted { agent } | Fact::AgentLeft { agent } => {
                self.end_commands(agent, None, false)
            }
            _ => false,
        }
    }

    fn add_attempt(&mut self, call: &Call) {
        let attempt = self.attempts + 1;
        for task in gang_tasks(call) {
            let job = variable(task, "MARATHON_APP_ID").expect("a rank should name its job");
            let agent = AgentId::from(&task.agent_id);
            let rank = Rank { job: job.to_owned(), attempt, agent, state: State::Missing };
            self.by_task.insert(task.task_id.value.clone(), rank);
            self.attempts = attempt;
        }
    }

    /// Ends the command of one container of a host, or of all its containers. Returns whether that
    /// has hit a rank.
    fn end_commands(&mut self, on: usize, only: Option<&ContainerId>, success: bool) -> bool {
        let mut has_hit = false;
        for rank in self.by_task.values_mut() {
            if let State::Running { host, container } = &rank.state
                && *host == on
                && only.is_none_or(|only| only == container)
            {
                rank.state = if success { State::Succeeded } else { State::Missing };
                has_hit = true;
            }
        }
        has_hit
    }
}

/// Returns the tasks of gangs that an ACCEPT or a COMMIT launches.
pub(super) fn gang_tasks(call: &Call) -> impl Iterator<Item = &v1::TaskInfo> {
    let launches = operations_of(call).flat_map(|operation| &operation.launch);
    launches.flat_map(|launch| &launch.task_infos).filter(|task| gang_size(task).is_some())
}

/// Returns the size of the gang, as its task is told.
pub(super) fn gang_size(task: &v1::TaskInfo) -> Option<usize> {
    variable(task, "MEZZO_GANG_SIZE")?.parse().ok()
}

fn variable<'a>(task: &'a v1::TaskInfo, name: &str) -> Option<&'a str> {
    let variables = &task.command.as_ref()?.environment.as_ref()?.variables;
    Some(variables.iter().find(|variable| variable.name == name)?.value())
}
