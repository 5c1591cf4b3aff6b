//! The scheduler's reactions to agents that drain, shut down, fall silent, have problems, leave or
//! return.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_apps_volumes::Volumes;
use mezzo_proto::v1;
use mezzo_toolkit::Condition;
use mezzo_types::{AgentId, OfferId};

use super::Scheduler;
use crate::cluster::Cluster;
use crate::round::Round;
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
        mut change: impl FnMut(&mut Workload, &InstanceId, &mut Round, &mut Cluster, &mut Volumes),
    ) {
        for id in self.cluster.agents.instances(agent) {
            self.workloads.change(&id.app, |workload| {
                change(workload, &id, &mut self.round, &mut self.cluster, &mut self.volumes)
            });
        }
    }

    pub(super) fn conditions_changed(&mut self, former: &BTreeMap<AgentId, Condition>) {
        if self.cluster.engine.conditions().have_problems_changed(former) {
            self.review_demands();
        }
        self.operations.note_agents();
        for (agent, former) in former {
            self.images.note_agent(agent);
            self.condition_changed(agent, former);
        }
    }

    fn condition_changed(&mut self, agent: &AgentId, former: &Condition) {
        let condition = self.cluster.engine.conditions().get(agent);
        let Condition { suspicion, shutting_down, .. } = condition;
        if (suspicion, shutting_down) != (former.suspicion, former.shutting_down) {
            if suspicion.is_none() && !shutting_down {
                self.cluster.missing_agents.suspicion_ended(self.round.now, agent);
            }
            // An explanation must not blame the last offer of an agent that makes no offers.
            self.queue.forget_agent(agent);
            self.sets.forget_agent(agent);
        }

        // This visit also resumes the updates that have waited for the end of a problem.
        self.for_instances_on(agent, |workload, id, round, cluster, volumes| {
            workload.set_condition(id, &condition, round, cluster, volumes)
        });

        if shutting_down != former.shutting_down {
            for (step, delay) in SHUTDOWN_STEPS {
                let delay = shutting_down.then_some(delay);
                self.round.set_timer(Timer::Shutdown(agent.clone(), step), delay);
            }
            self.end_evacuation(agent);
        }
    }

    pub(super) fn agent_removed(&mut self, agent: &AgentId) {
        // Holds may have waited for this agent.
        if !self.cluster.engine.holds.is_empty() {
            self.cluster.engine.search.start_soon(self.round.now);
        }

        self.volumes.note_lost_agent(agent);
        self.cluster.missing_agents.agent_lost(agent);
        self.cluster.agents.set_maintenance(agent, false);
        self.images.note_agent(agent);
        self.sets.forget_agent(agent);
        self.queue.forget_agent(agent);
        self.gang_reservation.note_removed_agent(agent, &mut self.round);
        self.review_demands();
        self.for_instances_on(agent, Workload::agent_lost);

        let (operations, mut parts) = self.operations_mut();
        operations.agent_lost(agent, &mut parts);
    }

    /// Notes a sign of life, which may be the end of an outage.
    pub(super) fn agent_seen(&mut self, agent: &AgentId) {
        for missing in self.cluster.missing_agents.agent_seen(self.round.now, agent) {
            self.for_instances_on(&missing, |workload, id, round, cluster, volumes| {
                workload.await_return(id, round, cluster, volumes)
            });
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
        self.for_instances_on(&agent, |workload, id, round, cluster, volumes| {
            if workload.evacuate(id, round, cluster, volumes) {
                moving.insert(id.clone());
            }
        });

        if moving.is_empty() {
            self.round.call(calls::decline_inverse_offer(&inverse_offer));
        } else {
            self.cluster.agents.start_drain(agent, inverse_offer, moving);
        }
    }

    pub(super) fn cancel_drains(&mut self, matches: impl Fn(&OfferId) -> bool) {
        for agent in self.cluster.agents.cancel_drains(matches) {
            self.end_evacuation(&agent);
        }
    }

    /// Lets an agent's instances stay, unless the agent is still draining or shutting down.
    fn end_evacuation(&mut self, agent: &AgentId) {
        if !self.cluster.is_evacuating(agent) {
            self.for_instances_on(agent, |workload, id, round, cluster, volumes| {
                workload.cancel_evacuation(id, round, cluster, volumes)
            });
        }
    }
}
