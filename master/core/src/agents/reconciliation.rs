//! Reconciles the tasks that a registering agent reports with the registry.

use std::collections::BTreeSet;
use std::sync::Arc;

use mezzo_proto::internal::v1::AgentTask;
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::storage::v1::{PlaceTasks, Placement};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{AgentId, ExecutorId, FrameworkId, Now, Position, Resources, TaskId};
use prost::Message;

use crate::master::Master;
use crate::tasks::{
    LaunchPosition, Task, described_view, from_master, lost_or, reported_resources, reported_role,
};

/// Facts about a registration that decide how the agent's tasks are reported to frameworks.
pub(super) struct RegistrationContext {
    /// Sequence number of the last launch that the agent received.
    pub(super) last_launch: LaunchPosition,
    /// True if the host rebooted, so that no earlier process survived.
    pub(super) rebooted: bool,
    /// True if the agent was marked unreachable, so that frameworks consider its tasks lost.
    pub(super) tasks_considered_lost: bool,
    /// The agent's resources. If the agent reports a task or executor that the master does not know
    /// yet, the master counts only the kinds of resources that are in this list.
    pub(super) reportable: Resources,
}

/// The result of reconciling an agent's tasks.
#[derive(Default)]
pub(super) struct Reconciliation {
    /// Log position of the entry that adds the agent's previously unknown tasks to the registry.
    pub(super) position: Position,
    /// Reported tasks whose ids have since been reused on other agents.
    pub(super) duplicates: Vec<(FrameworkId, TaskId)>,
}

impl Master {
    /// Reconciles the agent's task list with the registry.
    pub(super) fn reconcile_agent_tasks(
        &mut self,
        now: Now,
        id: &AgentId,
        reported: &[AgentTask],
        context: &RegistrationContext,
    ) -> Reconciliation {
        let mut reconciliation = Reconciliation::default();
        let mut seen = BTreeSet::new();
        let mut added = Vec::new();
        for task in reported {
            let Ok(info) = v1::TaskInfo::decode(task.task_info.as_ref()) else { continue };
            let key = (FrameworkId::from(task.framework_id.as_str()), TaskId::from(&info.task_id));
            let recorded = self.frameworks.task(&key.0, &key.1);
            if recorded.is_some_and(|task| task.agent != *id) {
                // The framework has reused the task id on another agent, so this task is a
                // duplicate and must be killed, unless it has already ended. The master then treats
                // the duplicate as an unknown task, and acknowledges its status updates itself.
                let latest = task.latest.as_ref().map(v1::TaskStatus::state).unwrap_or_default();
                if !mezzo_types::is_terminal(latest) {
                    reconciliation.duplicates.push(key);
                }
                continue;
            }

            added.extend(self.adopt_task(now, id, &key, info, task, context));
            seen.insert(key);
        }

        let missing: BTreeSet<(FrameworkId, TaskId)> = match self.agents.get(id) {
            Some(agent) => agent.tasks().difference(&seen).cloned().collect(),
            None => BTreeSet::new(),
        };
        self.end_missing_tasks(now, &missing, context);

        if !added.is_empty() {
            let command = PlaceTasks { placements: added };
            reconciliation.position = self.output.persist(CommandKind::PlaceTasks(command));
        }
        reconciliation
    }

    /// Updates the master's state with a task that the agent reports. If the registry lacks the
    /// task, returns a record of the task and its agent, which the caller must add to the registry.
    fn adopt_task(
        &mut self,
        now: Now,
        agent: &AgentId,
        key: &(FrameworkId, TaskId),
        info: v1::TaskInfo,
        reported: &AgentTask,
        context: &RegistrationContext,
    ) -> Option<Placement> {
        let (framework_id, id) = key;
        let info = self.storable_task(framework_id, info)?;
        // A task without a status is still waiting for its executor, so it counts as TASK_STAGING.
        let latest = reported.latest.clone().unwrap_or_else(|| v1::TaskStatus {
            state: TaskState::TaskStaging as i32,
            ..v1::TaskStatus::default()
        });
        let state = latest.state();

        let framework = self.frameworks.get(framework_id)?;
        let role = reported_role(&info.resources, framework.roles())
            .or_else(|| framework.roles().first().cloned())
            .unwrap_or_else(|| "*".to_owned());
        // Take the executor from the TaskInfo, not from the status: a command task has no executor,
        // although its statuses carry an executor id.
        let executor = info.executor.as_ref().map(|e| ExecutorId::from(&e.executor_id));
        // If this leader has followed the task, its own history is more complete than the agent's.
        let is_known = framework.tasks().get(id).is_some_and(|task| task.described);
        let acknowledged = if is_known { &[][..] } else { &reported.acknowledged };

        if let Some(mut task) = self.frameworks.describe_task(framework_id, id, &info) {
            task.executor = executor;
            // The master ignores a task's updates if its launch has a higher sequence number than
            // the last launch that the agent received. The agent may have lost that number, but it
            // has the task, so lower the task's number.
            task.launch = task.launch.min(context.last_launch);
            task.unreachable_since_unix_ns = None;
            task.holds_resources = !mezzo_types::is_terminal(state);
            task.state = state;
            task.count(&mut self.statistics);

            self.send_reregistered_status(now, agent, key, &latest, context);
            if let Some(view) = described_view(&mut self.frameworks, key, &info, acknowledged) {
                self.output.view(view);
            }
            return None;
        }

        // The master has no record of the task, so the agent's report becomes that record.
        let resources = reported_resources(&info.resources, &context.reportable, &role);
        let launch = LaunchPosition::default();
        let mut task = Task::new(key.clone(), agent.clone(), role, resources, launch);
        let placement = task.placement();
        task.describe(&info);
        task.executor = executor;
        task.state = state;
        task.holds_resources = !mezzo_types::is_terminal(state);
        task.count(&mut self.statistics);

        self.frameworks.insert_task(task);
        self.agents.insert_task(agent, key.clone());
        self.send_reregistered_status(now, agent, key, &latest, context);
        if let Some(view) = described_view(&mut self.frameworks, key, &info, acknowledged) {
            self.output.view(view);
        }
        Some(placement)
    }

