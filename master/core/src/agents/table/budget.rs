//! Limits on the master's memory that the agents of one principal may use.
//!
//! One credential can register any number of agents, and each agent's record stays for weeks after
//! it has disconnected. Therefore the agents of a principal share a memory budget. If the budget is
//! used up, the master drops the record of the idle agent that has been disconnected longest. If
//! there is no such agent, the master rejects the new agent. A known agent that runs tasks is not
//! dropped, and its record may grow until its principal uses twice the budget.
//!
//! A malicious agent can register many times, and so lock out the other agents of its principal.
//! Each untrusted agent therefore needs its own principal. All unauthenticated agents count as one
//! principal.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;

use mezzo_limits::{Budget, Rate, TokenBucket};
use mezzo_proto::v1;
use mezzo_types::{AgentId, Now, Principal, ResourceName};

use super::{Agent, Agents};
use crate::frameworks::describe_owner;
use crate::invariants::Violation;
use crate::refusal::{Refusal, too_large};
use crate::size::RESOURCE_NAME_BYTES_MAX;

/// Memory that the agents of one principal may use on the master, in bytes. It suffices for 50,000
/// agents, connected or not, with 2 KiB of `AgentInfo` and five resources each.
///
/// At most 102,400 agents fit into this budget. By default, the registry keeps that many
/// unreachable agents before it prunes the oldest. So the agents of one principal cannot, on their
/// own, push other agents out of the registry.
///
/// [`crate::size::for_agent`] computes the memory of an agent. An agent whose record was dropped
/// can register again with the same id.
const BYTES_MAX: usize = 1000 << 20;

/// Rate limit for registering new agents of one principal, measured in bytes of memory budget per
/// second. It allows about 700 agents per second. The limit is a token bucket whose burst size is
/// the whole budget.
const NEW_BYTES_PER_SECOND: NonZeroU64 = NonZeroU64::new(12 << 20).unwrap();

/// Maximum number of different custom scalar resource names among the agents of one principal. Each
/// name slows down every allocation pass, because the allocator scans lists that hold a
/// cluster-wide sum for each name. An agent that adds another name is rejected.
const NAMES_MAX: usize = 1000;

/// Returns the names of the agent's scalar resources, except for the standard resources such as
/// `cpus`.
fn custom_names(info: &v1::AgentInfo) -> BTreeSet<ResourceName> {
    let scalars = info.resources.iter().filter(|resource| resource.scalar.is_some());
    let names = scalars.map(|resource| ResourceName::from(resource.name.as_str()));
    names.filter(|name| name.ordinal().is_none()).collect()
}

/// Memory budgets of agents, by the principal that registered them. Unauthenticated agents share
/// one budget.
#[derive(Debug)]
pub(super) struct AgentBudgets {
    by_principal: BTreeMap<Option<Principal>, Account>,
    bytes_max: usize,
}

#[derive(Debug, Default)]
struct Account {
    bytes: usize,
    /// Disconnected agents whose records may be dropped to make room, with the time of
    /// disconnection, oldest first.
    droppable: BTreeSet<(i64, AgentId)>,
    /// Limits how fast the principal registers new agents.
    registrations: TokenBucket,
    /// For each custom scalar resource name (see [`custom_names`]), the number of the principal's
    /// agents that have it.
    names: Budget<ResourceName>,
}

impl Default for AgentBudgets {
    fn default() -> Self {
        Self { by_principal: BTreeMap::new(), bytes_max: BYTES_MAX }
    }
}

impl AgentBudgets {
    pub(super) fn add(&mut self, agent: &Agent) {
        let budget = self.by_principal.entry(agent.principal.clone()).or_default();
        budget.bytes += agent.bytes;
        for name in custom_names(&agent.info) {
            budget.names.take(&name, 1);
        }
        budget
            .droppable
            .extend(agent.droppable_since_unix_ns.map(|since| (since, agent.id.clone())));
    }

    /// Subtracts an agent from its principal's budget. The agent must not have changed since it was
    /// added.
    pub(super) fn remove(&mut self, agent: &Agent) {
        let Some(budget) = self.by_principal.get_mut(&agent.principal) else { return };
        budget.bytes = budget.bytes.saturating_sub(agent.bytes);
        for name in custom_names(&agent.info) {
            budget.names.release(&name, 1);
        }
        if let Some(since) = agent.droppable_since_unix_ns {
            budget.droppable.remove(&(since, agent.id.clone()));
        }
    }

    /// Checks that each budget equals the sum over its agents.
    pub(super) fn check<'a>(
        &self,
        agents: impl Iterator<Item = &'a Agent>,
    ) -> Result<(), Violation> {
        let mut sums: BTreeMap<_, (usize, BTreeSet<_>)> = BTreeMap::new();
        for agent in agents {
            let (bytes, droppable) = sums.entry(agent.principal.clone()).or_default();
            *bytes += agent.bytes;
            droppable.extend(agent.droppable_since_unix_ns.map(|since| (since, agent.id.clone())));
        }

        for (principal, budget) in &self.by_principal {
            let (bytes, droppable) = sums.remove(principal).unwrap_or_default();
            if budget.bytes != bytes || budget.droppable != droppable {
                return Err(Violation {
                    name: "bounded",
                    detail: format!(
                        "the agents of {} take {bytes} bytes, but their memory budget records {}",
                        describe_owner(principal.as_deref()),
                        budget.bytes
                    ),
                });
            }
        }

        match sums.pop_first() {
            Some((principal, _)) => Err(Violation {
                name: "bounded",
                detail: format!(
                    "no memory budget is recorded for the agents of {principal}",
                    principal = describe_owner(principal.as_deref())
                ),
            }),
            None => Ok(()),
        }
    }
}

