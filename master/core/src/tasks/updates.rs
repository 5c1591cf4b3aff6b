//! Forwarding of status updates from agents to frameworks, and of acknowledgements in the other
//! direction.

use std::sync::Arc;

use mezzo_proto::internal::v1::{Acknowledge, StatusUpdate, master_to_agent};
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::storage::v1::{ForgetTasks, TaskKey};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::scheduler::call;
use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{AgentId, FrameworkId, Now, Position, TaskId, essential_status, status_bytes};

use crate::effect::ViewChange;
use crate::input::LinkId;
use crate::master::Master;
use crate::size;
use crate::tasks::{LaunchPosition, STATUS_BYTES_MAX, truncated_status};

/// Size up to which a stored status does not count against the principal's memory budget, so that
/// ordinary updates need no budget check.
pub(super) const UNCHARGED_STATUS_BYTES: usize = 1024;

impl Master {
    /// Handles a status update from an agent, and forwards it to the framework. The message also
    /// carries the task's latest state, which can be newer than the status and decides whether the
    /// task still holds its resources. The agent retries until it receives the acknowledgement.
    pub(crate) fn status_update(
        &mut self,
        now: Now,
        link: LinkId,
        agent: &AgentId,
        update: StatusUpdate,
    ) {
        let framework = FrameworkId::from(update.framework_id.as_str());
        let latest = update.latest_state();
        let Some(mut status) = update.status else {
            self.statistics.updates_invalid += 1;
            return;
        };

        let id = TaskId::from(&status.task_id);
        let task = self.frameworks.task_mut(&framework, &id);
        let Some(mut task) = task.filter(|task| task.agent == *agent) else {
            self.statistics.updates_invalid += 1;
            self.acknowledge_unexpected(link, &framework, &id, status.uuid);
            return;
        };

        // If the agent sent the update before it received this task's launch, the update is about
        // an earlier task with the same id. Applying it could end the new task on the master only:
        // the task would keep running on the agent while its resources are offered again.
        if update.last_launch.is_some_and(|last| task.launch > LaunchPosition::from(last)) {
            self.statistics.updates_invalid += 1;
            return;
        }
        self.statistics.updates_valid += 1;

        // Even a truncated status keeps its ids and its UUID, so their lengths must be limited.
        status.uuid.take_if(|uuid| uuid.len() > size::STATUS_ID_BYTES_MAX);
        status.executor_id.take_if(|id| id.value.len() > size::STATUS_ID_BYTES_MAX);
        if status.agent_id.as_ref().is_some_and(|id| id.value.len() > size::STATUS_ID_BYTES_MAX) {
            status.agent_id = Some(agent.into());
        }

        if task.waits_for(&status) || task.has_acknowledged(&status) {
            self.handle_repeated_update(now, link, &framework, status, latest);
            self.manage_unattended(now, &framework);
            return;
        }

        // The framework receives the full status. The master stores a truncated copy if it is
        // large.
        let bytes = status_bytes(&status);
        let mut truncated = (bytes > STATUS_BYTES_MAX).then(|| truncated_status(&status));
        let bytes = truncated.as_ref().map_or(bytes, status_bytes);
        if bytes > UNCHARGED_STATUS_BYTES {
            if !self.frameworks.charge_status(&framework, &id, bytes) {
                truncated = Some(essential_status(&status));
            }
            let Some(charged) = self.frameworks.task_mut(&framework, &id) else { return };
            task = charged;
        }

        let is_complete = truncated.is_none();
        let stored = Arc::new(truncated.unwrap_or_else(|| status.clone()));
        if status.uuid.is_some() {
            task.only_agent_has_update = !is_complete;
            task.await_acknowledgement(Arc::clone(&stored));
        }
        // Keep a terminal status even if a delayed older update arrives.
        if !task.terminal_status_sent() {
            if mezzo_types::is_terminal(stored.state()) {
                self.statistics.task_ended(&framework, &stored);
            }
            task.last_status = Some(stored);
        }

        if is_on(Bug::MasterAcknowledgesOnForward) {
            self.acknowledge_unexpected(link, &framework, &id, status.uuid.clone());
        }
        self.set_task_state(now, &framework, &id, latest);
        self.view_task(&framework, &id);
        self.send_status(&framework, status, Position(0));
        self.manage_unattended(now, &framework);
    }

    /// Handles an update that the agent sent again. If the framework has acknowledged the update,
    /// the acknowledgement is resent; otherwise the update is forwarded again. An overloaded master
    /// receives many retries, so this path updates the API view (the copy of the state that serves
    /// reads) only if the state changed.
    fn handle_repeated_update(
        &mut self,
        now: Now,
        link: LinkId,
        framework: &FrameworkId,
        status: v1::TaskStatus,
        latest: TaskState,
    ) {
        let id = TaskId::from(&status.task_id);
        let task = self.frameworks.task(framework, &id);
        let Some(task) = task else { return };

        let is_unacknowledged = task.waits_for(&status);
        let state_changed = task.state != latest;
        if state_changed {
            self.set_task_state(now, framework, &id, latest);
            self.view_task(framework, &id);
        }

        if is_unacknowledged {
            self.send_status(framework, status, Position(0));
        } else {
            self.acknowledge_unexpected(link, framework, &id, status.uuid);
        }
    }

