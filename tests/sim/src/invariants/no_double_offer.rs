//! `no-double-offer`: an agent's offered and allocated resources together never exceed its total.
//!
//! The check uses the master's published view, not its internal state. At the end, all resources of
//! an agent must be offered again: resources that are neither used nor offered have leaked.

use std::collections::BTreeMap;

use mezzo_master_core::ViewChange;
use mezzo_proto::v1;
use mezzo_types::{Resource, Resources, is_terminal};
use prost::Message;

use super::Invariant;
use crate::fact::{Fact, TaskKey};
use crate::world::World;

#[derive(Debug, Default)]
struct Claim {
    agent: String,
    resources: Resources,
}

/// One master's account of the agents' total resources, and of the resources that offers and tasks
/// hold.
#[derive(Debug, Default)]
struct Allocations {
    totals: BTreeMap<String, Resources>,
    offers: BTreeMap<String, Claim>,
    /// Tasks that have not ended.
    tasks: BTreeMap<TaskKey, Claim>,
}

#[derive(Default)]
pub(super) struct NoDoubleOffer {
    masters: BTreeMap<usize, Allocations>,
}

fn unallocated(resources: &[v1::Resource]) -> Resources {
    Resources::from_proto(resources).unwrap_or_default().unallocated()
}

impl Allocations {
    fn offered(&self, agent: &str) -> Resources {
        let mut sum = Resources::default();
        for claim in self.offers.values().filter(|claim| claim.agent == agent) {
            sum += &claim.resources;
        }
        sum
    }

    /// Checks the agent after a new offer. A pool may shrink, so revocable resources count only if
    /// they are in that offer.
    fn check(&self, agent: &str, new_offer: &Resources) -> Result<(), String> {
        let counts =
            |resource: &Resource| !resource.revocable || new_offer.find_alike(resource).is_some();
        let offered = self.offered(agent).filter(counts);
        let mut claimed = offered.clone();
        for claim in self.tasks.values().filter(|claim| claim.agent == agent) {
            claimed += &claim.resources.filter(counts);
        }

        let total = self.totals.get(agent).cloned().unwrap_or_default();
        // `claimed` is the offered plus the allocated resources. It can include a reservation that
        // `total` lacks: a task that was launched on a failed RESERVE holds that reservation until
        // the agent rejects the task. So compare `claimed` by quantity only. The offered resources
        // must be part of `total` including their reservations.
        let amounts_fit =
            total.non_revocable().quantities().contains(&claimed.non_revocable().quantities())
                && total.contains(&claimed.revocable());
        if total.contains(&claimed) || amounts_fit && total.contains(&offered) {
            return Ok(());
        }
        Err(format!(
            "agent {agent} has {total}, but {claimed} is allocated or offered (offered: {offered})"
        ))
    }

    fn apply(&mut self, change: &ViewChange) -> Result<(), String> {
        match change {
            ViewChange::Agent { info, total, .. } => {
                let id = info.id.as_ref().map(|id| id.value.clone()).unwrap_or_default();
                self.totals.insert(id, unallocated(total));
            }
            ViewChange::AgentRemoved(id) => {
                self.totals.remove(id.as_str());
            }
            ViewChange::Offer(added) => {
                // Decode the offer from its wire format, so that the check sees exactly what the
                // framework receives.
                let offer = v1::Offer::decode(added.encoded.clone()).map_err(|e| e.to_string())?;
                let agent = offer.agent_id.value.clone();
                let resources = unallocated(&offer.resources);
                let claim = Claim { agent: agent.clone(), resources: resources.clone() };
                self.offers.insert(offer.id.value.clone(), claim);
                self.check(&agent, &resources)?;
            }
            ViewChange::OfferRemoved(id) => {
                self.offers.remove(id.as_str());
            }
            ViewChange::Task(task) => {
                let key = (task.framework_id.value.clone(), task.task_id.value.clone());
                if is_terminal(task.state()) {
                    self.tasks.remove(&key);
                } else {
                    let agent = task.agent_id.value.clone();
                    self.tasks
                        .insert(key, Claim { agent, resources: unallocated(&task.resources) });
                }
            }
            ViewChange::TaskResized { framework, task, resources, .. } => {
                if let Some(claim) = self.tasks.get_mut(&(framework.to_string(), task.to_string()))
                {
                    claim.resources = unallocated(resources);
                }
            }
            ViewChange::TaskDelta(delta) if is_terminal(delta.state) => {
                self.tasks.remove(&(delta.framework.to_string(), delta.task.to_string()));
            }
            ViewChange::TaskCompleted(framework, task) => {
                self.tasks.remove(&(framework.to_string(), task.to_string()));
            }
            ViewChange::FrameworkCompleted { id, .. } => {
                self.tasks.retain(|(framework, _), _| *framework != id.as_str());
            }
            _ => {}
        }
        Ok(())
    }
}

impl Invariant for NoDoubleOffer {
    fn name(&self) -> &'static str {
        "no-double-offer"
    }

    fn observe(&mut self, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::BecameLeader { master, .. } => {
                self.masters.insert(*master, Allocations::default());
                Ok(())
            }
            Fact::View { master, change } => self.masters.entry(*master).or_default().apply(change),
            _ => Ok(()),
        }
    }

    /// Checks that no resources have leaked. At the end of a run, no tasks are running, and
    /// frameworks neither accept nor decline their offers. So every resource that some framework
    /// may use must be in an outstanding offer.
    fn check_converged(&self, world: &World) -> Result<(), String> {
        let allocations = world.leader.and_then(|leader| self.masters.get(&leader));
        let allocations = allocations.ok_or("there is no leader")?;
        for agent in &world.agents {
            let process = agent.process.as_ref().ok_or("an agent is down")?;
            let id = process.core.info().and_then(|info| info.id.as_ref());
            let id = id.map(|id| id.value.as_str()).ok_or("an agent is not registered")?;

            let offered = allocations.offered(id);
            let total =
                allocations.totals.get(id).ok_or("the master does not know one of the agents")?;
            let offerable = total.filter(|resource| {
                world.frameworks.iter().any(|framework| {
                    let eligible = Resources::from(resource.clone()).eligible_for(framework.role);
                    framework.subscribed && !eligible.is_empty()
                })
            });

            // Resources may stay unoffered if they are below the minimum size of an offer.
            let unoffered = offerable.without(&offered);
            let is_worth_offering = world
                .frameworks
                .iter()
                .filter(|framework| framework.subscribed)
                .any(|f| f.would_be_offered(&unoffered));
            if is_worth_offering {
                return Err(format!("only {offered} of {offerable} is offered on agent {id}"));
            }
        }
        Ok(())
    }
}
