//! The agents that can keep images, and the choice among them.
//!
//! The holders of the previous image of the same name are preferred, because they have most of its
//! layers. A holder may have any architecture.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use mezzo_apps_model::built::HolderState;
use mezzo_proto::v1::AgentInfo;
use mezzo_proto::v1::master::response::{GetAgents, get_agents};
use mezzo_toolkit::{AgentProfile, Condition};
use mezzo_types::AgentId;

use super::records::CopyHolder;
use crate::index;

/// The region and the zone of an agent. The agents without a fault domain form one more domain.
type FailureDomain = (Option<String>, Option<String>);

/// The master's agents, as far as they matter for built images. A change of their tasks or
/// resources gives an equal value.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ImageAgents(BTreeMap<AgentId, Agent>);

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Agent {
    name: String,
    /// Empty unless the agent is registered.
    addresses: Vec<String>,
    domain: FailureDomain,
    /// `None` if the registry has only an old record of an absent agent.
    pub architecture: Option<String>,
    state: HolderState,
    /// The time of the latest registration, in nanoseconds since the Unix epoch.
    registered_at: Option<i64>,
}

impl ImageAgents {
    /// Visits all agents, so call this outside the leader's loop. `addresses_of` returns the
    /// addresses of an agent's API as `HOST:PORT`.
    pub fn new(
        listed: &GetAgents,
        addresses_of: impl Fn(&get_agents::Agent) -> Vec<String>,
    ) -> ImageAgents {
        let mut agents = BTreeMap::new();
        for info in &listed.recovered_agents {
            agents.extend(Agent::absent(info, HolderState::Silent));
        }
        for away in &listed.unreachable_agents {
            agents.extend(Agent::absent(&away.agent_info, HolderState::Unreachable));
        }

        let conditions = listed.conditions.iter();
        let conditions = BTreeMap::from_iter(
            conditions
                .map(|reported| (AgentId::from(&reported.agent_id), Condition::from(reported))),
        );
        for entry in &listed.agents {
            let Some((id, mut agent)) = Agent::absent(&entry.agent_info, HolderState::Unreachable)
            else {
                continue;
            };
            let registered = entry.reregistered_time.or(entry.registered_time);
            agent.registered_at = registered.map(|time| time.nanoseconds);
            agent.addresses = addresses_of(entry);
            agent.state = state_of(entry, conditions.get(&id));
            agents.insert(id, agent);
        }
        ImageAgents(agents)
    }
}

impl Agent {
    fn absent(info: &AgentInfo, state: HolderState) -> Option<(AgentId, Agent)> {
        let profile = AgentProfile::of_info(info.clone())?;
        let agent = Agent {
            name: profile.name().to_owned(),
            addresses: Vec::new(),
            domain: (profile.region, profile.zone),
            architecture: profile.architecture,
            state,
            registered_at: None,
        };
        Some((profile.id, agent))
    }
}

fn state_of(entry: &get_agents::Agent, condition: Option<&Condition>) -> HolderState {
    let is_silent = condition.is_some_and(|it| it.suspicion.is_some() || it.shutting_down);
    if is_silent || entry.disconnected_time.is_some() {
        HolderState::Silent
    } else if entry.active {
        HolderState::Active
    } else {
        HolderState::Draining
    }
}

/// An agent that differs between two lists.
pub(super) struct AgentChange {
    pub agent: AgentId,
    /// True if the agent is new, has restarted, or answers again.
    pub has_returned: bool,
}

#[derive(Default)]
pub(super) struct AgentDirectory {
    /// `None` until the first list of this leader.
    listed: Option<ImageAgents>,
    /// The agents that take new copies.
    active: BTreeMap<FailureDomain, BTreeSet<AgentId>>,
    /// The registered agents.
    by_architecture: BTreeMap<Option<String>, BTreeSet<AgentId>>,
    /// The latest choice. The agents after it are next.
    last_chosen: Option<AgentId>,
    /// The size of each disk that an agent has reported, in bytes.
    disks: BTreeMap<AgentId, u64>,
}

impl AgentDirectory {
    pub fn listed(&self) -> Option<&ImageAgents> {
        self.listed.as_ref()
    }

    /// Takes a new list, and returns its differences.
    pub fn replace(&mut self, listed: ImageAgents) -> Vec<AgentChange> {
        let ImageAgents(mut old) = self.listed.take().unwrap_or_default();
        let mut changes = Vec::new();
        for (id, agent) in &listed.0 {
            let former = old.remove(id);
            if former.as_ref() == Some(agent) {
                continue;
            }

            if let Some(former) = &former {
                self.remove_from_indexes(id, former);
            }
            self.add_to_indexes(id, agent);
            let has_returned = former.is_none_or(|former| {
                !former.state.serves() || former.registered_at != agent.registered_at
            });
            changes.push(AgentChange { agent: id.clone(), has_returned });
        }

        for (id, former) in old {
            self.remove_from_indexes(&id, &former);
            self.disks.remove(&id);
            changes.push(AgentChange { agent: id, has_returned: false });
        }
        self.listed = Some(listed);
        changes
    }

