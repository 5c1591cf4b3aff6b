//! Agents: registration, pings, disconnection, return and removal.
//!
//! | module | contents |
//! |---|---|
//! | here | messages and pings, and the end of a connection |
//! | `table` | all known agents, with their indexes and budgets |
//! | `registration` | agents that register: new ones, and those that return |
//! | `admission` | agents that may not join |
//! | `clones` | copies of an agent's disk, which claim its id |
//! | `reconciliation` | the tasks that a returning agent reports, compared with the registry |
//! | `description` | agents that return with a digest of their tasks |
//! | `missed_messages` | messages that an agent missed while it was disconnected |
//! | `contact` | the facts that the failure detector needs |
//! | `identity` | the facts that the cluster network needs |
//! | `conditions` | agents that are suspect, are shutting down or have problems |
//! | `problems` | limits on the problems that agents report |
//! | `unreachable` | agents that are marked unreachable |
//! | `departure` | agents that are removed |
//! | `drain` | agents that operators take out of service |
//! | `pool` | the revocable resources that agents lend |
//! | `pruning` | unreachable and gone agents that the registry forgets |
//!
//! # Known risks
//! A compromised agent can do the following, even in a fully secured cluster:
//!
//! - Claim another machine's host name, unless it has joined with a token.
//! - Take the id of another principal's agent that is drained and disconnected, and receive that
//!   agent's tasks and secrets after its reactivation.
//! - Read the `FrameworkInfo` of any framework.
//! - Report tasks that it does not run. They count towards their role's quota and their principal's
//!   memory budget, and block their ids, until the agent is marked gone.
//! - Add its address to DNS names that no framework has published, such as those of missing apps,
//!   of containers in pods, and of held apps and services.
//! - Invent frameworks. They get no DNS names and never pass for a scheduler, but can use up the
//!   budget of unauthenticated frameworks.
//! - Invent ended tasks and ids, so that older entries leave the history, and new ids become very
//!   high.
//! - Slow the leader down, by registering repeatedly or by not reading, and distort shares by
//!   reporting resources that it lacks.
//! - Exhaust the master's memory with unread HTTP/2 data, because agents are exempt from that
//!   limit.
//! - Register many agents that do not exist. With `--recovery-agent-removal-limit` below 100%, the
//!   next leader then exits.
//! - Pose as the rebooted host of a disconnected agent of its principal, or use up that principal's
//!   memory budget.
//!
//! After a restore, any caller that knows the id of a newer agent can register under that id first.

mod admission;
mod clones;
mod conditions;
mod contact;
mod departure;
mod description;
mod drain;
mod identity;
mod missed_messages;
mod pool;
mod problems;
mod pruning;
mod reconciliation;
mod registration;
mod table;
mod unreachable;
mod volume_drivers;

use std::net::IpAddr;
use std::time::Duration;

use mezzo_proto::internal::v1::agent_to_master::Message as FromAgent;
use mezzo_proto::internal::v1::{AgentToMaster, Ping, Refused, RevocableTotal, master_to_agent};
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::storage::v1::{AgentRecord, PutAgent, agent_record};
use mezzo_proto::v1::scheduler::{Event, event};
use mezzo_types::{AgentId, Now, Position, Principal};

pub(crate) use self::conditions::Conditions;
pub use self::conditions::Suspicion;
pub use self::contact::AgentContact;
pub(crate) use self::departure::machine_down_message;
pub(crate) use self::description::Descriptions;
pub use self::identity::AgentIdentity;
pub(crate) use self::table::{Agent, Agents, identifying_info};
pub(crate) use self::unreachable::RemovalRate;
use crate::input::LinkId;
use crate::master::Master;
use crate::timers::Timer;

