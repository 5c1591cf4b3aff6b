//! Marks agents unreachable when they are silent or disconnected for too long. They wait in a
//! rate-limited queue, and can still return while queued.
//!
//! The master kills no task. It reports `TASK_UNREACHABLE`, or `TASK_LOST` to a framework that is
//! not partition-aware. Such a framework can thus get `TASK_RUNNING` after `TASK_LOST`. The id of
//! an unreachable task stays in use, and a kill takes effect when the agent returns.

use std::sync::Arc;

use mezzo_proto::storage::v1::agent_record;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{AgentId, FrameworkId, Now, Position, TaskId};

use crate::effect::ViewChange;
use crate::master::Master;
use crate::tasks::{from_master, lost_or, time_info};
use crate::timers::Timer;

/// State of the rate limiter for marking agents unreachable.
#[derive(Debug, Default)]
pub(crate) struct RemovalRate {
    /// Earliest monotonic time at which the next agent may be marked unreachable.
    next_allowed_ns: u64,
    /// Monotonic time of the timer that processes the queue next, if that timer is set.
    due_ns: Option<u64>,
}

impl Master {
    pub(crate) fn reregister_timeout(&mut self, now: Now, id: &AgentId) {
        let Some(agent) = self.agents.get_mut(id) else { return };
        if agent.reregister_due_ns.is_some_and(|due| due <= now.mono_ns) {
            agent.reregister_due_ns = None;
            self.schedule_removal(now, id);
        }
    }

    /// Handles agents from the registry that did not reregister in time after a failover. If too
    /// many are missing, the master stops instead of marking them unreachable, because the network
    /// or this master is the more likely cause.
    pub(crate) fn recovery_timeout(&mut self, now: Now) {
        let missing: Vec<AgentId> = self.agents.recovered().iter().cloned().collect();
        if missing.is_empty() {
            return;
        }

        let missing_percent =
            100.0 * missing.len() as f64 / self.agents.initially_recovered().max(1) as f64;
        let limit = self.config.recovery_agent_removal_limit_percent;
        if missing_percent > limit {
            self.output.halt(format!(
                "{} of {} agents ({missing_percent:.0}%) did not come back within {} s after this master took the lead, \
                 more than --recovery-agent-removal-limit={limit}% allows to be marked unreachable: check that \
                 agents can reach this master, or raise the limit, then restart the master",
                missing.len(),
                self.agents.initially_recovered(),
                self.config.agent_reregister_timeout.as_secs_f64(),
            ));
            return;
        }

        for id in missing {
            self.statistics.recovery_removals += 1;
            self.schedule_removal(now, &id);
        }
    }

    /// Queues the agent to be marked unreachable. Without a rate limit, that happens immediately.
    pub(crate) fn schedule_removal(&mut self, now: Now, id: &AgentId) {
        if !self.agents.schedule_removal(id) {
            return;
        }
        self.statistics.unreachable_scheduled += 1;
        // Frameworks should not launch tasks on an agent that does not answer.
        self.allocator.deactivate_agent(id);
        self.rescind_offers_of_agent(now, id);
        self.run_removals(now);
    }

    /// Cancels marking the agent unreachable, because it answered again or is being removed for
    /// another reason.
    pub(crate) fn cancel_removal(&mut self, id: &AgentId) {
        if self.agents.cancel_removal(id) {
            self.statistics.unreachable_canceled += 1;
        }
    }

    /// Marks as many queued agents unreachable as the rate limit allows.
    pub(crate) fn run_removals(&mut self, now: Now) {
        if self.removal_rate.due_ns.is_some_and(|due| now.reached(due)) {
            self.removal_rate.due_ns = None;
        }

        while self.agents.has_removals() {
            let next_allowed = self.removal_rate.next_allowed_ns;
            if !now.reached(next_allowed) {
                if self.removal_rate.due_ns.is_none() {
                    self.removal_rate.due_ns = Some(next_allowed);
                    self.timers.set(next_allowed, Timer::Removal);
                }
                return;
            }

            let Some(id) = self.agents.next_removal() else { return };
            if let Some(limit) = self.config.agent_removal_rate_limit {
                self.removal_rate.next_allowed_ns = now.plus(limit.interval());
            }
            self.mark_unreachable(now, &id);
        }
    }

    /// Marks the agent unreachable until it returns. Its tasks may still be running and stay in the
    /// registry.
    fn mark_unreachable(&mut self, now: Now, id: &AgentId) {
        let link = self.agents.get(id).and_then(|agent| agent.link());
        self.unlink(now, id);
        if let Some(link) = link {
            self.output.close_link(link, Position(0));
        }
        self.forget_ending(id);

        let Some(agent) = self.agents.mark_unreachable(now, id) else { return };
        self.output.log_unreachable(id.clone(), agent.info().hostname.clone());
        if let Some(due) = agent.reregister_due_ns.take() {
            self.timers.cancel(due, Timer::Reregister(id.clone()));
        }
        let tasks: Vec<(FrameworkId, TaskId)> = agent.tasks().iter().cloned().collect();

        self.statistics.unreachable_completed += 1;
        self.statistics.removals += 1;
        self.statistics.removals_unhealthy += 1;

        let position = self.persist_agent(now, id, agent_record::State::Unreachable);
        for (framework, task) in tasks {
            self.task_unreachable(now, &framework, &task, position);
        }

        self.conditions.forget(id, &mut self.output);
        self.operations_unreachable(id, position);
        self.allocator.remove_agent(id);
        self.drop_executors_of_agent(id);
        self.send_agent_lost(id, position);
        self.view_agent(id);
        self.remove_if_replaced(now, id);
    }

    fn task_unreachable(
        &mut self,
        now: Now,
        framework_id: &FrameworkId,
        id: &TaskId,
        after: Position,
    ) {
        let Some(framework) = self.frameworks.get_mut(framework_id) else { return };
        let partition_aware = framework.partition_aware();
        let Some(mut task) = framework.task_mut(id) else { return };

        // Do not release the task's resources here: the caller removes the whole agent from the
        // allocator.
        task.holds_resources = false;
        // Do not report a terminal task as unreachable. The agent keeps the task's terminal status
        // update and resends it when it reconnects.
        if mezzo_types::is_terminal(task.state) {
            return;
        }

        let is_new_to_view = task.counted_state.is_none();
        task.unreachable_since_unix_ns = Some(now.unix_ns);
        task.count(&mut self.statistics);
        let state = lost_or(partition_aware, TaskState::TaskUnreachable);
        if state == TaskState::TaskLost {
            self.statistics.task_reached(state);
        }

        let mut status = from_master(
            now,
            id,
            Some(&task.agent),
            state,
            Some(Reason::AgentRemoved),
            format!("Agent '{}' is unreachable", task.agent),
        );
        self.statistics.task_ended(framework_id, &status);
        status.unreachable_time = partition_aware.then(|| time_info(now.unix_ns));

        let added = is_new_to_view.then(|| ViewChange::Task(task.to_view(None)));
        let delta = ViewChange::TaskDelta(task.to_delta(Some(Arc::new(status.clone()))));
        for change in added.into_iter().chain([delta]) {
            self.output.view(change);
        }
        self.send_status(framework_id, status, after);
    }
}
