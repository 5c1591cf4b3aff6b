//! Invariant checks of the allocator.

use std::collections::BTreeMap;

use super::HierarchicalAllocator;
use super::agents::Agent;
use super::amounts::Amounts;
use super::roles::NodeId;
use crate::Violation;

impl HierarchicalAllocator {
    pub(super) fn check(&self) -> Result<(), Violation> {
        if let Some(fault) = &self.fault {
            return Err(fault.clone());
        }

        let mut total = Amounts::default();
        let mut free = Amounts::default();
        let mut held = BTreeMap::<NodeId, (Amounts, u32)>::new();
        for (_, agent) in self.agents.iter() {
            check_agent(agent)?;
            total.add(&Amounts::from(agent.total()));
            if agent.active {
                free.add(&agent.free().open);
            }
            for (client, resources) in agent.held() {
                let (sum, agents) = held.entry(*client).or_default();
                sum.add(&Amounts::from(resources));
                *agents += 1;
            }
        }

        require(*self.tree.cluster.total() == total, "total-is-the-sum", || {
            format!(
                "the resources of all agents sum to {total:?}, but the role tree records {:?}",
                self.tree.cluster.total()
            )
        })?;

        for client in self.tree.clients() {
            let (sum, agents) = held.remove(&client).unwrap_or_default();
            let client_info = self.tree.client_of(client);
            require(*self.tree.held(client) == sum, "held-is-the-sum", || {
                format!(
                    "the allocations of client {client_info:?} sum to {sum:?}, but the role tree records \
                     {:?}",
                    self.tree.held(client)
                )
            })?;
            require(
                client_info.is_some_and(|client_info| client_info.agent_count == agents),
                "spread",
                || {
                    format!(
                        "client {client_info:?} holds resources on {agents} agents, which differs from its \
                     `agent_count`"
                    )
                },
            )?;
        }
        require(held.is_empty(), "holders-are-known", || {
            format!("clients that are not in the role tree hold resources: {held:?}")
        })?;

        self.quotas.check(&self.tree, |role| self.consumed(role), &free)?;
        self.tree.check()
    }
}

/// Checks `no-double-offer`: free plus allocated resources never exceed the total.
fn check_agent(agent: &Agent) -> Result<(), Violation> {
    let used = agent.used();
    let total = agent.total().non_shared() + agent.pool().clone();
    let free = agent.free().resources.non_shared();
    // Revocable resources may be borrowed beyond a pool that has shrunk.
    let used_non_shared = used.non_shared().without(&used.revocable().without(&total));

    // Normally, free plus allocated resources equal the total. If the agent's total has shrunk, the
    // allocations can exceed it. Then check only that the free resources are part of the total.
    let is_consistent = if total.contains(&used_non_shared) {
        free.clone() + used_non_shared.clone() == total
    } else {
        total.contains(&free)
    };
    require(is_consistent, "no-double-offer", || {
        format!(
            "agent {} has {} free and {used} allocated, but its total is {}",
            agent.id,
            agent.free().resources,
            agent.total()
        )
    })?;

    // A shared volume may have any number of users, but is in one offer at a time.
    let offerable = agent.free().resources.shared() + agent.offered_shared().clone();
    require(agent.total().shared().contains(&offerable), "no-double-offer", || {
        format!(
            "agent {}: offered and free shared volumes {offerable} exceed the total {}",
            agent.id,
            agent.total()
        )
    })
}

pub(super) fn require(
    holds: bool,
    name: &'static str,
    detail: impl FnOnce() -> String,
) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation { name, detail: detail() }) }
}