impl Master {
    /// Handles a message from an agent. Only `Register` is accepted before registration.
    pub(crate) fn agent_message(
        &mut self,
        now: Now,
        link: LinkId,
        peer: Option<IpAddr>,
        principal: Option<Principal>,
        message: AgentToMaster,
    ) {
        let agent = self.agents.of_link(link).cloned();
        if let Some(agent) = &agent {
            self.record_liveness(now, agent);
        }
        if let Some(message) = &message.message {
            self.statistics.agent_message_received(message);
        }

        match (message.message, agent) {
            (Some(FromAgent::Register(register)), None) => {
                if let Err(refusal) = self.register(now, link, peer, principal, *register) {
                    self.refuse_link(link, &refusal.message, false);
                }
            }
            (Some(FromAgent::StatusUpdate(update)), Some(agent)) => {
                self.status_update(now, link, &agent, *update);
            }
            (Some(FromAgent::OperationUpdate(update)), Some(agent)) => {
                self.operation_update(now, &agent, *update);
            }
            (
                Some(FromAgent::Pong(_) | FromAgent::Heartbeat(_) | FromAgent::ImagePrepared(_)),
                Some(_),
            ) => {}
            (Some(FromAgent::MachineShutdown(_)), Some(agent)) => {
                self.change_condition(now, &agent, |condition| condition.shutting_down = true);
            }
            (Some(FromAgent::ProblemReport(report)), Some(agent)) => {
                self.update_problems(now, link, &agent, &report.problems);
            }
            (Some(FromAgent::RevocableTotal(pool)), Some(agent)) => {
                self.update_pool(now, &agent, pool);
            }
            (Some(FromAgent::Unregister(_)), Some(agent)) => self.unregister(now, &agent),
            // An unknown message type, sent by an agent of a newer release. Ignoring it is safe,
            // because new message types must not require a reply.
            (None, Some(_)) => {}
            (Some(FromAgent::ExecutorMessage(message)), Some(agent)) => {
                self.message_from_executor(&agent, message);
            }
            (Some(FromAgent::ExecutorExited(exited)), Some(agent)) => {
                self.executor_exited(now, &agent, &exited);
            }
            (Some(FromAgent::TaskList(mut list)), Some(agent)) => {
                match crate::size::reported_tasks([&mut list.tasks]) {
                    Ok(()) => self.describe_tasks(now, &agent, list),
                    Err(refusal) => self.refuse_link(link, &refusal.message, false),
                }
            }
            (Some(FromAgent::FrameworkEnded(ended)), Some(agent)) => {
                self.framework_ended(now, &agent, &ended.framework_id.into());
            }
            (Some(FromAgent::Register(_)), Some(_))
            | (
                Some(
                    FromAgent::StatusUpdate(_)
                    | FromAgent::Pong(_)
                    | FromAgent::Heartbeat(_)
                    | FromAgent::ImagePrepared(_)
                    | FromAgent::MachineShutdown(_)
                    | FromAgent::ProblemReport(_)
                    | FromAgent::RevocableTotal(_)
                    | FromAgent::Unregister(_)
                    | FromAgent::OperationUpdate(_)
                    | FromAgent::ExecutorMessage(_)
                    | FromAgent::ExecutorExited(_)
                    | FromAgent::TaskList(_)
                    | FromAgent::FrameworkEnded(_),
                )
                | None,
                None,
            ) => self.refuse_link(
                link,
                "protocol error: an agent must send Register once, as the first message on its \
                 connection",
                false,
            ),
        }
    }

    fn update_pool(&mut self, now: Now, id: &AgentId, pool: RevocableTotal) {
        let Some(agent) = self.agents.get_mut(id) else { return };
        agent.set_pool(pool);
        self.allocator.set_revocable(now, id, agent.pool.clone());
        for offer in agent.offers_beyond_pool(&self.offers, &self.frameworks) {
            self.rescind_offer(now, &offer);
        }
        self.view_agent(id);
    }

    /// Records that the agent is alive. Any message from the agent counts as a sign of life, not
    /// only a pong.
    fn record_liveness(&mut self, now: Now, id: &AgentId) {
        let Some(agent) = self.agents.get_mut(id) else { return };
        agent.received_since_ping = true;
        agent.silent_intervals = 0;
        agent.successor = None;
        agent.clones.agent_answered();
        let is_offerable = !agent.deactivated;
        if agent.awaits_removal() {
            self.cancel_removal(id);
            if is_offerable {
                self.allocator.activate_agent(now, id);
            }
        }
    }

    pub(crate) fn refuse_link(&mut self, link: LinkId, message: &str, shutdown: bool) {
        self.refuse_link_after(link, message, shutdown, Position(0));
    }

    pub(crate) fn refuse_link_after(
        &mut self,
        link: LinkId,
        message: &str,
        shutdown: bool,
        after: Position,
    ) {
        let refused = Refused { message: message.to_owned(), shutdown };
        self.output.send_agent(link, master_to_agent::Message::Refused(refused), after);
        self.output.close_link(link, Position(0));
    }

