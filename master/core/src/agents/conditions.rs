//! Agents that are unconfirmed, suspect, shutting down, deactivated or have problems, and the
//! frameworks that want to know.
//!
//! A condition changes neither the state of an agent nor the states of its tasks. The registry
//! stores a deactivation, and that an agent is unconfirmed, so that an election returns no traffic
//! to its tasks.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::storage::v1::AgentRecord;
use mezzo_proto::storage::v1::agent_record::State;
use mezzo_proto::v1;
use mezzo_proto::v1::agent_condition::suspicion::Cause;
use mezzo_proto::v1::framework_info::capability::Type as Capability;
use mezzo_proto::v1::scheduler::{Event, event};
use mezzo_types::{AgentId, AgentProblems, FrameworkId, Now, Position};

use super::Agents;
use crate::input::StreamId;
use crate::invariants::Violation;
use crate::master::Master;
use crate::output::Output;
use crate::tasks::time_info;

/// Maximum number of agents in one event, which keeps the event far below the size that gRPC
/// clients accept.
const EVENT_AGENTS_MAX: usize = 256;

/// The failure detector's opinion of a silent agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Suspicion {
    pub cause: Cause,
    pub silent_since_unix_ns: i64,
    /// True if frameworks may start spares for the agent's tasks.
    pub spares_allowed: bool,
    /// True if the machine has failed a probe during this silence, and the brake does not apply.
    pub is_presumed_lost: bool,
}

/// The condition of one agent. The default is the normal condition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Condition {
    /// The start of the silence, once traffic should avoid the agent's tasks.
    pub(crate) unconfirmed_since_unix_ns: Option<i64>,
    pub(crate) suspicion: Option<Suspicion>,
    pub(crate) shutting_down: bool,
    pub(crate) deactivated: bool,
    pub(crate) problems: AgentProblems,
}

impl Condition {
    /// Returns whether frameworks with the capability get no offers of the agent. An agent with a
    /// problem stays on offer, for the tasks that the problem does not affect, and for the
    /// destruction of volumes.
    fn withholds_offers(&self) -> bool {
        self.suspicion.is_some() || self.shutting_down
    }

    fn to_proto(&self, agent: &AgentId) -> v1::AgentCondition {
        let suspicion = self.suspicion.map(|suspicion| v1::agent_condition::Suspicion {
            cause: Some(suspicion.cause as i32),
            silent_since: Some(time_info(suspicion.silent_since_unix_ns)),
            spares_allowed: Some(suspicion.spares_allowed),
        });
        v1::AgentCondition {
            agent_id: agent.into(),
            suspicion,
            shutting_down: self.shutting_down.then_some(true),
            deactivated: self.deactivated.then_some(true),
            problems: self.problems.to_proto(),
            unconfirmed_since: self.unconfirmed_since_unix_ns.map(time_info),
        }
    }
}

/// The agents that are not in the normal condition.
#[derive(Debug, Default)]
pub(crate) struct Conditions {
    abnormal: BTreeMap<AgentId, Condition>,
    suspect_count: usize,
    /// Number of agents that have problems.
    problem_count: usize,
    /// The streams of the frameworks with the capability AGENT_CONDITIONS.
    subscribers: BTreeSet<StreamId>,
    /// The streams that have asked only for the events.
    watchers: BTreeSet<StreamId>,
}

impl Conditions {
    pub(crate) fn get(&self, agent: &AgentId) -> Condition {
        self.abnormal.get(agent).cloned().unwrap_or_default()
    }

    pub(crate) fn to_view(&self, agent: &AgentId) -> Option<v1::AgentCondition> {
        Some(self.abnormal.get(agent)?.to_proto(agent))
    }

    pub(crate) fn suspect_count(&self) -> usize {
        self.suspect_count
    }

    pub(crate) fn problem_count(&self) -> usize {
        self.problem_count
    }

    /// Starts sending agent conditions on a stream. Its framework needs no capability for these
    /// events.
    pub(crate) fn watch(&mut self, stream: StreamId, output: &mut Output) {
        self.watchers.insert(stream);
        self.send_all(stream, output);
    }

    pub(crate) fn unsubscribe(&mut self, stream: StreamId) {
        self.subscribers.remove(&stream);
        self.watchers.remove(&stream);
    }

    /// Ends the condition of an agent that became unreachable or was removed. Call this after the
    /// status updates of its tasks, or frameworks would take the tasks for healthy in between.
    pub(crate) fn forget(&mut self, agent: &AgentId, output: &mut Output) {
        self.set(agent, Condition::default(), output);
    }

    /// Sets the stored part of an agent's condition.
    pub(crate) fn restore(&mut self, agent: &AgentId, record: &AgentRecord, output: &mut Output) {
        let condition = Condition {
            unconfirmed_since_unix_ns: record.unconfirmed_since_unix_ns,
            deactivated: record.deactivated,
            ..Condition::default()
        };
        self.set(agent, condition, output);
    }

