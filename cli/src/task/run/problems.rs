//! Keeps the tasks of a run away from the agents whose problems would affect them.

use std::sync::Arc;

use mezzo_sdk::Task;
use mezzo_sdk::v1::{self, scheduler::event};
use mezzo_toolkit::{AgentConditions, Mismatch, OfferPool, Statement};
use mezzo_types::{AgentId, ContainerRequest, NetworkMode, ProblemKind};
use parking_lot::Mutex;

/// The agents to avoid. Clones share their state, because a callback places a gang.
#[derive(Clone, Debug)]
pub(crate) struct ProblemFilter(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    /// The network that must work.
    network: NetworkMode,
    conditions: AgentConditions,
    /// The drivers of the task's external volumes.
    drivers: Vec<String>,
}

impl ProblemFilter {
    pub(super) fn new(task: &Task) -> Self {
        let request = container_of(task);
        let drivers = request.external_volumes().map(|(_, volume)| volume.driver.clone()).collect();
        let state =
            State { network: request.network, drivers, conditions: AgentConditions::default() };
        ProblemFilter(Arc::new(Mutex::new(state)))
    }

    /// Applies an event. Returns whether the problems of an agent have changed.
    pub(super) fn apply(&self, event: &event::AgentConditions) -> bool {
        let conditions = &mut self.0.lock().conditions;
        let former = conditions.apply(event);
        conditions.have_problems_changed(&former)
    }

    /// Forgets all problems, because they belong to the previous subscription.
    pub(super) fn clear(&self) {
        self.0.lock().conditions = AgentConditions::default();
    }

    /// Returns the problem that excludes `agent`.
    pub(super) fn check(&self, agent: &AgentId) -> Option<Mismatch> {
        let State { network, conditions, .. } = &*self.0.lock();
        conditions.check(agent, network)
    }

    /// Returns whether the master suspects that `agent` has failed.
    pub(super) fn is_suspect(&self, agent: &AgentId) -> bool {
        self.0.lock().conditions.get(agent).suspicion.is_some()
    }

    /// Like [`check`](Self::check), but also excludes an agent that lacks a volume driver.
    pub(super) fn check_offer(&self, pool: &OfferPool) -> Option<Mismatch> {
        let missing =
            self.0.lock().drivers.iter().find_map(|driver| pool.check_volume_driver(driver));
        missing.or_else(|| self.check(&pool.agent().id))
    }

    /// Returns whether the tasks need volume drivers. The master cannot consider drivers when it
    /// evicts tasks.
    pub(super) fn needs_drivers(&self) -> bool {
        !self.0.lock().drivers.is_empty()
    }

    /// Returns the problem of any excluded agent.
    pub(super) fn example(&self) -> Option<Mismatch> {
        let State { network, conditions, .. } = &*self.0.lock();
        let agent = conditions.excluded_agents(network).next()?;
        conditions.check(agent, network)
    }

    /// Keeps the master from making room on the excluded agents.
    pub(super) fn restrict(&self, statement: &mut Statement) {
        let State { network, conditions, .. } = &*self.0.lock();
        statement.exclude_agents(conditions.excluded_agents(network));
    }

    /// Stops avoiding a broken network if all `candidates` are excluded. Returns the problem that
    /// is now tolerated.
    pub(super) fn tolerate_network(&self, candidates: &[AgentId]) -> Option<Mismatch> {
        let problems: Option<Vec<_>> = candidates.iter().map(|agent| self.check(agent)).collect();
        let problem = problems?.into_iter().find(|problem| {
            matches!(problem, Mismatch::Problem { kind: ProblemKind::Network(_), .. })
        })?;
        self.0.lock().network = NetworkMode::None;
        Some(problem)
    }
}

fn container_of(task: &Task) -> ContainerRequest {
    let mut container = task.on(v1::AgentId::default(), Vec::new()).container;
    // The mappings are not valid until the task has its host ports.
    if let Some(container) = &mut container {
        for network in &mut container.network_infos {
            network.port_mappings.clear();
        }
        if let Some(docker) = &mut container.docker {
            docker.port_mappings.clear();
        }
    }

    // The master reports an invalid container at the launch.
    ContainerRequest::parse(container.as_ref()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::{Port, v1};

    use super::*;

    fn broken_bridge(agent: &str) -> v1::AgentCondition {
        let mut problems = mezzo_types::AgentProblems::default();
        problems.set(mezzo_types::ProblemKind::Network("bridge".to_owned()), Some("no forwarding"));
        let agent_id = v1::AgentId { value: agent.to_owned() };
        v1::AgentCondition { agent_id, problems: problems.to_proto(), ..Default::default() }
    }

    #[test]
    fn broken_bridge_excludes_only_bridged_tasks() {
        let task = || Task::command("t", "t").shell("x");
        let event = event::AgentConditions { reset: None, conditions: vec![broken_bridge("a")] };

        for (task, is_excluded) in [
            (task(), false),
            (task().network("none"), false),
            (task().network("overlay").publish(Port::tcp(80)), false),
            (task().network("bridge"), true),
            (task().publish(Port::tcp(80)), true),
        ] {
            let filter = ProblemFilter::new(&task);
            assert!(filter.apply(&event));
            assert_eq!(filter.check(&"a".into()).is_some(), is_excluded, "{task:?}");
            assert_eq!(filter.check(&"b".into()), None);
        }
    }

    #[test]
    fn broken_network_is_tolerated_only_if_no_agent_is_left() {
        let filter = ProblemFilter::new(&Task::command("t", "t").network("bridge"));
        filter.apply(&event::AgentConditions { reset: None, conditions: vec![broken_bridge("a")] });
        assert_eq!(filter.tolerate_network(&["a".into(), "b".into()]), None);
        assert!(filter.tolerate_network(&["a".into()]).is_some());
        assert_eq!(filter.check(&"a".into()), None);
    }
}
