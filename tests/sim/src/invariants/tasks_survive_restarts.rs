//! `tasks-survive-restarts`: tasks keep running when agent, launcher, master or framework crash and
//! restart.
//!
//! An agent may only signal or destroy a running command for an external reason: a kill request,
//! the removal of the framework, an exceeded resource or time limit, an eviction, a drain, the
//! failure of a task of the same group, or the agent leaving the cluster. A pod must outlive its
//! tasks.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_agent_container::{ContainerSpec, Workload};
use mezzo_agent_core::Change;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::storage::v1::command::Command as Kind;
use mezzo_proto::storage::v1::{Command, TaskRecord, framework_record};
use mezzo_proto::v1::TaskState;
use mezzo_types::{ContainerId, is_terminal};

use super::Invariant;
use crate::fact::{Fact, TaskKey};

/// A task group: its pod's container, and the term and sequence number of its launch.
type Group = (ContainerId, u64, u64);

#[derive(Default)]
pub(super) struct TasksSurviveRestarts {
    /// Tasks that a framework or an operator asked to kill.
    kill_requested: BTreeSet<TaskKey>,
    completed_frameworks: BTreeSet<String>,
    /// Tasks that an agent was told to kill.
    kill_sent: BTreeSet<(usize, TaskKey)>,
    shutdown_sent: BTreeSet<(usize, String)>,
    /// Containers that exceeded a limit and may be killed.
    exceeded_limit: BTreeSet<(usize, ContainerId)>,
    /// Containers whose task has a time limit.
    time_limited: BTreeSet<(usize, ContainerId)>,
    /// Agents that are leaving the cluster, and therefore kill all their tasks.
    leaving: BTreeSet<usize>,
    /// Agents that were told to drain.
    drained: BTreeSet<usize>,
    /// The running containers of each pod.
    pods: BTreeMap<ContainerId, BTreeSet<ContainerId>>,
    groups: BTreeMap<ContainerId, Group>,
    /// Groups with a task that ended without success.
    broken_groups: BTreeSet<Group>,
}

impl TasksSurviveRestarts {
    fn note_completed_framework(&mut self, command: &Command) {
        let Some(Kind::PutFramework(put)) = &command.command else { return };
        let framework = put.framework.clone().unwrap_or_default();
        let id = framework.info.as_ref().and_then(|info| info.id.as_ref());
        if framework.state() == framework_record::State::Completed {
            self.completed_frameworks.extend(id.map(|id| id.value.clone()));
        }
    }

    /// Notes the group of a task in a pod, and whether the task has broken its group by failing.
    fn note_task_group(&mut self, record: &TaskRecord) {
        let container = ContainerId::from(record.container_id.as_str());
        let (Some(pod), Some(launch)) = (container.parent(), record.position) else {
            return;
        };

        let group = (pod, launch.term, launch.sequence);
        let state = record.latest.as_ref().map(|status| status.state());
        if state.is_some_and(|state| is_terminal(state) && state != TaskState::TaskFinished) {
            self.broken_groups.insert(group.clone());
        }
        self.groups.insert(container, group);
    }

    fn has_reason_to_kill(&self, agent: usize, container: &ContainerId, key: &TaskKey) -> bool {
        let container_key = (agent, container.clone());
        self.kill_sent.contains(&(agent, key.clone()))
            || self.shutdown_sent.contains(&(agent, key.0.clone()))
            || self.exceeded_limit.contains(&container_key)
            || container.parent().is_some_and(|pod| self.exceeded_limit.contains(&(agent, pod)))
            || self.groups.get(container).is_some_and(|group| self.broken_groups.contains(group))
            || self.time_limited.contains(&container_key)
            || self.drained.contains(&agent)
            || self.leaving.contains(&agent)
    }
}

impl Invariant for TasksSurviveRestarts {
    fn name(&self) -> &'static str {
        "tasks-survive-restarts"
    }

    fn observe(&mut self, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::FrameworkCalls { id: Some(id), call, .. } => {
                let task = call.kill.as_ref().map(|kill| kill.task_id.value.clone());
                self.kill_requested.extend(task.map(|task| (id.to_string(), task)));
            }
            Fact::OperatorKills { key } => {
                self.kill_requested.insert(key.clone());
            }
            Fact::Committed { command, .. } => self.note_completed_framework(command),
            Fact::AgentReceives { agent, message: ToAgent::KillTask(kill) } => {
                let key = (kill.framework_id.clone(), kill.task_id.clone());
                if !self.kill_requested.contains(&key) {
                    return Err(format!(
                        "agent {agent} is told to kill task {key:?} without a kill request"
                    ));
                }
                self.kill_sent.insert((*agent, key));
            }
            Fact::AgentReceives { agent, message: ToAgent::ShutdownFramework(shutdown) } => {
                let id = shutdown.framework_id.clone();
                if !self.completed_frameworks.contains(&id) {
                    return Err(format!(
                        "agent {agent} is told to shut down framework {id}, which was not removed"
                    ));
                }
                self.shutdown_sent.insert((*agent, id));
            }
            Fact::AgentReceives { agent, message: ToAgent::Drain(_) } => {
                self.drained.insert(*agent);
            }
            // `eviction-allowed` checks the reason of an eviction.
            Fact::Recorded { agent, change: Change::PutContainer(record) }
                if super::eviction_allowed::is_evicted(record) =>
            {
                self.exceeded_limit.insert((*agent, record.container_id.as_str().into()));
            }
            Fact::MemoryLimitExceeded { agent, container } => {
                self.exceeded_limit.insert((*agent, (*container).clone()));
            }
            Fact::LaunchesContainer { agent, spec, .. } if has_time_limit(spec) => {
                self.time_limited.insert((*agent, spec.container_id.clone()));
            }
            Fact::LaunchesContainer { spec, .. } if spec.is_pod() => {
                self.pods.insert(spec.container_id.clone(), BTreeSet::new());
            }
            Fact::CommandStarted { container, .. } if let Some(pod) = container.parent() => {
                self.pods.entry(pod).or_default().insert((*container).clone());
            }
            Fact::CommandEnded { container, .. } if let Some(pod) = container.parent() => {
                self.pods.entry(pod).or_default().remove(*container);
            }
            Fact::Recorded { change: Change::PutTask(_, _, record), .. } => {
                self.note_task_group(record);
            }
            Fact::StopsContainer { agent, container, key, .. }
                if let Some(tasks) = self.pods.get(*container)
                    && !tasks.is_empty()
                    && !self.leaving.contains(agent) =>
            {
                return Err(format!("agent {agent} destroys pod {key:?} before its tasks"));
            }
            // A pod without tasks needs no other reason to end.
            Fact::StopsContainer { container, .. } if self.pods.contains_key(*container) => {}
            Fact::AgentLeaves { agent } => {
                self.leaving.insert(*agent);
            }
            Fact::AgentLeft { agent } => {
                self.leaving.remove(agent);
            }
            Fact::StopsContainer { agent, container, key, is_running: true }
                if !self.has_reason_to_kill(*agent, container, key) =>
            {
                return Err(format!(
                    "agent {agent} kills the running task {key:?} without a reason"
                ));
            }
            _ => {}
        }
        Ok(())
    }
}

/// Returns true if the task has a time limit, which the agent enforces.
fn has_time_limit(spec: &ContainerSpec) -> bool {
    match &spec.workload {
        Workload::Task(task) => task.max_completion_time.is_some(),
        Workload::Executor(_) => false,
    }
}
