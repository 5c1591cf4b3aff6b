//! The agents that the cluster knows, with all indexes over them.
//!
//! ```text
//!   registry ──▶ recovered ─────────────┐
//!                    │ returns          │ stays away
//!                    ▼                  ▼
//! registers ──▶ connected ──▶ disconnected ──▶ unreachable ──▶ forgotten
//!                    ▲                  │           │
//!                    └──────────────────┴───────────┘ returns
//! ```
//!
//! An operator can mark an agent gone in each of these states, which removes the agent and bans its
//! id. Only [`Agents`] can change the state of an agent, so that the indexes stay consistent.

mod accessors;
mod agent;
mod budget;
mod removals;
#[cfg(test)]
mod tests;
mod transitions;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use mezzo_proto::v1::AgentCondition;
use mezzo_types::{AgentId, FrameworkId, IdMap, Now, TaskId};

pub(crate) use self::agent::{Agent, identifying_info};
use self::budget::AgentBudgets;
use self::removals::{Removals, Ticket};
use crate::effect::{AgentState, ViewChange};
use crate::input::LinkId;
use crate::invariants::Violation;

/// All known agents and their indexes.
#[derive(Default)]
pub(crate) struct Agents {
    /// Agents by id. They are boxed to save memory, because the hash table can have twice as many
    /// slots as entries.
    by_id: IdMap<AgentId, Box<Agent>>,
    by_link: IdMap<LinkId, AgentId>,
    /// The agent that registered last at each address.
    by_address: BTreeMap<SocketAddr, AgentId>,
    /// The connections of deactivated agents: those whose resources an operator has excluded from
    /// offers.
    deactivated_links: BTreeSet<LinkId>,
    /// Agents that are known from the registry and have not reregistered since the master failover.
    recovered: BTreeSet<AgentId>,
    /// Number of agents that the registry listed and that had to reregister when this master became
    /// the leader.
    initially_recovered: usize,
    removals: Removals,
    /// Unreachable agents with the time at which each was marked, oldest first.
    unreachable: BTreeSet<(i64, AgentId)>,
    /// Agents marked gone, with the time of marking. Their ids are banned until they are pruned
    /// from the registry.
    gone: BTreeMap<AgentId, i64>,
    gone_by_age: BTreeSet<(i64, AgentId)>,
    /// Draining agents on which a task or operation ended, so that the drain may be complete.
    maybe_drained: BTreeSet<AgentId>,
    /// Agents whose last registration did not rule out a source of secrets of their own.
    secret_resolvers: BTreeSet<AgentId>,
    budgets: AgentBudgets,
}

/// Number of agents in each state, for the metrics.
pub(crate) struct AgentCounts {
    pub(crate) connected: usize,
    pub(crate) active: usize,
    pub(crate) disconnected: usize,
    pub(crate) unreachable: usize,
}

impl Agents {
    pub(crate) fn get(&self, id: impl AsRef<str>) -> Option<&Agent> {
        self.by_id.get(id.as_ref()).map(|agent| &**agent)
    }

    pub(crate) fn get_mut(&mut self, id: impl AsRef<str>) -> Option<&mut Agent> {
        self.by_id.get_mut(id.as_ref()).map(|agent| &mut **agent)
    }

