//! Draining, deactivation and reactivation of agents.
//!
//! ```text
//!            DRAIN_AGENT               nothing runs         mark_gone
//! in service ───────────▶ DRAINING ───────────────▶ DRAINED ─────────▶ gone
//!     │ DEACTIVATE_AGENT
//!     ▼
//! deactivated
//! ```
//!
//! REACTIVATE_AGENT returns a deactivated or DRAINED agent to service.
//!
//! The agent kills its tasks itself. The master sends `Drain` when the drain starts, and again
//! after every registration during the drain. If no `Drain` follows a registration, the agent
//! concludes that the drain is over.
//!
//! A graceful drain begins with a wait, during which frameworks get inverse offers and move their
//! tasks. The agent gets no `Drain` until the wait ends, so REACTIVATE_AGENT can cancel the drain.
//! `move_timeout` is set only during the wait.
//!
//! A repeated drain replaces all settings. A drain or a reactivation of a disconnected agent takes
//! effect when the agent returns; Mesos refuses such a reactivation. A framework that neither moves
//! its tasks nor declines the inverse offer delays the drain until the deadline.

use std::time::Duration;

use mezzo_proto::internal::v1::{Drain, master_to_agent};
use mezzo_proto::storage::v1::agent_record;
use mezzo_proto::v1;
use mezzo_proto::v1::DrainState;
use mezzo_types::{AgentId, FrameworkId, Now, Position, TaskId};

use super::conditions::Condition;
use crate::agents::Agent;
use crate::input::LinkId;
use crate::master::Master;
use crate::operator::Outcome;
use crate::refusal::{Refusal, invalid};

impl Agent {
    pub(crate) fn is_draining(&self) -> bool {
        self.drain.as_ref().is_some_and(|(info, _)| info.state() == DrainState::Draining)
    }

    /// Returns the end of the wait for frameworks, if a graceful drain is waiting.
    pub(crate) fn move_deadline_unix_ns(&self) -> Option<i64> {
        let (info, since) = self.drain?;
        Some(since.saturating_add(info.config.move_timeout?.nanoseconds))
    }
}

impl Master {
    /// Handles DRAIN_AGENT. A disconnected agent is notified when it returns. A repeated call
    /// replaces the settings.
    pub(crate) fn drain_agent(
        &mut self,
        now: Now,
        id: &AgentId,
        mut config: v1::DrainConfig,
    ) -> Outcome {
        let Some(agent) = self.agents.get(id) else { return Err(unknown_agent(id)) };
        for (field, time) in
            [("max_grace_period", config.max_grace_period), ("move_timeout", config.move_timeout)]
        {
            if let Some(time) = time.filter(|time| time.nanoseconds < 0) {
                return Err(invalid!(
                    "drain_agent.{field} is {} ns: it must not be negative",
                    time.nanoseconds
                ));
            }
        }
        if agent.link().is_some() && self.maintenance.machine_of(agent).is_some() {
            return Err(invalid!(
                "agent '{id}' is on a machine in the maintenance schedule: remove the machine from the schedule \
                 before draining the agent"
            ));
        }

        if agent.drain.is_some() && agent.move_deadline_unix_ns().is_none() {
            // It is too late to wait: the agent may already be killing its tasks.
            config.move_timeout = None;
        }
        Ok(self.start_drain(now, id, config, now.unix_ns))
    }

    /// Persists a drain, and notifies either the frameworks or the agent.
    fn start_drain(
        &mut self,
        now: Now,
        id: &AgentId,
        config: v1::DrainConfig,
        since_unix_ns: i64,
    ) -> Position {
        let info = v1::DrainInfo { state: DrainState::Draining as i32, config };
        let position = self.set_drain_state(now, id, true, Some((info, since_unix_ns)));
        self.agents.work_ended(id);
        if config.move_timeout.is_some() {
            self.rescind_inverse_offers_of_drain(id);
        } else if let Some(link) = self.agents.get(id).and_then(|agent| agent.link()) {
            let message = Drain { config: Some(config), ended: false };
            self.output.send_agent(link, master_to_agent::Message::Drain(message), position);
        }
        position
    }

    /// Handles DEACTIVATE_AGENT. A drain in progress continues.
    pub(crate) fn deactivate_agent(&mut self, now: Now, id: &AgentId) -> Outcome {
        let Some(agent) = self.agents.get(id) else { return Err(unknown_agent(id)) };
        let drain = agent.drain;
        Ok(self.set_drain_state(now, id, true, drain))
    }

    /// Handles REACTIVATE_AGENT. Fails while the agent is killing its tasks.
    pub(crate) fn reactivate_agent(&mut self, now: Now, id: &AgentId) -> Outcome {
        let Some(agent) = self.agents.get(id) else { return Err(unknown_agent(id)) };
        if !agent.deactivated {
            return Err(invalid!("agent '{id}' is not deactivated, so it cannot be reactivated"));
        }
        let is_waiting = agent.move_deadline_unix_ns().is_some();
        if agent.is_draining() && !is_waiting {
            return Err(invalid!(
                "agent '{id}' is still in the DRAINING state: wait until it is DRAINED before \
                 reactivating it; `mezzo agents` shows the state; if tasks do not end, shorten \
                 the drain with `mezzo drain {id} --now --max-grace 10s`"
            ));
        }

        let was_drained = agent.drain.is_some() && !is_waiting;
        let position = self.set_drain_state(now, id, false, None);
        self.rescind_inverse_offers_of_drain(id);

        let Some(agent) = self.agents.get(id) else { return Ok(position) };
        let link = agent.link();
        let to_be_removed = agent.awaits_removal();
        if let Some(link) = link {
            if was_drained {
                let message = Drain { config: None, ended: true };
                self.output.send_agent(link, master_to_agent::Message::Drain(message), position);
            }
            if !to_be_removed {
                self.allocator.activate_agent(now, id);
            }
        }
        Ok(position)
    }