    fn add_to_indexes(&mut self, id: &AgentId, agent: &Agent) {
        if agent.state == HolderState::Active {
            self.active.entry(agent.domain.clone()).or_default().insert(id.clone());
        }
        if !agent.addresses.is_empty() {
            self.by_architecture.entry(agent.architecture.clone()).or_default().insert(id.clone());
        }
    }

    fn remove_from_indexes(&mut self, id: &AgentId, agent: &Agent) {
        index::remove(&mut self.active, &agent.domain, id);
        index::remove(&mut self.by_architecture, &agent.architecture, id);
    }

    pub fn agents(&self) -> impl Iterator<Item = &AgentId> {
        self.listed.iter().flat_map(|listed| listed.0.keys())
    }

    pub fn get(&self, id: &AgentId) -> Option<&Agent> {
        self.listed.as_ref()?.0.get(id)
    }

    /// Returns the state of an agent. Before the first list, each agent counts as active.
    pub fn state(&self, id: &AgentId) -> HolderState {
        match self.get(id) {
            Some(agent) => agent.state,
            None if self.listed.is_none() => HolderState::Active,
            None => HolderState::Unreachable,
        }
    }

    /// Returns the name of an agent, or else its id.
    pub fn name(&self, id: &AgentId) -> String {
        self.get(id).map_or_else(|| id.to_string(), |agent| agent.name.clone())
    }

    /// Returns an agent's entry for a record, unless the agent is gone.
    pub fn holder(&self, id: &AgentId) -> Option<CopyHolder> {
        let Agent { name, addresses, .. } = self.get(id)?;
        Some(CopyHolder {
            agent_id: id.to_string(),
            name: name.clone(),
            addresses: addresses.clone(),
        })
    }

    pub fn active_count(&self) -> usize {
        self.active.values().map(BTreeSet::len).sum()
    }

    pub fn set_disk(&mut self, id: &AgentId, bytes: u64) {
        if bytes > 0 && self.get(id).is_some() {
            self.disks.insert(id.clone(), bytes);
        }
    }

    /// Returns the size of all disks, divided by the number of copies that an image has there. An
    /// agent that has not reported yet counts with the average.
    pub fn capacity_bytes(&self, copies: usize) -> Option<u64> {
        let sum = self.disks.values().copied().fold(0, u64::saturating_add);
        let average = sum.checked_div(self.disks.len() as u64)?;

        let agents = self.listed.as_ref()?.0.len() as u64;
        Some(average.saturating_mul(agents) / agents.min(copies as u64))
    }

    /// Returns the registered agents whose architecture fails the test.
    pub fn unsuited(&self, suits: impl Fn(&str) -> bool) -> impl Iterator<Item = &AgentId> {
        let groups = self.by_architecture.iter();
        let groups = groups.filter(move |(own, _)| !own.as_deref().is_some_and(&suits));
        groups.flat_map(|(_, agents)| agents)
    }

    /// Chooses the active agent for a further copy, in the domain with the fewest `holders`. Within
    /// that rule, a `preferred` agent wins, and the other agents take turns.
    pub fn choose(
        &mut self,
        holders: &[AgentId],
        preferred: &[AgentId],
        is_excluded: impl Fn(&AgentId) -> bool,
    ) -> Option<AgentId> {
        let last = self.last_chosen.as_ref();
        let next_in_domains = self.active.values().filter_map(|agents| {
            let later = agents.range::<AgentId, _>((last.map_or(Unbounded, Excluded), Unbounded));
            later.chain(agents).find(|id| !is_excluded(id))
        });
        let is_possible = |id: &&AgentId| self.state(id) == HolderState::Active && !is_excluded(id);

        let candidates = preferred.iter().filter(is_possible).chain(next_in_domains);
        let chosen = candidates.min_by_key(|id| {
            (self.crowding(id, holders), !preferred.contains(id), Some(*id) <= last, *id)
        });
        let chosen = chosen?.clone();

        if !preferred.contains(&chosen) {
            self.last_chosen = Some(chosen.clone());
        }
        Some(chosen)
    }

    /// Returns up to `count` of the agents, from as many domains as possible. Earlier agents win.
    pub fn spread(&self, agents: impl Iterator<Item = AgentId>, count: usize) -> Vec<AgentId> {
        let mut remaining = Vec::from_iter(agents);
        let mut chosen = Vec::new();
        while chosen.len() < count {
            let positions = 0..remaining.len();
            let best = positions.min_by_key(|at| self.crowding(&remaining[*at], &chosen));
            let Some(best) = best else { break };
            chosen.push(remaining.remove(best));
        }
        chosen
    }

    /// Returns the numbers of `holders` in an agent's zone and in its region.
    fn crowding(&self, id: &AgentId, holders: &[AgentId]) -> (usize, usize) {
        let Some(Agent { domain: own, .. }) = self.get(id) else { return (0, 0) };
        let domains = holders.iter().filter_map(|holder| Some(&self.get(holder)?.domain));
        let in_zone = domains.clone().filter(|domain| *domain == own).count();
        (in_zone, domains.filter(|(region, _)| *region == own.0).count())
    }
}