    /// Reports a task's current state after its unreachable agent returned. The update is neither
    /// acknowledged nor retried. Terminal tasks are skipped, because the agent sends their updates.
    fn send_reregistered_status(
        &mut self,
        now: Now,
        agent: &AgentId,
        (framework, id): &(FrameworkId, TaskId),
        latest: &v1::TaskStatus,
        context: &RegistrationContext,
    ) {
        if !context.tasks_considered_lost || mezzo_types::is_terminal(latest.state()) {
            return;
        }

        let reason = Some(Reason::AgentReregistered);
        let message = "Agent reregistered";
        let status = v1::TaskStatus {
            executor_id: latest.executor_id.clone(),
            container_status: latest.container_status.clone(),
            healthy: latest.healthy,
            ready: latest.ready,
            ..from_master(now, id, Some(agent), latest.state(), reason, message)
        };
        self.send_status(framework, status, Position(0));
    }

    /// Ends the tasks that the agent did not report, and removes them from the registry in one log
    /// entry.
    fn end_missing_tasks(
        &mut self,
        now: Now,
        missing: &BTreeSet<(FrameworkId, TaskId)>,
        context: &RegistrationContext,
    ) {
        if is_on(Bug::MasterIgnoresLostLaunch) {
            return;
        }

        let mut statuses = Vec::new();
        for (framework, id) in missing {
            if let Some(status) = self.end_missing_task(now, framework, id, context) {
                statuses.push((framework, status));
            }
        }

        let position = self.forget_tasks(missing);
        for (framework, status) in statuses {
            self.send_status(framework, status, position);
        }
        self.manage_all_unattended(now, missing);
    }

    /// Ends a task that is in the registry but unknown to the agent: the launch never arrived, or
    /// the agent lost the task, for example in a reboot. A terminal state that was already reported
    /// is kept. A task whose terminal update was acknowledged cannot get here, because it is
    /// removed from the registry before the agent drops it. Returns the task's final status.
    fn end_missing_task(
        &mut self,
        now: Now,
        framework_id: &FrameworkId,
        id: &TaskId,
        context: &RegistrationContext,
    ) -> Option<v1::TaskStatus> {
        let framework = self.frameworks.get_mut(framework_id)?;
        let partition_aware = framework.partition_aware();
        let mut task = framework.task_mut(id)?;
        task.holds_resources = false;

        // A launch whose sequence number is above the last one that the agent received
        // (`context.last_launch`) never arrived, which means TASK_DROPPED. But check for a reboot
        // first: the agent does not sync that number to disk, so after a reboot it may be too low,
        // and the task may have run.
        let (precise_state, reason, message) = if context.rebooted {
            (TaskState::TaskGone, Reason::AgentRestarted, "the agent's host was restarted")
        } else if task.launch > context.last_launch {
            let message = "the launch never reached the agent: the connection was lost first";
            (TaskState::TaskDropped, Reason::AgentDisconnected, message)
        } else {
            let message = "the agent registered again and no longer knows the task";
            (TaskState::TaskGone, Reason::AgentRestarted, message)
        };

        let status =
            task.final_status(now, lost_or(partition_aware, precise_state), reason, message);
        if !task.terminal_status_sent() {
            self.statistics.task_ended(framework_id, &status);
        }
        task.last_status = Some(Arc::new(status.clone()));
        self.set_task_state(now, framework_id, id, status.state());
        self.view_task(framework_id, id);
        Some(status)
    }
}
