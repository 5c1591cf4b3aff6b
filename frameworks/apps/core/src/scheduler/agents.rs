//! The scheduler's reactions to agents that drain, shut down, fall silent, have problems, leave or
//! return.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_proto::v1;
use mezzo_toolkit::Condition;
use mezzo_types::{AgentId, OfferId};

use super::Scheduler;
use crate::context::Context;
use crate::timers::{ShutdownStep, Timer};
use crate::workload::Workload;
use crate::{InstanceId, calls};

/// The steps of a machine's shutdown, with their times. The master needs 5 s to rescind the offers
/// that a replacement needs. The agent kills the remaining tasks itself after 25 s, and the last
/// instances must finish their requests before.
const SHUTDOWN_STEPS: [(ShutdownStep, Duration); 3] = [
    (ShutdownStep::Start, Duration::ZERO),
    (ShutdownStep::StopUnplaced, Duration::from_secs(7)),
    (ShutdownStep::StopAll, Duration::from_secs(20)),
];

impl Scheduler {
    /// Passes each instance of an agent to its workload.
    pub(super) fn for_instances_on(
        &mut self,
        agent: &AgentId,
        mut change: impl FnMut(&mut Workload, &InstanceId, &mut Context),
    ) {
        for id in self.cx.agents.instances(agent) {
            self.workloads.change(&id.app, |workload| change(workload, &id, &mut self.cx));
        }
    }

    pub(super) fn conditions_changed(&mut self, former: &BTreeMap<AgentId, Condition>) {
        if self.cx.engine.conditions().have_problems_changed(former) {
            self.review_demands();
        }
        self.operations.note_agents();
        for (agent, former) in former {
            self.cx.images.note_agent(agent);
            self.condition_changed(agent, former);
        }
    }

    fn condition_changed(&mut self, agent: &AgentId, former: &Condition) {
        let condition = self.cx.engine.conditions().get(agent);
        let Condition { suspicion, shutting_down, .. } = condition;
        if (suspicion, shutting_down) != (former.suspicion, former.shutting_down) {
            if suspicion.is_none() && !shutting_down {
                self.cx.missing_agents.suspicion_ended(self.cx.now, agent);
            }
            // An explanation must not blame the last offer of an agent that makes no offers.
            self.queue.forget_agent(agent);
            self.sets.forget_agent(agent);
        }

        // This visit also resumes the updates that have waited for the end of a problem.
        self.for_instances_on(agent, |workload, id, cx| workload.set_condition(id, &condition, cx));

        if shutting_down != former.shutting_down {
            for (step, delay) in SHUTDOWN_STEPS {
                let delay = shutting_down.then_some(delay);
                self.cx.set_timer(Timer::Shutdown(agent.clone(), step), delay);
            }
            self.end_evacuation(agent);
        }
    }

    pub(super) fn agent_removed(&mut self, agent: &AgentId) {
        self.cx.volumes.note_lost_agent(agent);
        self.cx.missing_agents.agent_lost(agent);
        self.cx.agents.set_maintenance(agent, false);
        self.cx.images.note_agent(agent);
        self.sets.forget_agent(agent);
        self.queue.forget_agent(agent);
        self.gang_reservation.note_removed_agent(agent, &mut self.cx);
        self.review_demands();
        self.for_instances_on(agent, Workload::agent_lost);

        let (operations, mut parts) = self.operations_mut();
        operations.agent_lost(agent, &mut parts);
    }

    /// Notes a sign of life, which may be the end of an outage.
    pub(super) fn agent_seen(&mut self, agent: &AgentId) {
        for missing in self.cx.missing_agents.agent_seen(self.cx.now, agent) {
            self.for_instances_on(&missing, Workload::await_return);
        }
    }

    /// Moves instances off a draining agent. As in Marathon, a maintenance schedule moves nothing.
    pub(super) fn start_drain(&mut self, offer: &v1::InverseOffer) {
        if !offer.draining() {
            return;
        }
        let Some(agent) = &offer.agent_id else { return };
        let agent = AgentId::from(agent);
        let inverse_offer = OfferId::from(&offer.id);

        let mut moving = BTreeSet::new();
        self.for_instances_on(&agent, |workload, id, cx| {
            if workload.evacuate(id, cx) {
                moving.insert(id.clone());
            }
        });

        if moving.is_empty() {
            self.cx.call(calls::decline_inverse_offer(&inverse_offer));
        } else {
            self.cx.agents.start_drain(agent, inverse_offer, moving);
        }
    }

    pub(super) fn cancel_drains(&mut self, matches: impl Fn(&OfferId) -> bool) {
        for agent in self.cx.agents.cancel_drains(matches) {
            self.end_evacuation(&agent);
        }
    }

    /// Lets an agent's instances stay, unless the agent is still draining or shutting down.
    fn end_evacuation(&mut self, agent: &AgentId) {
        if !self.cx.is_evacuating(agent) {
            self.for_instances_on(agent, Workload::cancel_evacuation);
        }
    }
}
