//! Invariants that must hold after every input.

use mezzo_types::{Resources, Uuid16};

use crate::frameworks::Framework;
use crate::master::Master;

/// A broken invariant, with its name from `ARCHITECTURE.md` and the details.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invariant `{name}` is broken: {detail}")]
pub struct Violation {
    pub name: &'static str,
    pub detail: String,
}

impl Master {
    /// Checks that the whole state is consistent. Slow; meant for tests, simulation and sampled
    /// checks.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn check_invariants(&self) -> Result<(), Violation> {
        self.check_no_double_offer()?;
        self.check_references()?;
        self.check_executor_records()?;
        self.check_operation_records()?;
        self.check_descriptions()?;
        self.agents.check()?;
        self.conditions.check(&self.agents)?;
        self.frameworks.check()?;
        self.frameworks.check_budgets(|framework| self.executor_bytes(framework))?;
        self.check_throttle()?;
        self.allocator.check_invariants().map_err(|violation| Violation {
            name: "no-double-offer",
            detail: violation.to_string(),
        })
    }

    /// Returns the size of the descriptions of a framework's executors.
    fn executor_bytes(&self, framework: &Framework) -> usize {
        let executors = framework.executors().iter().filter_map(|(agent, executor)| {
            let key = (framework.id().clone(), executor.clone());
            Some(self.agents.get(agent)?.executors().get(&key)?.bytes())
        });
        executors.sum()
    }

    /// Checks for each connected agent that the offered resources plus those of tasks and executors
    /// do not exceed the total. Agents that have not reregistered since a failover are skipped:
    /// they are not offered, and the registry can list finished tasks for them.
    ///
    /// Any number of tasks may use a shared volume, but the volume is in at most one offer. If an
    /// operation on the agent failed, tasks may hold reservations that do not exist, so only the
    /// quantities are compared.
    ///
    /// An agent may register with less than its tasks hold. That excess must not grow, and a
    /// resource must not be offered while it is overcommitted.
    fn check_no_double_offer(&self) -> Result<(), Violation> {
        for agent in self.agents.iter().filter(|agent| agent.link().is_some()) {
            let mut used = Resources::default();
            let mut shared = Resources::default();
            for offer in agent.offers().iter() {
                if let Some(offer) = self.offers.get(offer) {
                    used += &offer.resources.non_shared().unallocated();
                    shared += &offer.resources.shared().unallocated();
                }
            }
            let offered = used.non_revocable().names();

            for (framework, task) in agent.tasks() {
                let task = self.frameworks.task(framework, task);
                if let Some(task) = task.filter(|task| task.holds_resources) {
                    used += &task.resources.non_shared().unallocated();
                }
            }
            for executor in agent.executors().values() {
                used += &executor.resources.unallocated();
            }
            for resources in agent.ending_resources() {
                used += &resources.non_shared().unallocated();
            }

            // A pool may shrink below the borrowed amount. The allocator checks that offers fit
            // when it makes them.
            let used = used.non_revocable();
            let enough = if agent.has_failed_operation() {
                (agent.total() + agent.excess()).quantities().contains(&used.quantities())
            } else {
                let excess = used.without(agent.total());
                agent.excess().contains(&excess)
                    && excess.names().is_disjoint(&offered)
                    && agent.total().contains(&shared)
            };
            if !enough {
                return Err(Violation {
                    name: "no-double-offer",
                    detail: format!(
                        "agent '{}' has the total resources {}, but {} is offered or in use",
                        agent.id(),
                        agent.total(),
                        used
                    ),
                });
            }
        }
        Ok(())
    }

    /// Checks that each operation is in its agent's list, under the operation's sequence number.
    /// Also checks that an agent's pending operations do not change the quantities of its
    /// resources.
    fn check_operation_records(&self) -> Result<(), Violation> {
        let broken = |detail: String| Err(Violation { name: "no-operation-lost", detail });
        for operation in self.operations.iter() {
            let uuid = &operation.uuid;
            let agent = self.agents.get(&operation.agent);
            if agent.and_then(|a| a.operations().get(&operation.order)) != Some(uuid) {
                return broken(format!(
                    "the record of agent '{}' does not list its operation {uuid}",
                    operation.agent
                ));
            }

            let framework = operation.framework.as_ref().and_then(|id| self.frameworks.get(id));
            if let (Some(framework), Some(id)) = (framework, operation.id())
                && framework.operations().get(id) != Some(uuid)
            {
                return broken(format!(
                    "the record of framework '{}' does not list its operation '{id}'",
                    framework.id()
                ));
            }

            if operation.unacknowledged.is_some() && !operation.ended() {
                return broken(format!(
                    "operation {uuid} is pending but has an unacknowledged status"
                ));
            }
        }

        for framework in self.frameworks.iter() {
            let is_unknown = |uuid: &&Uuid16| self.operations.get(uuid).is_none();
            if let Some(uuid) = framework.operations().iter().find(is_unknown) {
                return broken(format!(
                    "framework '{}' lists unknown operation {uuid}",
                    framework.id()
                ));
            }
        }

        for agent in self.agents.iter() {
            let is_unknown = |uuid: &&Uuid16| self.operations.get(uuid).is_none();
            if let Some(uuid) = agent.operations().iter().find(is_unknown) {
                return broken(format!("agent '{}' lists unknown operation {uuid}", agent.id()));
            }
            if agent.total().quantities() != agent.confirmed_total().quantities() {
                return broken(format!(
                    "agent '{}' has the resources {}, but would have {} after its pending \
                     operations: operations must preserve quantities",
                    agent.id(),
                    agent.confirmed_total(),
                    agent.total()
                ));
            }
        }
        Ok(())
    }

    /// Checks that frameworks, agents, tasks and offers refer to each other consistently, and that
    /// each task is listed by its agent.
    fn check_references(&self) -> Result<(), Violation> {
        let broken = |detail: String| Err(Violation { name: "no-task-lost", detail });
        for framework in self.frameworks.iter() {
            for task in framework.tasks().iter() {
                let key = (framework.id().clone(), task.id.clone());
                if !self.agents.get(&task.agent).is_some_and(|agent| agent.tasks().contains(&key)) {
                    return broken(format!(
                        "the record of agent '{}' does not list its task '{}'",
                        task.agent, task.id
                    ));
                }
            }

            if !framework.tasks().is_consistent() {
                return broken(format!(
                    "the index of unacknowledged status updates of framework '{}' does not match \
                     its tasks",
                    framework.id()
                ));
            }

            for offer in framework.offers().iter() {
                if self.offers.get(offer).is_none_or(|o| o.framework != *framework.id()) {
                    return broken(format!(
                        "framework '{}' lists offer '{offer}', which is unknown or was made to \
                         another framework",
                        framework.id()
                    ));
                }
            }
            if framework.stream().is_none() && !framework.offers().is_empty() {
                return broken(format!(
                    "framework '{}' is disconnected, but has outstanding offers",
                    framework.id()
                ));
            }
        }

        for agent in self.agents.iter() {
            for (framework, task) in agent.tasks() {
                if !self.frameworks.get(framework).is_some_and(|f| f.tasks().contains(task)) {
                    return broken(format!("agent '{}' lists unknown task '{task}'", agent.id()));
                }
            }

            if agent.link().is_none() && !agent.offers().is_empty() {
                return broken(format!(
                    "agent '{}' is disconnected, but has outstanding offers",
                    agent.id()
                ));
            }
            if agent.is_deactivated() && !agent.offers().is_empty() {
                return broken(format!(
                    "agent '{}' is deactivated, but has outstanding offers",
                    agent.id()
                ));
            }
            if agent.drain().is_some() && !agent.is_deactivated() {
                return broken(format!(
                    "agent '{}' has a drain state but is not deactivated",
                    agent.id()
                ));
            }
        }

        self.inverse_offers.check()
    }
}
