//! Carries out the allocator's preemptions.
//!
//! The cluster has one preemption in progress at a time. Victims count towards quotas until they
//! have ended, so a second preemption could push their role below its guarantee.
//!
//! If the victims ignore their stop signal, each preemption thus takes the agent's
//! `--eviction-grace`. A new leader preempts nothing until all agents have reconnected or become
//! unreachable.

use std::time::Duration;

use mezzo_master_allocator::{
    Allocator, Explanation, Occupant, OccupantId, Preemption, PreemptionState,
};
use mezzo_proto::internal::v1::{Preempt, master_to_agent, preempt};
use mezzo_types::{Now, OfferId};

use crate::agents::{Agent, Agents};
use crate::input::LinkId;
use crate::occupancy::Cluster;
use crate::output::Output;

/// Time after which victims that have not ended stop blocking other preemptions. It is twice the
/// longest `--eviction-grace`.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(60);

/// The preemption in progress.
#[derive(Debug, Default)]
pub(crate) struct Preemptions {
    eviction: Option<Eviction>,
    /// Number of containers that were preempted.
    victim_count: u64,
}

#[derive(Debug)]
struct Eviction {
    link: LinkId,
    victims: Vec<Occupant>,
    deadline_ns: u64,
}

impl Preemptions {
    pub(crate) fn victim_count(&self) -> u64 {
        self.victim_count
    }

    pub(crate) fn poll_timeout(&self, allocator: &dyn Allocator, agents: &Agents) -> Option<u64> {
        match &self.eviction {
            Some(eviction) => Some(eviction.deadline_ns),
            None if agents.recovered().is_empty() => allocator.poll_preemption(),
            None => None,
        }
    }

    /// Starts the next preemption if it is due. Returns the offers that the caller must rescind.
    pub(crate) fn advance(
        &mut self,
        now: Now,
        allocator: &mut dyn Allocator,
        cluster: &Cluster<'_>,
        output: &mut Output,
    ) -> Vec<OfferId> {
        self.eviction.take_if(|eviction| {
            now.reached(eviction.deadline_ns) || !cluster.runs_victim(eviction)
        });
        // Agents that have not found the new leader yet may have enough free resources.
        if self.eviction.is_some() || !cluster.agents.recovered().is_empty() {
            return Vec::new();
        }

        let Some(preemption) = allocator.preempt(now, cluster) else { return Vec::new() };
        match cluster.agents.get(&preemption.agent).and_then(Agent::link) {
            Some(link) => self.evict(now, link, preemption, output),
            None => Vec::new(),
        }
    }

    fn evict(
        &mut self,
        now: Now,
        link: LinkId,
        preemption: Preemption,
        output: &mut Output,
    ) -> Vec<OfferId> {
        let Preemption { role, demand, offers, victims: chosen, .. } = preemption;
        let mut victims = Vec::new();
        for (victim, entitlement) in chosen {
            let container = match &victim.id {
                OccupantId::Task(id) => preempt::Container::TaskId(id.to_string()),
                OccupantId::Executor(id) => preempt::Container::ExecutorId(id.to_string()),
            };
            let preempt = Preempt {
                framework_id: victim.framework.to_string(),
                container: Some(container),
                message: format!("Preempted: role '{role}' {entitlement}, and needs {demand}"),
            };
            // The quotas and weights that justify the eviction must be committed first.
            output.send_agent(
                link,
                master_to_agent::Message::Preempt(preempt),
                output.last_position(),
            );
            victims.push(victim);
        }

        self.victim_count += victims.len() as u64;
        self.eviction = if victims.is_empty() {
            None
        } else {
            Some(Eviction { link, victims, deadline_ns: now.plus(EVICTION_TIMEOUT) })
        };
        offers
    }
}

/// Adds to an explanation that preemption pauses while a new leader awaits agents.
pub(crate) fn explain_pause(explanation: &mut Explanation, agents: &Agents) {
    let awaited = agents.recovered().len();
    if awaited == 0 {
        return;
    }

    for claim in &mut explanation.claims {
        if let Some(state @ PreemptionState::Waiting(_)) = &mut claim.preemption {
            *state = PreemptionState::AwaitsAgents(awaited);
        }
    }
}

impl Cluster<'_> {
    /// Returns whether the agent is still connected, and a victim still holds resources.
    fn runs_victim(&self, eviction: &Eviction) -> bool {
        let agent = self.agents.of_link(eviction.link).and_then(|id| self.agents.get(id));
        let Some(agent) = agent else { return false };
        eviction.victims.iter().any(|Occupant { id, framework, .. }| match id {
            OccupantId::Task(id) => {
                self.frameworks.task(framework, id).is_some_and(|task| task.holds_resources)
            }
            OccupantId::Executor(id) => {
                let tasks = agent.tasks().iter().filter(|key| key.0 == *framework);
                let mut tasks = tasks.filter_map(|(_, task)| self.frameworks.task(framework, task));
                agent.executors().contains_key(&(framework.clone(), id.clone()))
                    || tasks.any(|task| task.holds_resources && task.executor.as_ref() == Some(id))
            }
        })
    }
}