    /// Records the newest state of a task. As in Mesos, a terminal state releases the task's
    /// resources immediately, before the framework acknowledges the update.
    pub(crate) fn set_task_state(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        id: &TaskId,
        state: TaskState,
    ) {
        let task = self.frameworks.task_mut(framework, id);
        let Some(mut task) = task else { return };
        // Updates can be duplicated; an older update must not undo a terminal state.
        if mezzo_types::is_terminal(task.state) {
            return;
        }

        task.state = state;
        // Add the task to the API view (the copy of the state that serves reads) first if it is not
        // there yet.
        let first_view = task.counted_state.is_none().then(|| ViewChange::Task(task.to_view(None)));
        task.count_as(&mut self.statistics, Some(state));

        if mezzo_types::is_terminal(state) {
            self.agents.work_ended(&task.agent);
            if std::mem::take(&mut task.holds_resources) {
                self.allocator.recover(now, framework, &task.agent, &task.resources, None);
            }
        }
        if let Some(first_view) = first_view {
            self.output.view(first_view);
        }
    }

    /// Acknowledges, on the framework's behalf, an update that the master does not expect. Either
    /// the framework was removed, or the framework has already acknowledged the update and that
    /// acknowledgement has not reached the agent.
    fn acknowledge_unexpected(
        &mut self,
        link: LinkId,
        framework: &FrameworkId,
        task: &TaskId,
        uuid: Option<bytes::Bytes>,
    ) {
        let Some(uuid) = uuid else { return };
        let acknowledge =
            Acknowledge { framework_id: framework.to_string(), task_id: task.to_string(), uuid };
        // Wait for all pending log entries: the agent must not drop the task before its removal
        // from the registry is committed.
        let after = self.output.last_position();
        self.output.send_agent(link, master_to_agent::Message::Acknowledge(acknowledge), after);
    }

    /// Handles ACKNOWLEDGE, which must name the status update that awaits acknowledgement.
    ///
    /// For a terminal update, the master first commits the task's removal from the registry, and
    /// only then forwards the acknowledgement, which lets the agent forget the task. So an agent
    /// never forgets an ended task that the registry still lists, and a new leader cannot mistake
    /// that task for a lost task.
    pub(crate) fn acknowledge(&mut self, framework: &FrameworkId, call: &call::Acknowledge) {
        let id = TaskId::from(&call.task_id);
        let agent_id = AgentId::from(&call.agent_id);
        let task = self.frameworks.task_mut(framework, &id);
        let task = task.filter(|task| task.agent == agent_id);
        let Some(acknowledged) = task.and_then(|mut task| task.acknowledge(&call.uuid)) else {
            self.statistics.acknowledgements_invalid += 1;
            return;
        };
        self.statistics.acknowledgements_valid += 1;

        let ended = mezzo_types::is_terminal(acknowledged.state());
        let link = self.agents.get(&agent_id).and_then(|agent| agent.link());
        let mut after = if ended { self.forget_task(framework, &id) } else { Position(0) };
        if is_on(Bug::MasterAcknowledgesEarly) {
            after = Position(0);
        }

        let Some(link) = link else { return };
        let message = Acknowledge {
            framework_id: framework.to_string(),
            task_id: id.to_string(),
            uuid: call.uuid.clone(),
        };
        self.output.send_agent(link, master_to_agent::Message::Acknowledge(message), after);
    }

    /// Removes a terminal task from memory and from the registry.
    pub(crate) fn forget_task(&mut self, framework: &FrameworkId, id: &TaskId) -> Position {
        self.forget_tasks(std::iter::once(&(framework.clone(), id.clone())))
    }

    /// Removes tasks from memory and from the registry with one command.
    pub(crate) fn forget_tasks<'a>(
        &mut self,
        keys: impl IntoIterator<Item = &'a (FrameworkId, TaskId)>,
    ) -> Position {
        let mut tasks = Vec::new();
        for key @ (framework, id) in keys {
            let Some(mut task) = self.frameworks.remove_task(framework, id) else { continue };
            task.count_as(&mut self.statistics, None);
            self.agents.remove_task(&task.agent, key);
            self.output.view(ViewChange::TaskCompleted(framework.clone(), id.clone()));
            tasks.push(TaskKey { framework_id: framework.to_string(), task_id: id.to_string() });
        }

        if tasks.is_empty() {
            return Position(0);
        }
        self.output.persist(CommandKind::ForgetTasks(ForgetTasks { tasks }))
    }
}
