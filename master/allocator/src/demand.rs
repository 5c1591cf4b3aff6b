//! The tasks for which frameworks wait, and the resources that such a task accepts.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_types::{
    AgentId, Labels, Quantities, Ranges, Resource, ResourceName, Resources, Scalar,
    UNRESERVED_ROLE, Value,
};

use crate::Constraints;

/// Maximum number of demands of a framework in one role. Each demand searches the cluster on its
/// own.
pub const DEMANDS_MAX: usize = 32;

/// A task that waits for an offer. The fields are those of the scheduler API's message `Demand`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Demand {
    /// The scalar resources.
    pub quantities: Quantities,
    /// Number of ports, including those in `ports`.
    pub port_count: u64,
    /// Particular ports.
    pub ports: Ranges,
    pub constraints: Option<Constraints>,
    /// The only agent on which the task can run.
    pub agent: Option<AgentId>,
    pub excluded_agents: BTreeSet<AgentId>,
    /// The roles whose reservations the task accepts; `*` stands for unreserved resources. Empty
    /// means all.
    pub accepted_roles: BTreeSet<String>,
    /// The labels of the task's own reservations.
    pub reservation_labels: Option<Labels>,
    /// Time before an agent's maintenance from which the task avoids that agent. `None` ignores
    /// maintenance.
    pub maintenance_margin: Option<Duration>,
    pub local_region_only: bool,
    /// True if the task's CPUs and memory are revocable.
    pub revocable: bool,
    /// True if the allocator may evict tasks, and hold back an agent, for this task.
    pub preempt: bool,
    /// Number of unanswered offers at which the scan for this demand pauses, if the framework
    /// limits its offers. `None` asks for all agents that fit.
    pub max_offers: Option<u32>,
}

impl Demand {
    /// Returns whether the task can use the resource.
    pub(crate) fn accepts(&self, resource: &Resource) -> bool {
        let is_borrowed =
            self.revocable && [ResourceName::CPUS, ResourceName::MEM].contains(&resource.name);
        if resource.revocable != is_borrowed {
            return false;
        }

        let role = resource.reservation_role().unwrap_or(UNRESERVED_ROLE);
        if !self.accepted_roles.is_empty() && !self.accepted_roles.contains(role) {
            return false;
        }

        match resource.reservations.last() {
            Some(reservation) if !reservation.labels.is_empty() => self.owns(&reservation.labels),
            // A volume belongs to another task, and a separate disk cannot hold a sandbox.
            _ => resource
                .disk
                .as_ref()
                .is_none_or(|disk| disk.persistence.is_none() && disk.source.is_none()),
        }
    }

    fn owns(&self, labels: &Labels) -> bool {
        let Some(own) = &self.reservation_labels else { return false };
        own.iter().all(|wanted| labels.iter().any(|label| label == wanted))
    }

    /// Returns the amount of one scalar resource that the task can use.
    pub(crate) fn accepted_amount(&self, resources: &Resources, name: &ResourceName) -> Scalar {
        let mut sum = Scalar::ZERO;
        for resource in resources.iter() {
            if let Value::Scalar(amount) = resource.value
                && resource.name == *name
                && self.accepts(resource)
            {
                sum = sum.saturating_add(amount);
            }
        }
        sum
    }

    /// Returns whether `resources` are enough for the task, apart from its ports.
    pub(crate) fn fits_scalars(&self, resources: &Resources) -> bool {
        self.quantities.iter().all(|(name, needed)| self.accepted_amount(resources, name) >= needed)
    }

    /// Returns whether `resources` are enough for the task.
    pub(crate) fn fits(&self, resources: &Resources) -> bool {
        if !self.fits_scalars(resources) {
            return false;
        }
        if self.port_count == 0 && self.ports.is_empty() {
            return true;
        }
        let ports = resources.filter(|resource| self.accepts(resource)).ports();
        ports.count() >= self.port_count && ports.contains(&self.ports)
    }

    /// Returns whether the demands differ at most in the constraints, the excluded agents and the
    /// number of offers, which change as instances are placed.
    pub(crate) fn is_same_task(&self, other: &Demand) -> bool {
        let Demand {
            quantities,
            port_count,
            ports,
            constraints: _,
            agent,
            excluded_agents: _,
            accepted_roles,
            reservation_labels,
            maintenance_margin,
            local_region_only,
            revocable,
            preempt,
            max_offers: _,
        } = other;
        self.quantities == *quantities
            && self.port_count == *port_count
            && self.ports == *ports
            && self.agent == *agent
            && self.accepted_roles == *accepted_roles
            && self.reservation_labels == *reservation_labels
            && self.maintenance_margin == *maintenance_margin
            && self.local_region_only == *local_region_only
            && self.revocable == *revocable
            && self.preempt == *preempt
    }

    /// Returns whether the task may preempt. A borrower may not, because the pool can shrink while
    /// the victims end.
    pub(crate) fn may_preempt(&self) -> bool {
        self.preempt && !self.revocable
    }

    /// Returns the cost of testing one agent for the demand, in the unit of
    /// [`Constraints::extra_work`].
    pub fn work(&self) -> usize {
        let labels = self.reservation_labels.iter().flat_map(Labels::iter).count();
        let constraints = self.constraints.as_ref().map_or(0, Constraints::extra_work);
        1 + self.quantities.iter().count() + labels + constraints
    }
}

/// A framework's ACCEPT or DECLINE of its offers of one agent. The resources carry their allocation
/// role.
#[derive(Clone, Copy, Debug)]
pub struct OfferAnswer<'a> {
    pub agent: &'a AgentId,
    pub offered: &'a Resources,
    /// The part of `offered` that no operation has used.
    pub declined: &'a Resources,
    /// Duration of the decline filter for that part.
    pub refuse_for: Duration,
}
