//! The allocator's view of the master's offers and containers.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use mezzo_master_allocator::{HeldOffers, Occupancy, Occupant, OccupantId};
use mezzo_types::{AgentId, FrameworkId, Quantities, Resources};

use crate::agents::{Agent, Agents};
use crate::frameworks::Frameworks;
use crate::offers::{OfferIds, Offers};
use crate::tasks::LaunchPosition;

/// The parts of the master that the allocator reads to make room for a demand.
pub(crate) struct Cluster<'a> {
    pub(crate) agents: &'a Agents,
    pub(crate) frameworks: &'a Frameworks,
    pub(crate) offers: &'a Offers,
}

impl Cluster<'_> {
    fn held<'a>(&'a self, ids: Option<&'a OfferIds>) -> HeldOffers<'a> {
        Box::new(ids.into_iter().flat_map(OfferIds::iter).filter_map(|id| self.offers.held(id)))
    }

    /// Returns the agent's command tasks and executors, each with its latest launch. Returns `None`
    /// if the master does not know yet which tasks share an executor.
    fn containers(&self, agent: &Agent) -> Option<Vec<(LaunchPosition, Occupant)>> {
        let mut executors =
            BTreeMap::from_iter(agent.executors().iter().map(|((framework, id), executor)| {
                let occupant = occupant(
                    OccupantId::Executor(id.clone()),
                    framework,
                    &executor.role,
                    &executor.resources,
                );
                ((framework, id), (LaunchPosition::default(), occupant))
            }));

        let mut containers = Vec::new();
        let tasks =
            agent.tasks().iter().filter_map(|(framework, id)| self.frameworks.task(framework, id));
        for task in tasks.filter(|task| task.holds_resources) {
            if !task.described {
                return None;
            }

            let Some(executor) = &task.executor else {
                let id = OccupantId::Task(task.id.clone());
                containers.push((
                    task.launch,
                    occupant(id, &task.framework, &task.role, &task.resources),
                ));
                continue;
            };
            if let Some((launch, executor)) = executors.get_mut(&(&task.framework, executor)) {
                *launch = task.launch.max(*launch);
                executor.resources += &task.resources;
            }
        }

        containers.extend(executors.into_values());
        Some(containers)
    }
}

impl Occupancy for Cluster<'_> {
    fn occupants(&self, agent: &AgentId) -> Vec<Occupant> {
        let Some(agent) = self.agents.get(agent).filter(|agent| agent.supports_preemption()) else {
            return Vec::new();
        };
        let mut containers = self.containers(agent).unwrap_or_default();
        containers.sort_by_key(|(launch, _)| Reverse(*launch));
        containers.into_iter().map(|(_, container)| container).collect()
    }

    fn offers_of(&self, agent: &AgentId) -> HeldOffers<'_> {
        self.held(self.agents.get(agent).map(|agent| agent.offers()))
    }

    fn offers_to(&self, framework: &FrameworkId) -> HeldOffers<'_> {
        self.held(self.frameworks.get(framework).map(|framework| framework.offers()))
    }

    fn offers_from(&self, serial: u64) -> HeldOffers<'_> {
        Box::new(self.offers.oldest_first(serial))
    }

    fn offered(&self, role: &str) -> Quantities {
        self.offers.offered_in(role)
    }
}

fn occupant(
    id: OccupantId,
    framework: &FrameworkId,
    role: &str,
    resources: &Resources,
) -> Occupant {
    Occupant {
        id,
        framework: framework.clone(),
        role: role.to_owned(),
        resources: resources.clone(),
    }
}