    /// Persists the agent's deactivation and drain state, and stops its offers if it is
    /// deactivated.
    fn set_drain_state(
        &mut self,
        now: Now,
        id: &AgentId,
        deactivated: bool,
        drain: Option<(v1::DrainInfo, i64)>,
    ) -> Position {
        let Some(agent) = self.agents.set_deactivated(id, deactivated) else { return Position(0) };
        agent.drain = drain;

        let (state, since_unix_ns) = match agent.unreachable_since_unix_ns() {
            Some(since) => (agent_record::State::Unreachable, since),
            None => (agent_record::State::Admitted, agent.registered_unix_ns),
        };
        let position = self.persist_agent(Now { unix_ns: since_unix_ns, ..now }, id, state);
        if let Some(agent) = self.agents.get_mut(id) {
            // Later offers and messages about the agent must wait until this log entry is
            // committed.
            agent.depend_on(position);
        }

        self.set_condition(now, id, Condition { deactivated, ..self.conditions.get(id) });
        if deactivated {
            self.allocator.deactivate_agent(id);
            self.rescind_offers_of_agent(now, id);
        }
        self.view_agent(id);
        position
    }

    /// Resends `Drain` to a reregistering agent, even if the master considers the drain complete.
    /// The agent may have lost its on-disk record of the drain. It may also have received a delayed
    /// launch, whose task it must now kill.
    pub(crate) fn repeat_drain(&mut self, link: LinkId, id: &AgentId) {
        let Some(agent) = self.agents.get(id) else { return };
        let Some((info, _)) = &agent.drain else { return };
        if info.config.move_timeout.is_none() {
            let message = Drain { config: Some(info.config), ended: false };
            // `Drain` need not wait for a commit, hence `Position(0)`. It is queued behind
            // `Registered`, which is sent only after the log entries about this agent are
            // committed.
            self.output.send_agent(link, master_to_agent::Message::Drain(message), Position(0));
        }
        self.agents.work_ended(id);
    }

    /// Ends the wait of graceful drains. Completes the drain of idle agents, and marks them gone if
    /// the operator requested that.
    pub(crate) fn complete_drains(&mut self, now: Now) {
        while let Some(id) = self.agents.next_maybe_drained() {
            let Some(agent) = self.agents.get(&id) else { continue };
            // The master's records of a disconnected agent may be out of date, so wait until the
            // agent reconnects.
            if !agent.is_draining() || agent.link().is_none() {
                continue;
            }
            let Some((mut info, since)) = agent.drain else { continue };

            if let Some(deadline) = agent.move_deadline_unix_ns() {
                if now.unix_ns < deadline && self.has_movable_task(&id, agent) {
                    let due_ns = now.plus(Duration::from_nanos(deadline.abs_diff(now.unix_ns)));
                    self.inverse_offers.set_deadline(&mut self.timers, &id, due_ns);
                } else {
                    self.start_drain(
                        now,
                        &id,
                        v1::DrainConfig { move_timeout: None, ..info.config },
                        since,
                    );
                }
                continue;
            }

            if !self.is_idle(agent) {
                continue;
            }
            self.rescind_inverse_offers_of_drain(&id);
            if info.config.mark_gone() {
                self.remove_and_ban(now, &id);
                continue;
            }

            info.state = DrainState::Drained as i32;
            self.set_drain_state(now, &id, true, Some((info, since)));
        }
    }
}

impl Master {
    /// Returns whether the agent runs a task that its framework may still move. A disconnected
    /// scheduler may return.
    fn has_movable_task(&self, id: &AgentId, agent: &Agent) -> bool {
        agent.tasks().iter().filter(|task| self.is_running(task)).any(|(framework, _)| {
            self.frameworks.get(framework).is_some_and(|framework| !framework.is_unattended())
                && !self.inverse_offers.has_declined(id, framework)
        })
    }

    fn is_running(&self, (framework, task): &(FrameworkId, TaskId)) -> bool {
        let task = self.frameworks.task(framework, task);
        task.is_some_and(|task| !mezzo_types::is_terminal(task.state))
    }

    /// Returns whether all tasks and operations on the agent have ended. Acknowledgements are not
    /// required, because a framework that never acknowledges would otherwise block the drain.
    fn is_idle(&self, agent: &Agent) -> bool {
        !agent.tasks().iter().any(|task| self.is_running(task))
            && agent.ending_resources.is_empty()
            && self.operations.have_ended(agent.operations.iter())
    }
}

fn unknown_agent(id: &AgentId) -> Refusal {
    invalid!("Unknown agent '{id}': `mezzo agents` lists them")
}