    pub(crate) fn contains(&self, id: impl AsRef<str>) -> bool {
        self.by_id.contains_key(id.as_ref())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Agent> {
        self.by_id.values().map(|agent| &**agent)
    }

    /// Returns the agent that uses this connection.
    pub(crate) fn of_link(&self, link: LinkId) -> Option<&AgentId> {
        self.by_link.get(&link)
    }

    /// Records that the agent registered at its address. Returns the agent that had the address
    /// before.
    pub(crate) fn claim_address(&mut self, id: &AgentId) -> Option<AgentId> {
        let address = self.get(id)?.address()?;
        self.by_address.insert(address, id.clone())
    }

    /// Returns the agent that ran on the host of the new agent `id` before a reboot. That agent has
    /// the id `former_id` or, if the work directory was lost, was `displaced` from its address. It
    /// must have the same principal, so that an agent cannot end the tasks on another principal's
    /// hosts.
    pub(crate) fn predecessor(
        &self,
        id: &AgentId,
        former_id: &str,
        displaced: Option<AgentId>,
    ) -> Option<AgentId> {
        let new = self.get(id)?;
        let old = self.get(former_id).or_else(|| self.get(displaced?))?;
        // A clone of a host also names the original's id, so only the address tells them apart.
        let is_same_host = old.peer.is_some()
            && (old.peer, &old.ip, old.info.port) == (new.peer, &new.ip, new.info.port);
        let has_rebooted = old.boot_id != new.boot_id;
        (is_same_host && has_rebooted && old.principal == new.principal).then(|| old.id.clone())
    }

    pub(crate) fn counts(&self) -> AgentCounts {
        let connected = self.by_link.len();
        let unreachable = self.unreachable.len();
        let unreachable_or_recovered = unreachable + self.recovered.len();
        let disconnected = self.by_id.len() - connected - unreachable_or_recovered;
        let active = connected - self.deactivated_links.len();
        AgentCounts { connected, active, disconnected, unreachable }
    }

    /// Records that a registering agent may have secrets of its own. [`remove`](Self::remove)
    /// forgets that.
    pub(crate) fn add_secret_resolver(&mut self, id: AgentId) {
        self.secret_resolvers.insert(id);
    }

    /// Returns whether an agent may have secrets of its own. A new leader assumes so only until
    /// half of the agents have returned, because a dead machine never returns.
    pub(crate) fn may_resolve_secrets(&self) -> bool {
        !self.secret_resolvers.is_empty() || self.recovered.len() > self.by_link.len()
    }

    /// Adds an agent that registered on `link`.
    pub(crate) fn insert_connected(&mut self, now: Now, link: LinkId, mut agent: Agent) {
        agent.link = Some(link);
        agent.since_unix_ns = now.unix_ns;
        self.by_link.insert(link, agent.id.clone());
        if agent.deactivated {
            self.deactivated_links.insert(link);
        }
        self.insert(agent);
    }

    /// Adds an agent that is known from the registry and has yet to reregister with this master.
    pub(crate) fn insert_recovered(&mut self, now: Now, mut agent: Agent) {
        agent.since_unix_ns = now.unix_ns;
        self.recovered.insert(agent.id.clone());
        self.insert(agent);
    }

    /// Adds an agent that is unreachable according to the registry.
    pub(crate) fn insert_unreachable(&mut self, since_unix_ns: i64, mut agent: Agent) {
        agent.unreachable_since_unix_ns = Some(since_unix_ns);
        agent.droppable_since_unix_ns = Some(since_unix_ns);
        self.unreachable.insert((since_unix_ns, agent.id.clone()));
        self.insert(agent);
    }

    fn insert(&mut self, agent: Agent) {
        self.budgets.add(&agent);
        self.by_id.insert(agent.id.clone(), Box::new(agent));
    }

    /// Removes an agent from the table and from all indexes.
    pub(crate) fn remove(&mut self, id: &AgentId) -> Option<Agent> {
        let agent = self.by_id.swap_remove(id)?;
        self.budgets.remove(&agent);

        if let Some(link) = agent.link {
            self.by_link.swap_remove(&link);
            self.deactivated_links.remove(&link);
        }
        if let Some(address) = agent.address()
            && self.by_address.get(&address) == Some(id)
        {
            self.by_address.remove(&address);
        }
        if let Some(ticket) = agent.removal {
            self.removals.remove(ticket);
        }
        if let Some(since) = agent.unreachable_since_unix_ns {
            self.unreachable.remove(&(since, id.clone()));
        }
        self.recovered.remove(id);
        self.secret_resolvers.remove(id);
        Some(*agent)
    }

    /// Marks an agent as disconnected and returns its former connection. From now on the master may
    /// drop the agent's record to make room for other agents of the same principal.
    pub(crate) fn disconnect(&mut self, now: Now, id: &AgentId) -> Option<LinkId> {
        let agent = self.by_id.get_mut(id)?;
        let link = agent.link.take()?;
        self.by_link.swap_remove(&link);
        self.deactivated_links.remove(&link);
        agent.since_unix_ns = now.unix_ns;
        self.budgets.remove(agent);
        agent.droppable_since_unix_ns = Some(now.unix_ns);
        self.budgets.add(agent);
        Some(link)
    }

    /// Marks a disconnected agent unreachable, and drops its `AgentInfo` except for hostname, port
    /// and id.
    pub(crate) fn mark_unreachable(&mut self, now: Now, id: &AgentId) -> Option<&mut Agent> {
        let agent = self.by_id.get_mut(id)?;
        self.recovered.remove(id);
        self.unreachable.insert((now.unix_ns, id.clone()));
        self.budgets.remove(agent);
        agent.unreachable_since_unix_ns = Some(now.unix_ns);
        agent.droppable_since_unix_ns.get_or_insert(now.unix_ns);
        agent.drop_details();
        self.budgets.add(agent);
        Some(agent)
    }

    /// Deactivates or reactivates an agent.
    pub(crate) fn set_deactivated(
        &mut self,
        id: &AgentId,
        deactivated: bool,
    ) -> Option<&mut Agent> {
        let agent = self.by_id.get_mut(id)?;
        agent.deactivated = deactivated;
        if let Some(link) = agent.link {
            if deactivated {
                self.deactivated_links.insert(link);
            } else {
                self.deactivated_links.remove(&link);
            }
        }
        Some(agent)
    }

    /// Records how many agents have to reregister at the time when this master becomes the leader.
    pub(crate) fn begin_recovery(&mut self) {
        self.initially_recovered = self.recovered.len();
    }

    /// Returns the agents that are known from the registry and have not reregistered since the
    /// master failover.
    pub(crate) fn recovered(&self) -> &BTreeSet<AgentId> {
        &self.recovered
    }

    pub(crate) fn initially_recovered(&self) -> usize {
        self.initially_recovered
    }

    /// Returns the unreachable agents with the time at which each was marked, oldest first.
    pub(crate) fn unreachable(&self) -> &BTreeSet<(i64, AgentId)> {
        &self.unreachable
    }

    /// Records a removed agent as gone, so that no agent can register with its id.
    pub(crate) fn ban(&mut self, id: AgentId, since_unix_ns: i64) {
        self.unban(&id);
        self.gone.insert(id.clone(), since_unix_ns);
        self.gone_by_age.insert((since_unix_ns, id));
    }

    pub(crate) fn unban(&mut self, id: &AgentId) {
        if let Some(since) = self.gone.remove(id) {
            self.gone_by_age.remove(&(since, id.clone()));
        }
    }

    pub(crate) fn is_gone(&self, id: impl AsRef<str>) -> bool {
        self.gone.contains_key(id.as_ref())
    }

    /// Returns the agents marked gone, in the order in which they were marked.
    pub(crate) fn gone(&self) -> &BTreeSet<(i64, AgentId)> {
        &self.gone_by_age
    }

    /// Adds a task to its agent's list.
    pub(crate) fn insert_task(&mut self, id: &AgentId, task: (FrameworkId, TaskId)) {
        if let Some(agent) = self.by_id.get_mut(id) {
            agent.tasks.insert(task);
        }
    }

    /// Removes a task from its agent's list.
    pub(crate) fn remove_task(&mut self, id: &AgentId, task: &(FrameworkId, TaskId)) {
        let Some(agent) = self.by_id.get_mut(id) else { return };
        agent.tasks.remove(task);
        if agent.drain.is_some() {
            self.maybe_drained.insert(id.clone());
        }
    }

    /// Records that a task or operation on the agent ended, which may complete a drain.
    pub(crate) fn work_ended(&mut self, id: &AgentId) {
        if self.by_id.get(id).is_some_and(|agent| agent.drain.is_some()) {
            self.maybe_drained.insert(id.clone());
        }
    }

    /// Takes the next agent whose drain may be complete.
    pub(crate) fn next_maybe_drained(&mut self) -> Option<AgentId> {
        self.maybe_drained.pop_first()
    }

    /// Returns the update that writes the agent's current state to the API view (the copy of the
    /// state that serves reads).
    pub(crate) fn to_view(
        &self,
        id: &AgentId,
        condition: Option<AgentCondition>,
    ) -> Option<ViewChange> {
        let agent = self.get(id)?;
        let (state, since_unix_ns) = match agent.unreachable_since_unix_ns {
            Some(since) => (AgentState::Unreachable, since),
            None if agent.link.is_some() => (AgentState::Active, agent.since_unix_ns),
            None if self.recovered.contains(id) => (AgentState::Recovered, agent.since_unix_ns),
            None => (AgentState::Disconnected, agent.since_unix_ns),
        };
        Some(ViewChange::Agent {
            info: agent.info.clone(),
            version: agent.version.clone(),
            release: agent.release.clone(),
            state,
            since_unix_ns,
            registered_unix_ns: agent.registered_unix_ns,
            total: (&agent.total + &agent.pool).to_proto(),
            deactivated: agent.deactivated,
            drain: agent.drain,
            condition,
            port_blocked: agent.port_blocked,
            volume_drivers: agent.volume_drivers.to_proto(),
        })
    }

    /// Checks all indexes against the agents.
    pub(crate) fn check(&self) -> Result<(), Violation> {
        let violation = |detail: String| Err(Violation { name: "no-task-lost", detail });
        let mut expected = Self::default();
        let mut removals = BTreeMap::new();
        for agent in self.iter() {
            let id = &agent.id;
            match (agent.link, agent.unreachable_since_unix_ns) {
                (Some(_), Some(_)) => {
                    return violation(format!(
                        "agent '{id}' is connected, but is also marked unreachable"
                    ));
                }
                (Some(link), None) => {
                    expected.by_link.insert(link, id.clone());
                }
                (None, Some(since)) => {
                    expected.unreachable.insert((since, id.clone()));
                }
                (None, None) => {}
            }
            if agent.deactivated
                && let Some(link) = agent.link
            {
                expected.deactivated_links.insert(link);
            }
            if let Some(ticket) = agent.removal {
                removals.insert(ticket, id.clone());
            }
            if self.gone.contains_key(id) {
                return violation(format!(
                    "agent '{id}' is marked gone, but is still in the agent table"
                ));
            }
        }

        if self.by_link != expected.by_link || self.deactivated_links != expected.deactivated_links
        {
            return violation(
                "the index of agent connections does not match the agent records".to_owned(),
            );
        }
        let has_address = |(address, id): (&SocketAddr, &AgentId)| {
            self.get(id).is_some_and(|agent| agent.address() == Some(*address))
        };
        if !self.by_address.iter().all(has_address) {
            return violation("the index of addresses does not match the agent records".to_owned());
        }
        if self.unreachable != expected.unreachable {
            return violation(
                "the index of unreachable agents does not match the agent records".to_owned(),
            );
        }
        if !self.removals.matches(&removals) {
            return violation(
                "the queue of agents to be marked unreachable does not match the agent records"
                    .to_owned(),
            );
        }

        let is_disconnected = |a: &Agent| a.link.is_none() && a.unreachable_since_unix_ns.is_none();
        if let Some(id) =
            self.recovered.iter().find(|id| !self.get(id).is_some_and(is_disconnected))
        {
            return violation(format!(
                "agent '{id}' is listed as awaited after a master failover, but is connected, \
                 unreachable or unknown"
            ));
        }

        let gone = self.gone.iter().map(|(id, since)| (*since, id.clone()));
        if self.gone_by_age != gone.collect() {
            return violation(
                "the index of gone agents by age does not match the index by id".to_owned(),
            );
        }
        self.budgets.check(self.iter())
    }
}