    /// Checks whether the agent sent anything since the last ping, and sends the next ping. An
    /// agent that was silent for too long is queued to be marked unreachable. Pings continue
    /// meanwhile, because it may still answer.
    pub(crate) fn ping(&mut self, now: Now, link: LinkId) {
        let Some(id) = self.agents.of_link(link).cloned() else { return };
        let interval = self.config.agent_ping_timeout;
        let limit = self.config.max_agent_ping_timeouts;
        let Some(agent) = self.agents.get_mut(&id) else { return };

        if !std::mem::take(&mut agent.received_since_ping) {
            agent.silent_intervals = agent.silent_intervals.saturating_add(1);
        }
        let has_timed_out = agent.silent_intervals >= limit;

        agent.ping_due_ns = now.plus(interval);
        let due = agent.ping_due_ns;
        self.timers.set(due, Timer::Ping(link));
        self.output.send_agent(link, master_to_agent::Message::Ping(Ping {}), Position(0));

        if has_timed_out {
            self.schedule_removal(now, &id);
        }
    }

    /// Handles the end of an agent's connection. The agent's resources are not offered until it
    /// reregisters.
    pub(crate) fn link_closed(&mut self, now: Now, link: LinkId) {
        let Some(id) = self.agents.of_link(link).cloned() else { return };
        self.unlink(now, &id);
        let timeout = self.config.agent_reregister_timeout;
        self.await_reregistration(now, &id, timeout);
        self.remove_if_replaced(now, &id);
    }

    fn await_reregistration(&mut self, now: Now, id: &AgentId, timeout: Duration) {
        let due = now.plus(timeout);
        if let Some(agent) = self.agents.get_mut(id) {
            agent.reregister_due_ns = Some(due);
            self.timers.set(due, Timer::Reregister(id.clone()));
        }
    }

    /// Detaches the agent from its connection and rescinds its offers.
    pub(crate) fn unlink(&mut self, now: Now, id: &AgentId) {
        let Some(link) = self.agents.disconnect(now, id) else { return };
        let due = self.agents.get(id).map_or(0, |agent| agent.ping_due_ns);
        self.descriptions.agent_left(id);
        if let Some(agent) = self.agents.get(id) {
            self.resizes.agent_disconnected(agent.operations().iter(), &mut self.output);
        }
        self.timers.cancel(due, Timer::Ping(link));
        self.allocator.deactivate_agent(id);
        self.rescind_offers_of_agent(now, id);
        self.rescind_inverse_offers_of_agent(id);
        self.view_agent(id);
    }

    /// Sends FAILURE to every connected framework, as Mesos does for a lost agent.
    fn send_agent_lost(&mut self, id: &AgentId, after: Position) {
        let streams: Vec<_> = self.frameworks.iter().filter_map(|f| f.stream()).collect();
        for stream in streams {
            let event = Event {
                r#type: Some(event::Type::Failure as i32),
                failure: Some(event::Failure {
                    agent_id: Some(id.into()),
                    ..event::Failure::default()
                }),
                ..Event::default()
            };
            self.send_event(stream, event, after);
        }
    }

    pub(crate) fn persist_agent(
        &mut self,
        now: Now,
        id: &AgentId,
        state: agent_record::State,
    ) -> Position {
        let Some(agent) = self.agents.get(id) else { return Position(0) };

        let drain = agent.drain;
        let unconfirmed_since_unix_ns = self.conditions.get(id).unconfirmed_since_unix_ns;
        let record = AgentRecord {
            info: Some(agent.info.clone()),
            state: state as i32,
            since_unix_ns: now.unix_ns,
            boot_id: agent.boot_id.clone(),
            principal: agent
                .principal()
                .map(|principal| &**principal)
                .unwrap_or_default()
                .to_owned(),
            total_resources: agent.changed_total(),
            deactivated: agent.deactivated,
            drain_started_unix_ns: drain.as_ref().map_or(0, |(_, since)| *since),
            drain_info: drain.map(|(info, _)| info),
            peer_ip: agent.peer.map(|ip| ip.to_string()).unwrap_or_default(),
            port_blocked: agent.port_blocked && agent.peer.is_some(),
            unconfirmed_since_unix_ns,
        };
        self.output.persist(CommandKind::PutAgent(PutAgent { agent: Some(record) }))
    }
}