impl Agents {
    /// Applies the rate limit on registering new agents of one principal. `bytes` is the memory
    /// that the new agent needs. Fails if the principal's agents register too fast.
    pub(crate) fn check_registration_rate(
        &mut self,
        now: Now,
        principal: &Option<Principal>,
        bytes: usize,
    ) -> Result<(), Refusal> {
        let rate = Rate { per_second: NEW_BYTES_PER_SECOND, burst: self.budgets.bytes_max as u64 };
        let budget = self.budgets.by_principal.entry(principal.clone()).or_default();
        if !budget.registrations.try_take(now.mono_ns, rate, bytes as u64) {
            return Err(Refusal::unavailable(format!(
                "new agents of {principal} are registering too fast: this agent will retry until it is \
                 admitted",
                principal = describe_owner(principal.as_deref())
            )));
        }
        Ok(())
    }

    /// Chooses an idle, disconnected agent whose record can be dropped, to free memory for a
    /// registering agent that needs `bytes` of the principal's budget. Returns `None` if enough is
    /// free already. Fails if no record can be dropped.
    pub(crate) fn next_to_forget(
        &mut self,
        claimed_id: Option<&AgentId>,
        principal: &Option<Principal>,
        bytes: usize,
    ) -> Result<Option<AgentId>, Refusal> {
        let existing = claimed_id.and_then(|id| self.by_id.get(id));
        let existing_bytes =
            existing.filter(|agent| agent.principal == *principal).map_or(0, |agent| agent.bytes);
        let Some(budget) = self.budgets.by_principal.get_mut(principal) else { return Ok(None) };

        while budget.bytes.saturating_sub(existing_bytes) + bytes > self.budgets.bytes_max {
            let Some((_, id)) = budget.droppable.pop_first() else {
                return Err(too_large!(
                    "the agents of {} take {} bytes of the master's memory, and this agent does \
                     not fit into their per-principal limit of {} bytes: stop some of these agents, or give the \
                     agents separate principals",
                    describe_owner(principal.as_deref()),
                    budget.bytes,
                    self.budgets.bytes_max
                ));
            };

            let Some(agent) = self.by_id.get_mut(&id) else { continue };
            // `pop_first` above removed the agent from `droppable`, the list of disconnected agents
            // whose records may be dropped. Do not put it back, even if its record must be kept, so
            // that later calls do not examine it again.
            agent.droppable_since_unix_ns = None;
            if agent.may_be_forgotten() {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    /// Checks that a known agent with tasks may reregister with a record that takes `bytes` of
    /// memory. Rejecting the agent would lose its tasks, so its principal may use up to twice the
    /// memory budget. A limit is still needed, because a malicious agent can report tasks that do
    /// not exist.
    pub(crate) fn check_growth(&self, agent: &Agent, bytes: usize) -> Result<(), Refusal> {
        let used = self.budgets.by_principal.get(&agent.principal).map_or(0, |budget| budget.bytes);
        let growth = bytes.saturating_sub(agent.bytes);
        let limit = self.budgets.bytes_max.saturating_mul(2);
        if growth == 0 || used + growth <= limit {
            return Ok(());
        }

        Err(too_large!(
            "the agents of {} would take {} bytes of the master's memory, but the limit is {limit} \
             bytes: stop some of these agents, or give the agents separate principals",
            describe_owner(agent.principal.as_deref()),
            used + growth
        ))
    }

    /// Checks that a registering agent keeps its principal within the limits on custom resource
    /// names: the number of different names among the principal's agents, and the length of each
    /// name.
    pub(crate) fn check_resource_names(
        &self,
        principal: &Option<Principal>,
        info: &v1::AgentInfo,
    ) -> Result<(), Refusal> {
        let known_names = self.budgets.by_principal.get(principal).map(|budget| &budget.names);
        let mut new_names = custom_names(info);
        new_names.retain(|name| known_names.is_none_or(|known| known.usage(name) == 0));
        let Some(longest) = new_names.iter().map(|name| name.as_str().len()).max() else {
            return Ok(());
        };

        if longest > RESOURCE_NAME_BYTES_MAX {
            return Err(too_large!(
                "the name of a resource has {longest} bytes: it may have at most \
                 {RESOURCE_NAME_BYTES_MAX}"
            ));
        }

        let count = known_names.map_or(0, Budget::holders) + new_names.len();
        if count <= NAMES_MAX {
            return Ok(());
        }
        Err(too_large!(
            "the agents of {principal} would have {count} different custom resources, but the limit is \
             {NAMES_MAX}: use the same names on all agents, or use attributes",
            principal = describe_owner(principal.as_deref())
        ))
    }

    /// Removes the budgets of principals that have no agents and have not registered any recently.
    pub(crate) fn prune_budgets(&mut self, now: Now) {
        let is_used =
            |budget: &Account| budget.bytes > 0 || !budget.registrations.is_full(now.mono_ns);
        self.budgets.by_principal.retain(|_, budget| is_used(budget));
    }

    /// Returns the size of each principal's budget, in bytes, so that tests can change it.
    #[cfg(test)]
    pub(crate) fn budget_bytes_max(&mut self) -> &mut usize {
        &mut self.budgets.bytes_max
    }
}
