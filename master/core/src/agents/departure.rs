//! Permanent removal of agents, at their own request or by an operator.

use std::collections::BTreeSet;
use std::sync::Arc;

use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::storage::v1::{AgentRecord, PutAgent, RemoveAgent, agent_record};
use mezzo_proto::v1;
use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::v1::{OperationState, TaskState};
use mezzo_types::{AgentId, FrameworkId, Now, Position, TaskId};

use crate::agents::{Agent, identifying_info};
use crate::effect::{AgentState, Answer, ViewChange};
use crate::input::RequestId;
use crate::master::Master;
use crate::refusal::Refusal;
use crate::tasks::lost_or;
use crate::timers::Timer;

impl Master {
    /// Removes an agent that unregisters. As in Mesos, its tasks become TASK_LOST, even for
    /// PARTITION_AWARE frameworks.
    pub(crate) fn unregister(&mut self, now: Now, id: &AgentId) {
        let link = self.agents.get(id).and_then(|agent| agent.link());
        let message = format!("Agent '{id}' left the cluster");
        let Some(position) = self.remove_with_tasks(now, id, &message, lost) else { return };
        if let Some(link) = link {
            self.output.close_link(link, position);
        }
    }

    /// Handles MARK_AGENT_GONE: removes the agent and bans its id. The call is idempotent.
    pub(crate) fn mark_agent_gone(&mut self, now: Now, request: RequestId, id: &AgentId) {
        if self.agents.is_gone(id) {
            return self.output.reply(request, Ok(Answer::Done));
        }
        let Some(position) = self.remove_and_ban(now, id) else {
            let refusal = Refusal::not_found(format!(
                "no agent has the id '{id}': `mezzo agents` lists them"
            ));
            return self.output.reply(request, Err(refusal));
        };
        self.output.reply_after(request, Ok(Answer::Done), position);
    }

    /// Removes the agent and bans its id. Returns `None` if the agent is unknown.
    pub(crate) fn remove_and_ban(&mut self, now: Now, id: &AgentId) -> Option<Position> {
        let link = self.agents.get(id).and_then(|agent| agent.link());
        let agent = self.take_agent(now, id)?;
        self.statistics.removals += 1;
        self.statistics.removals_gone += 1;

        let info = identifying_info(&agent.info);
        let record = AgentRecord {
            info: Some(info.clone()),
            state: agent_record::State::Gone as i32,
            since_unix_ns: now.unix_ns,
            boot_id: String::new(),
            ..AgentRecord::default()
        };
        let position = self.output.persist(CommandKind::PutAgent(PutAgent { agent: Some(record) }));

        let message = format!("An operator marked agent '{id}' as gone");
        self.end_tasks(now, &agent, position, &message, |partition_aware| {
            let state = lost_or(partition_aware, TaskState::TaskGoneByOperator);
            let reason =
                if partition_aware { Reason::AgentRemovedByOperator } else { Reason::AgentRemoved };
            (state, reason)
        });
        self.end_operations(&agent, Some((OperationState::OperationGoneByOperator, &message)));
        self.prune_unclaimed_frameworks(now);

        self.send_agent_lost(id, position);
        self.remember_gone(info, now.unix_ns);
        if let Some(link) = link {
            self.refuse_link_after(link, &gone_message(id), true, position);
        }
        Some(position)
    }

    /// Removes an agent whose machine went down for maintenance. Its tasks become TASK_LOST, as in
    /// Mesos. The agent kills them, and joins with a new id once the machine is up again.
    pub(crate) fn remove_for_maintenance(&mut self, now: Now, id: &AgentId) {
        let link = self.agents.get(id).and_then(|agent| agent.link());
        let message = format!("The machine of agent '{id}' is down for maintenance");
        let Some(position) = self.remove_with_tasks(now, id, &message, lost) else { return };
        if let Some(link) = link {
            self.refuse_link_after(link, &machine_down_message(id), true, position);
        }
    }

    /// Removes a disconnected agent if its host has rebooted and joined as a new agent. Its tasks
    /// end as after any reboot. A host that crashes does not close its connection, so the new agent
    /// can join before the disconnection.
    pub(super) fn remove_if_replaced(&mut self, now: Now, id: &AgentId) {
        let agent = self.agents.get(id).filter(|agent| agent.link().is_none());
        let Some(successor) = agent.and_then(|agent| agent.successor.clone()) else { return };
        let message = format!("the agent's host was restarted and joined as agent '{successor}'");
        self.output.log_replaced(id.clone(), successor);
        let gone = |partition_aware| {
            (lost_or(partition_aware, TaskState::TaskGone), Reason::AgentRestarted)
        };
        self.remove_with_tasks(now, id, &message, gone);
    }

    /// Removes an agent, and ends its tasks and operations. Returns the log position of its
    /// removal.
    fn remove_with_tasks(
        &mut self,
        now: Now,
        id: &AgentId,
        message: &str,
        final_state: impl Fn(bool) -> (TaskState, Reason),
    ) -> Option<Position> {
        let agent = self.take_agent(now, id)?;
        self.statistics.removals += 1;
        self.statistics.removals_unregistered += 1;
        let position =
            self.output.persist(CommandKind::RemoveAgent(RemoveAgent { agent_id: id.to_string() }));
        self.end_tasks(now, &agent, position, message, final_state);
        self.end_operations(&agent, Some((OperationState::OperationUnknown, message)));
        self.prune_unclaimed_frameworks(now);
        self.send_agent_lost(id, position);
        self.output.view(ViewChange::AgentRemoved(id.clone()));
        Some(position)
    }

