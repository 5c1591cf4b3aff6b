//! The distribution of a set of instances over agents.

use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BinaryHeap};

use mezzo_types::AgentId;

use crate::agent_filter::AgentFilter;
use crate::{AgentProfile, Allocation, Constraint, Demand, Mismatch, OfferPool, Operator};

/// Number of characters of a constraint in a [`Mismatch`], which schedulers keep for many agents.
const QUOTED_LENGTH_MAX: usize = 128;

/// The constraints of a set of instances, and the counts that are needed to check them without
/// visiting each instance.
#[derive(Clone, Debug, Default)]
pub struct Placement {
    /// Each constraint, with the number of instances by the value of its field.
    constraints: Vec<(Constraint, BTreeMap<String, u32>)>,
    by_agent: BTreeMap<AgentId, u32>,
    total: u32,
}

/// The number of instances near an agent. To keep instances spread, launch where the crowding is
/// lowest, and stop where it is highest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Crowding {
    /// Instances that share the value of a `GROUP_BY` field with the agent.
    in_groups: u32,
    on_agent: u32,
}

impl Placement {
    /// Creates a placement without instances.
    pub fn new(constraints: Vec<Constraint>) -> Self {
        let constraints = constraints.into_iter().map(|constraint| (constraint, BTreeMap::new()));
        Placement { constraints: constraints.collect(), ..Placement::default() }
    }

    /// Counts an instance on `agent`, even if that violates a constraint.
    pub fn add(&mut self, agent: &AgentProfile) {
        self.total += 1;
        *self.by_agent.entry(agent.id.clone()).or_default() += 1;
        for (constraint, counts) in &mut self.constraints {
            if let Some(value) = agent.field(constraint.field()) {
                *counts.entry(value.to_owned()).or_default() += 1;
            }
        }
    }

    /// Reverts [`add`](Self::add). Pass the same profile, because an agent's attributes can change.
    pub fn remove(&mut self, agent: &AgentProfile) {
        if !decrement(&mut self.by_agent, agent.id.clone()) {
            return;
        }
        self.total -= 1;
        for (constraint, counts) in &mut self.constraints {
            if let Some(value) = agent.field(constraint.field()) {
                decrement(counts, value.to_owned());
            }
        }
    }

    /// Returns the number of instances on an agent.
    pub fn instances_on(&self, agent: &AgentId) -> u32 {
        self.by_agent.get(agent).copied().unwrap_or(0)
    }

    /// Returns the agents that have instances.
    pub fn agents(&self) -> impl ExactSizeIterator<Item = &AgentId> {
        self.by_agent.keys()
    }

    /// Returns the constraints that one more instance on `agent` would violate. `target` is the
    /// final number of instances, which `GROUP_BY` divides into shares.
    pub fn check(&self, agent: &AgentProfile, target: u32) -> Vec<Mismatch> {
        let target = self.widened(target);
        let mut violations = Vec::new();
        for (constraint, counts) in &self.constraints {
            let value = agent.field(constraint.field());
            if !constraint.allows_agent(agent, counts, target) {
                violations.push(Mismatch::Constraint {
                    constraint: constraint.to_string().chars().take(QUOTED_LENGTH_MAX).collect(),
                    value: value.map(str::to_owned),
                    instances: value.and_then(|value| counts.get(value)).copied().unwrap_or(0),
                });
            }
        }
        violations
    }

    /// Restricts `filter` to the agents that pass [`check`](Self::check).
    pub(crate) fn restrict(&self, filter: &mut AgentFilter, target: u32) {
        for (constraint, counts) in &self.constraints {
            filter.add(constraint, counts, &self.by_agent, self.widened(target));
        }
    }

    /// Excludes the groups with the most instances. Without `GROUP_BY`, each agent is a group.
    pub(crate) fn exclude_most_crowded(&self, filter: &mut AgentFilter) {
        for (constraint, counts) in self.groups() {
            filter.exclude_values(constraint.field(), most_frequent(counts));
        }
        if !self.has_groups() {
            filter.exclude(most_frequent(&self.by_agent).cloned());
        }
    }

    pub(crate) fn has_groups(&self) -> bool {
        self.groups().next().is_some()
    }

    fn groups(&self) -> impl Iterator<Item = &(Constraint, BTreeMap<String, u32>)> {
        let constraints = self.constraints.iter();
        constraints.filter(|(constraint, _)| matches!(constraint.operator(), Operator::GroupBy(_)))
    }

    /// A replacement may start while the target is already reached.
    fn widened(&self, target: u32) -> u32 {
        target.max(self.total + 1)
    }

    /// Returns how many instances are on `agent` and in its groups.
    pub fn crowding(&self, agent: &AgentProfile) -> Crowding {
        let in_groups = self
            .groups()
            .filter_map(|(constraint, counts)| counts.get(agent.field(constraint.field())?))
            .sum();
        Crowding { in_groups, on_agent: self.instances_on(&agent.id) }
    }

    /// Places one instance for each item that is taken from the iterator, each on the least crowded
    /// offer that fits. Yields the index of the pool and the resources taken from it. Calls
    /// `rejected` once for each offer that was tried and did not fit.
    pub fn spread(
        &mut self,
        pools: &mut [OfferPool],
        demand: &Demand,
        target: u32,
        mut rejected: impl FnMut(&AgentProfile, Vec<Mismatch>),
    ) -> impl Iterator<Item = (usize, Allocation)> {
        let crowdings = pools.iter().map(|pool| self.crowding(pool.agent()));
        let mut queue: BinaryHeap<_> = crowdings.zip(0_usize..).map(Reverse).collect();

        std::iter::from_fn(move || {
            loop {
                let Reverse((queued, index)) = queue.pop()?;
                let pool = &mut pools[index];
                // Crowding only grows here, so it is enough to update an entry when it reaches the
                // front.
                let current = self.crowding(pool.agent());
                if current > queued {
                    queue.push(Reverse((current, index)));
                    continue;
                }

                let violations = self.check(pool.agent(), target);
                let taken = if violations.is_empty() { pool.take(demand) } else { Err(violations) };
                match taken {
                    Ok(allocation) => {
                        self.add(pool.agent());
                        queue.push(Reverse((current, index)));
                        return Some((index, allocation));
                    }
                    Err(mismatches) => rejected(pool.agent(), mismatches),
                }
            }
        })
    }
}

fn most_frequent<K>(counts: &BTreeMap<K, u32>) -> impl Iterator<Item = &K> {
    let most = counts.values().max();
    counts.iter().filter(move |(_, count)| Some(*count) == most).map(|(key, _)| key)
}

/// Lowers a count, and removes it at zero. Returns false if the key has no count.
fn decrement<K: Ord>(counts: &mut BTreeMap<K, u32>, key: K) -> bool {
    let Entry::Occupied(mut count) = counts.entry(key) else { return false };
    *count.get_mut() -= 1;
    if *count.get() == 0 {
        count.remove();
    }
    true
}
