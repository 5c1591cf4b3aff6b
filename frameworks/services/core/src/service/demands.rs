//! The offers that a service waits for, in the terms of the call DEMAND.
//!
//! The master rescinds the unused offers of other frameworks for these demands. Services never
//! preempt.

use std::time::Duration;

use mezzo_toolkit::{Demand, PortDemand, Statement};
use mezzo_types::NetworkMode;

use super::Service;
use super::offers::Need;
use super::placement::MAINTENANCE_LEAD;
use crate::context::Context;
use crate::node::Node;
use crate::{Error, launch};

/// The values besides the needs on which the stated demands depend.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct DemandInputs {
    newest_release: u64,
    /// Changes with each new volume, which changes the placement of the other nodes.
    serial: u64,
    draining_nodes: usize,
    problem_changes: u64,
}

impl Service {
    pub(super) fn demand_inputs(&self, cx: &Context) -> DemandInputs {
        DemandInputs {
            newest_release: self.releases.newest,
            serial: self.serial,
            draining_nodes: self.nodes.values().filter(|node| cx.is_draining(node)).count(),
            problem_changes: cx.problem_changes,
        }
    }

    /// Replaces the service's demands with those of its current needs.
    pub(super) fn state_demands(&self, cx: &mut Context) {
        let mut demands = Vec::new();
        for need in &self.session.needs {
            // The attempt to use an offer reports the same error in the node's status.
            if let Ok(Some(statement)) = self.statement(need, cx) {
                demands.extend(statement.into_message(false));
            }
        }

        // A node keeps its agent for life, so that choice is worth the offers of all agents.
        let bound = demands.iter().filter(|demand| demand.agent_id.is_some());
        let needs_all_offers = bound.count() < self.session.needs.len();
        cx.engine.demands.state(cx.now, &self.owner(), &self.role(), demands, needs_all_offers);
    }

    fn statement(&self, need: &Need, cx: &Context) -> Result<Option<Statement>, Error> {
        let Some(node) = need.node().and_then(|name| self.nodes.get(name)) else { return Ok(None) };
        let demand = match need {
            Need::Volume { .. } => return self.new_volume_statement(node, cx),
            Need::Room { .. } => self.missing_room(node, &cx.services)?,
            Need::Hook { .. } if node.pod.is_some() => {
                let sizes = self.applied_sizes(node, &cx.services)?;
                Demand { role: self.role(), ..launch::hook_demand(&sizes) }
            }
            Need::Server { .. } | Need::Hook { .. } | Need::Return { .. } => {
                let sizes = self.applied_sizes(node, &cx.services)?;
                let mut demand = Demand { volumes: Vec::new(), ..self.reservation(node, &sizes) };
                let added = sizes.ports.keys().filter(|name| !node.ports.contains_key(*name));
                demand.ports.extend(added.map(|_| PortDemand::Any));
                demand
            }
            // Giving resources back is never urgent.
            Need::Surplus { .. } | Need::Destruction { .. } | Need::Inventory => return Ok(None),
        };

        if cx.is_draining(node) {
            return Ok(None);
        }
        let Some(volume) = &node.volume else { return Ok(None) };
        let mut statement =
            Statement::of_owner(&demand, &cx.engine.labels(&volume.id), &volume.agent.id);
        if let Some(statement) = &mut statement {
            statement.avoid_maintenance(Duration::ZERO);
        }
        Ok(statement)
    }

    fn new_volume_statement(&self, node: &Node, cx: &Context) -> Result<Option<Statement>, Error> {
        let sizes = self.sizes_for_new_volume(node, cx)?;
        let mut pod = launch::pod_demand(self.role(), &sizes, node.ports.values().copied());
        if node.ports.is_empty() {
            let ports = sizes.ports.values();
            pod.ports
                .extend(ports.map(|port| port.number().map_or(PortDemand::Any, PortDemand::Fixed)));
        }

        let Some(mut statement) = Statement::new(&launch::reservation(pod, &sizes)) else {
            return Ok(None);
        };
        let count = self.definition.count(self.definition.type_of(node));
        statement.constrain(&self.placement(node)?, count as u32);
        statement.exclude_agents(cx.engine.conditions().excluded_agents(&NetworkMode::Host));
        statement.avoid_maintenance(MAINTENANCE_LEAD);
        Ok(Some(statement))
    }
}