    /// Records the agent as gone, so that its id is rejected from now on.
    pub(crate) fn remember_gone(&mut self, info: v1::AgentInfo, since_unix_ns: i64) {
        let Some(id) = info.id.as_ref().map(AgentId::from) else { return };
        self.agents.ban(id, since_unix_ns);
        self.output.view(ViewChange::Agent {
            info,
            version: String::new(),
            release: String::new(),
            state: AgentState::Gone,
            since_unix_ns,
            registered_unix_ns: since_unix_ns,
            total: Vec::new(),
            deactivated: false,
            drain: None,
            condition: None,
            port_blocked: false,
            volume_drivers: Vec::new(),
        });
    }

    /// Removes the agent from the master's state and returns its record. The caller must remove the
    /// agent's tasks from their frameworks.
    fn take_agent(&mut self, now: Now, id: &AgentId) -> Option<Agent> {
        self.unlink(now, id);
        self.cancel_removal(id);
        self.drop_executors_of_agent(id);
        self.forget_ending(id);
        let agent = self.agents.remove(id)?;
        if let Some(due) = agent.reregister_due_ns {
            self.timers.cancel(due, Timer::Reregister(id.clone()));
        }
        self.allocator.remove_agent(id);
        self.forget_inverse_offers_of_agent(id);
        Some(agent)
    }

    /// Reports the tasks of a removed agent as ended and removes them from the registry.
    /// `final_state` chooses the state and reason, given whether the framework is PARTITION_AWARE.
    /// Terminal tasks keep their state.
    fn end_tasks(
        &mut self,
        now: Now,
        agent: &Agent,
        removal_position: Position,
        message: &str,
        final_state: impl Fn(bool) -> (TaskState, Reason),
    ) {
        let mut statuses = Vec::new();
        for (framework_id, id) in agent.tasks() {
            let Some(framework) = self.frameworks.get_mut(framework_id) else { continue };
            let (state, reason) = final_state(framework.partition_aware());
            let Some(mut task) = framework.task_mut(id) else { continue };

            // No resources need to be released, because the agent was already removed from the
            // allocator with all its allocations.
            task.holds_resources = false;
            let status = task.final_status(now, state, reason, message);
            if !task.terminal_status_sent() {
                self.statistics.task_ended(framework_id, &status);
            }

            task.last_status = Some(Arc::new(status.clone()));
            self.set_task_state(now, framework_id, id, status.state());
            self.view_task(framework_id, id);
            statuses.push((framework_id, status));
        }

        let forget_position = self.forget_tasks(agent.tasks());
        for (framework, status) in statuses {
            self.send_status(framework, status, removal_position.max(forget_position));
        }

        self.conditions.forget(agent.id(), &mut self.output);
        self.manage_all_unattended(now, agent.tasks());
    }

    /// Removes each framework of the `lost` tasks if it is unattended (runs without a scheduler)
    /// and has no tasks left. See `manage_unattended`.
    pub(super) fn manage_all_unattended(
        &mut self,
        now: Now,
        lost: &BTreeSet<(FrameworkId, TaskId)>,
    ) {
        let frameworks: BTreeSet<&FrameworkId> =
            lost.iter().map(|(framework, _)| framework).collect();
        for framework in frameworks {
            self.manage_unattended(now, framework);
        }
    }

    /// Removes an agent and its tasks without notifying frameworks. No notification is needed in
    /// the two cases that use this. Either the agent was unreachable for too long, and frameworks
    /// were already told that its tasks are unreachable. Or the agent is disconnected and has no
    /// tasks.
    pub(crate) fn forget_agent(&mut self, now: Now, id: &AgentId) {
        let Some(agent) = self.take_agent(now, id) else { return };
        self.output.persist(CommandKind::RemoveAgent(RemoveAgent { agent_id: id.to_string() }));
        self.forget_tasks(agent.tasks());
        self.end_operations(&agent, None);
        self.conditions.forget(id, &mut self.output);
        self.output.view(ViewChange::AgentRemoved(id.clone()));
        self.manage_all_unattended(now, agent.tasks());
    }
}

fn lost(_partition_aware: bool) -> (TaskState, Reason) {
    (TaskState::TaskLost, Reason::AgentRemoved)
}

/// Returns the rejection message for an agent that was marked gone.
pub(crate) fn gone_message(id: &AgentId) -> String {
    format!(
        "agent '{id}' was marked gone by an operator and cannot come back: the agent now kills its \
         tasks and stops; after a restart, the host joins as a new agent"
    )
}

/// Returns the rejection message for an agent whose machine is down.
pub(crate) fn machine_down_message(id: &AgentId) -> String {
    format!(
        "the machine of agent '{id}' is down for maintenance: the agent kills its tasks and stops; if restarted \
         once the machine is up (`mezzo maintenance stop`), the host joins as a new agent"
    )
}