    fn set(&mut self, agent: &AgentId, condition: Condition, output: &mut Output) {
        let old = self.abnormal.remove(agent).unwrap_or_default();
        if condition != Condition::default() {
            self.abnormal.insert(agent.clone(), condition.clone());
        }
        if condition == old {
            return;
        }

        self.suspect_count += usize::from(condition.suspicion.is_some());
        self.suspect_count -= usize::from(old.suspicion.is_some());
        self.problem_count += usize::from(!condition.problems.is_empty());
        self.problem_count -= usize::from(!old.problems.is_empty());

        for stream in self.subscribers.union(&self.watchers) {
            send(output, *stream, false, vec![condition.to_proto(agent)]);
        }
    }

    fn send_all(&self, stream: StreamId, output: &mut Output) {
        let mut unsent = self.abnormal.iter().map(|(agent, condition)| condition.to_proto(agent));
        for index in 0..self.abnormal.len().div_ceil(EVENT_AGENTS_MAX).max(1) {
            send(output, stream, index == 0, unsent.by_ref().take(EVENT_AGENTS_MAX).collect());
        }
    }

    /// Checks that no condition has outlived its agent.
    pub(crate) fn check(&self, agents: &Agents) -> Result<(), Violation> {
        for id in self.abnormal.keys() {
            if agents.get(id).is_none_or(|agent| agent.is_unreachable()) {
                let detail = format!("agent '{id}' has a condition, but is unreachable or unknown");
                return Err(Violation { name: "bounded", detail });
            }
        }
        Ok(())
    }
}

fn send(output: &mut Output, stream: StreamId, reset: bool, conditions: Vec<v1::AgentCondition>) {
    let event = Event {
        r#type: Some(event::Type::AgentConditions as i32),
        agent_conditions: Some(event::AgentConditions { reset: reset.then_some(true), conditions }),
        ..Event::default()
    };
    output.send_event(stream, event, Position(0));
}

impl Master {
    /// Changes an agent's condition, and updates the view.
    pub(crate) fn change_condition(
        &mut self,
        now: Now,
        id: &AgentId,
        change: impl FnOnce(&mut Condition),
    ) {
        let mut condition = self.conditions.get(id);
        change(&mut condition);
        if condition != self.conditions.get(id) {
            self.set_condition(now, id, condition);
            self.view_agent(id);
        }
    }

    /// Marks an agent as unconfirmed, or with `None` as confirmed. The time of an earlier leader
    /// stays, because a new leader dates each silence from its election.
    pub(crate) fn set_unconfirmed(&mut self, now: Now, id: &AgentId, since_unix_ns: Option<i64>) {
        self.change_condition(now, id, |condition| {
            let known = condition.unconfirmed_since_unix_ns;
            condition.unconfirmed_since_unix_ns = since_unix_ns.map(|new| known.unwrap_or(new));
        });
    }

    /// Sets an agent's condition, and keeps a suspect or leaving agent away from the frameworks
    /// with the capability.
    pub(super) fn set_condition(&mut self, now: Now, id: &AgentId, condition: Condition) {
        if self.agents.get(id).is_none_or(|agent| agent.is_unreachable()) {
            return;
        }

        let is_withheld = condition.withholds_offers();
        let old = self.conditions.get(id);
        let changes_record = condition.unconfirmed_since_unix_ns != old.unconfirmed_since_unix_ns;
        if condition.suspicion.is_some() && old.suspicion.is_none() {
            self.statistics.suspicions += 1;
        }

        self.conditions.set(id, condition, &mut self.output);
        if changes_record {
            self.persist_agent(now, id, State::Admitted);
        }

        self.allocator.set_condition(now, id, is_withheld);
        self.availability.condition_changed(id, &self.frameworks);
        if is_withheld {
            self.rescind_offers_to_subscribers(now, id);
        }
    }

    /// Starts or ends the events of a framework that has connected or changed its capabilities.
    pub(crate) fn sync_condition_events(&mut self, now: Now, id: &FrameworkId) {
        let Some(framework) = self.frameworks.get(id) else { return };
        let Some(stream) = framework.stream() else { return };
        if !framework.has_capability(Capability::AgentConditions) {
            self.conditions.subscribers.remove(&stream);
            return;
        }

        if self.conditions.subscribers.insert(stream) {
            self.conditions.send_all(stream, &mut self.output);
            let abnormal = self.conditions.abnormal.iter();
            let withheld = abnormal.filter(|(_, condition)| condition.withholds_offers());
            for agent in Vec::from_iter(withheld.map(|(agent, _)| agent.clone())) {
                self.rescind_offers_to_subscribers(now, &agent);
            }
        }
    }

    fn rescind_offers_to_subscribers(&mut self, now: Now, id: &AgentId) {
        let Some(agent) = self.agents.get(id) else { return };
        for offer_id in Vec::from_iter(agent.offers().iter().cloned()) {
            if let Some(offer) = self.offers.get(&offer_id)
                && let Some(stream) = self.frameworks.stream_of(&offer.framework)
                && self.conditions.subscribers.contains(&stream)
            {
                self.rescind_offer(now, &offer_id);
            }
        }
    }
}
