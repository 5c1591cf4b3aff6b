//! Fast reregistration, in which an agent sends a digest (hash) of its tasks instead of the full
//! task list.
//!
//! If the digest matches the tasks in the registry, the agent's resources are offered immediately.
//! The master requests the task details later, from a few agents at a time, so that a new leader of
//! a large cluster serves its frameworks first. The same request asks for the tasks that completed
//! under earlier leaders.

use std::collections::BTreeSet;

use mezzo_proto::internal::v1::{ListTasks, Register, TaskList, master_to_agent};
use mezzo_proto::v1;
use mezzo_types::{AgentId, ExecutorId, FrameworkId, Now, Position, TaskDigest, TaskId};
use prost::Message;

use super::registration::last_launch;
use crate::invariants::Violation;
use crate::master::Master;
use crate::tasks::{ExecutorKey, completed_views, described_view};

/// Maximum number of outstanding requests for task lists.
const REQUESTS_MAX: usize = 64;

/// Maximum number of completed tasks that a new leader requests from all agents together. About as
/// many fit into its history. The number is divided equally among the agents, which report their
/// newest tasks.
const COMPLETED_MAX: usize = 100_000;
/// Maximum number of completed tasks that a new leader requests from one agent. An agent keeps no
/// more.
const COMPLETED_PER_AGENT_MAX: usize = 1000;

/// Connected agents whose task details the master still lacks: `queued` are yet to be asked for
/// their task list, and `requested` have not answered. An agent is in at most one of the two sets.
#[derive(Debug, Default)]
pub(crate) struct Descriptions {
    queued: BTreeSet<AgentId>,
    requested: BTreeSet<AgentId>,
}

impl Descriptions {
    pub(crate) fn is_empty(&self) -> bool {
        self.queued.is_empty() && self.requested.is_empty()
    }

    pub(crate) fn agent_left(&mut self, id: &AgentId) {
        self.queued.remove(id);
        self.requested.remove(id);
    }
}

impl Master {
    /// Returns whether the agent's digest matches: the agent runs exactly the tasks that the
    /// registry lists for it, and has the current `FrameworkInfo` of their frameworks.
    pub(super) fn digest_matches(&self, id: Option<&AgentId>, register: &Register) -> bool {
        let Some(agent) = id.and_then(|id| self.agents.get(id)) else { return false };
        // If the agent was unreachable or has rebooted, the master must send frameworks an update
        // for each task. That needs the agent's full task list, not only a digest (hash) of it.
        if agent.is_unreachable() || agent.boot_id != register.boot_id {
            return false;
        }

        let last_received = last_launch(register);
        let mut tasks = agent.tasks().iter().map(|(owner, id)| self.frameworks.task(owner, id));
        // The digest is a hash of the agent's task ids, and frameworks can reuse task ids. If a
        // launch never reached the agent, the same id in the digest could belong to an earlier
        // task. So trust the digest only if the agent has received the launch of every task.
        let all_launches_arrived = tasks.all(|task| {
            task.is_some_and(|task| task.holds_resources && task.launch <= last_received)
        });

        // The master must already know every executor that the agent reports. The registry does not
        // record executors, so a new leader needs the full report to learn their resources and
        // roles.
        let mut executors = register.executors.iter().map(|executor| {
            let info = executor.executor_info.as_ref()?;
            let key: ExecutorKey =
                (executor.framework_id.as_str().into(), (&info.executor_id).into());
            agent.executors.contains_key(&key).then_some(key.0)
        });
        let Some(mut owners) = executors.by_ref().collect::<Option<BTreeSet<FrameworkId>>>() else {
            return false;
        };

        owners.extend(agent.tasks().iter().map(|(owner, _)| owner.clone()));
        let frameworks = owners.iter().filter_map(|id| Some(self.frameworks.get(id)?.info()));
        let digest =
            TaskDigest::new(frameworks, agent.tasks().iter().map(|(owner, id)| (owner, id)));
        all_launches_arrived && digest.as_bytes() == register.task_digest
    }

    /// Queues a request for the agent's task list if the details of any task, or its completed
    /// tasks, are missing.
    pub(super) fn queue_task_list_request(&mut self, id: &AgentId) {
        let Some(agent) = self.agents.get(id) else { return };
        let task = |(owner, id): &(FrameworkId, TaskId)| self.frameworks.task(owner, id);
        if agent.owes_completed_tasks
            || agent.tasks().iter().filter_map(task).any(|task| !task.described)
        {
            self.descriptions.queued.insert(id.clone());
        }
    }

    /// Requests task lists from queued agents, up to the limit on outstanding requests.
    pub(crate) fn request_task_lists(&mut self) {
        while self.descriptions.requested.len() < REQUESTS_MAX {
            let Some(id) = self.descriptions.queued.pop_first() else { return };
            let Some(agent) = self.agents.get(&id) else { continue };
            let Some(link) = agent.link() else { continue };

            let share = COMPLETED_MAX.div_ceil(self.agents.initially_recovered().max(1));
            let completed_max = if agent.owes_completed_tasks {
                share.min(COMPLETED_PER_AGENT_MAX) as u32
            } else {
                0
            };
            self.output.send_agent(
                link,
                master_to_agent::Message::ListTasks(ListTasks { completed_max }),
                Position(0),
            );
            self.descriptions.requested.insert(id);
        }
    }

    /// Fills in task details from an agent's task list. Tasks whose details are already known, such
    /// as tasks launched after the registration, are skipped.
    pub(super) fn describe_tasks(&mut self, now: Now, id: &AgentId, mut list: TaskList) {
        if !self.descriptions.requested.remove(id) {
            return;
        }

        if let Some(agent) = self.agents.get_mut(id)
            && std::mem::take(&mut agent.owes_completed_tasks)
        {
            list.completed.truncate(COMPLETED_PER_AGENT_MAX);
            for change in completed_views(agent, list.completed) {
                self.output.view(change);
            }
        }

        for reported in list.tasks {
            let Ok(info) = v1::TaskInfo::decode(reported.task_info.as_ref()) else { continue };
            let owner = FrameworkId::from(reported.framework_id.as_str());
            let task_id = TaskId::from(&info.task_id);
            let recorded = self.frameworks.task(&owner, &task_id);
            if recorded.is_none_or(|task| task.agent != *id || task.described) {
                continue;
            }

            let Some(info) = self.storable_task(&owner, info) else { continue };
            let Some(mut task) = self.frameworks.describe_task(&owner, &task_id, &info) else {
                continue;
            };
            task.executor = info.executor.as_ref().map(|e| ExecutorId::from(&e.executor_id));
            task.count(&mut self.statistics);
            if let Some(latest) = &reported.latest {
                self.set_task_state(now, &owner, &task_id, latest.state());
            }

            let key = (owner, task_id);
            if let Some(change) =
                described_view(&mut self.frameworks, &key, &info, &reported.acknowledged)
            {
                self.output.view(change);
            }
        }
    }

    /// Checks that only connected agents are asked for their tasks, each at most once.
    pub(crate) fn check_descriptions(&self) -> Result<(), Violation> {
        let Descriptions { queued, requested } = &self.descriptions;
        let is_connected =
            |id: &AgentId| self.agents.get(id).is_some_and(|agent| agent.link().is_some());
        match queued
            .iter()
            .chain(requested)
            .find(|id| !is_connected(id) || queued.contains(*id) && requested.contains(*id))
        {
            Some(id) => Err(Violation {
                name: "no-task-lost",
                detail: format!(
                    "the master requests the task list of agent '{id}' twice, or while the agent \
                     is disconnected"
                ),
            }),
            None => Ok(()),
        }
    }
}
