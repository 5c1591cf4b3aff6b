//! The unused resources of the cluster, minus the commits that have no result yet.

use std::collections::HashMap;

use mezzo_discovery::random_seed;
use mezzo_types::{IdSource, Resources};

use crate::v1;
use crate::v1::scheduler::event::Availability;

pub(super) struct View {
    role: String,
    agents: HashMap<String, Agent>,
    /// The keys of `agents`, in an order that each placement shuffles.
    order: Vec<String>,
    random: IdSource,
}

#[derive(Default)]
struct Agent {
    /// `unused` without `claimed`, in the form that placement code knows.
    offer: v1::Offer,
    unused: Resources,
    claimed: Resources,
}

impl View {
    pub(super) fn new(role: String) -> Self {
        View {
            role,
            agents: HashMap::new(),
            order: Vec::new(),
            random: IdSource::new(random_seed()),
        }
    }

    pub(super) fn role(&self) -> &str {
        &self.role
    }

    pub(super) fn clear(&mut self) {
        self.agents.clear();
        self.order.clear();
    }

    pub(super) fn update(&mut self, update: Availability) {
        if update.reset() {
            self.clear();
        }
        for id in &update.removed {
            self.agents.remove(&id.value);
        }
        if self.order.len() > self.agents.len() {
            self.order.retain(|id| self.agents.contains_key(id));
        }

        for agent in update.agents {
            let v1::AgentInfo { id: Some(agent_id), hostname, attributes, domain, .. } =
                agent.agent_info
            else {
                continue;
            };
            let entry = self.agents.entry(agent_id.value.clone()).or_insert_with_key(|id| {
                self.order.push(id.clone());
                Agent::default()
            });
            let allocation_info =
                Some(v1::resource::AllocationInfo { role: Some(self.role.clone()) });
            entry.offer = v1::Offer {
                agent_id: agent_id.clone(),
                hostname,
                attributes,
                domain,
                allocation_info,
                ..v1::Offer::default()
            };
            self.set_unused(&agent_id, &agent.unused);
        }
    }

    pub(super) fn set_unused(&mut self, id: &v1::AgentId, unused: &[v1::Resource]) {
        let unused = parse(unused).eligible_for(&self.role);
        self.change(id, |agent| agent.unused = unused);
    }

    /// Hides the resources of a task that is being committed.
    pub(super) fn claim(&mut self, task: &v1::TaskInfo) {
        self.change(&task.agent_id, |agent| agent.claimed += parse(&task.resources).non_shared());
    }

    /// Ends a claim. The resources of a placed task stay hidden until the master sends its agent
    /// again.
    pub(super) fn settle(&mut self, task: &v1::TaskInfo, is_placed: bool) {
        let resources = parse(&task.resources).non_shared();
        self.change(&task.agent_id, |agent| {
            agent.claimed = agent.claimed.without(&resources);
            if is_placed {
                agent.unused = agent.unused.without(&resources);
            }
        });
    }

    fn change(&mut self, id: &v1::AgentId, change: impl FnOnce(&mut Agent)) {
        let Some(agent) = self.agents.get_mut(&id.value) else { return };
        change(agent);
        agent.offer.resources =
            agent.unused.without(&agent.claimed).allocate(self.role.as_str()).to_proto();
    }

    /// Yields the agents in random order, so that frameworks rarely choose the same agent. The
    /// shuffle is lazy, because most placements look at few agents.
    pub(super) fn shuffled(&mut self) -> impl Iterator<Item = &v1::Offer> {
        let agents = &self.agents;
        let order = &mut self.order;
        let random = &mut self.random;
        (0..order.len()).rev().filter_map(move |last| {
            order.swap(last, (random.next_u64() % (last as u64 + 1)) as usize);
            Some(&agents.get(&order[last])?.offer)
        })
    }
}

fn parse(resources: &[v1::Resource]) -> Resources {
    Resources::from_proto(resources).unwrap_or_default().unallocated()
}
