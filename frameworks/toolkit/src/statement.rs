//! The description of a waiting instance for the master.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_proto::v1::{self, scheduler};
use mezzo_types::{AgentId, Quantities, ResourceName, Scalar, UNRESERVED_ROLE, role_and_ancestors};

use crate::agent_filter::AgentFilter;
use crate::{AcceptedResources, Demand, DiskType, Owner, Placement, PortDemand};

/// The master's limit on the fixed ports of one demand.
const PORTS_MAX: usize = 64;
/// Bounds on the number of offers beyond one for each instance. They give the scheduler a choice.
const EXTRA_OFFERS_MIN: u32 = 7;
const EXTRA_OFFERS_MAX: u32 = 32;

/// One entry of the call DEMAND, while a scheduler builds that entry.
///
/// The message cannot express every rule. A statement that has omitted a rule never preempts,
/// because the scheduler might decline the offer for which tasks were evicted.
#[derive(Clone, Debug)]
pub struct Statement {
    message: scheduler::Demand,
    agents: AgentFilter,
    may_preempt: bool,
}

impl Statement {
    /// Describes an instance that needs `demand` on any agent. Its volumes do not exist yet.
    /// Returns `None` if no offer can fit, or if the instance needs no resources.
    pub fn new(demand: &Demand) -> Option<Statement> {
        // A reservation cannot be stacked on a reservation for the same role.
        let skipped = usize::from(!demand.volumes.is_empty());
        let roles = role_and_ancestors(&demand.role).skip(skipped);
        let mut roles = Vec::from_iter(roles.filter(|role| *role != UNRESERVED_ROLE));
        match demand.accepted {
            AcceptedResources::Reserved if roles.is_empty() => return None,
            AcceptedResources::Reserved => {}
            AcceptedResources::Unreserved => roles = vec![UNRESERVED_ROLE],
            _ if demand.volumes.is_empty() => roles.clear(),
            _ => roles.push(UNRESERVED_ROLE),
        }
        Statement::with_roles(demand, &roles)
    }

    /// Describes an instance that takes `demand` from the reservation of `owner`, and from the free
    /// resources beside that reservation. The owner's unused volumes count as disk space. Returns
    /// `None` if the instance needs no resources.
    pub fn of_owner(demand: &Demand, owner: &Owner, agent: &AgentId) -> Option<Statement> {
        let roles = match demand.accepted {
            AcceptedResources::Reserved => role_and_ancestors(&demand.role).collect(),
            AcceptedResources::Unreserved => vec![demand.role.as_str(), UNRESERVED_ROLE],
            AcceptedResources::Any | AcceptedResources::Revocable => Vec::new(),
        };
        let mut statement = Statement::with_roles(demand, &roles)?;

        let labels = owner.reservation(&demand.role).labels;
        let labels = labels
            .iter()
            .map(|(key, value)| v1::Label { key: key.to_owned(), value: value.map(str::to_owned) });
        statement.message.reservation_labels = Some(v1::Labels { labels: labels.collect() });
        statement.require_agent(agent);
        Some(statement)
    }

    fn with_roles(demand: &Demand, roles: &[&str]) -> Option<Statement> {
        let mut quantities = BTreeMap::new();
        for (name, amount) in demand.quantities().iter() {
            quantities.insert(name.to_string(), v1::value::Scalar { value: amount.to_f64() });
        }
        if quantities.is_empty() {
            return None;
        }

        let mut ports = BTreeSet::new();
        for port in &demand.ports {
            if let PortDemand::Fixed(number) = port {
                ports.insert(u32::from(*number));
            }
        }

        let may_preempt = demand.uses_default_disk() && ports.len() <= PORTS_MAX;

        let message = scheduler::Demand {
            quantities,
            ports: ports.into_iter().take(PORTS_MAX).collect(),
            accepted_roles: roles.iter().map(|role| (*role).to_owned()).collect(),
            revocable: (demand.accepted == AcceptedResources::Revocable).then_some(true),
            ..scheduler::Demand::default()
        };
        Some(Statement { message, agents: AgentFilter::default(), may_preempt })
    }

    /// Allows only `agent`.
    pub fn require_agent(&mut self, agent: &AgentId) {
        self.agents.require(agent.clone());
    }

    /// Excludes the given agents.
    pub fn exclude_agents<'a>(&mut self, agents: impl IntoIterator<Item = &'a AgentId>) {
        self.agents.exclude(agents.into_iter().cloned());
    }

    /// Allows only the agents that pass [`Placement::check`] with the same `target`.
    pub fn constrain(&mut self, placement: &Placement, target: u32) {
        placement.restrict(&mut self.agents, target);
    }

    /// Excludes the agents that fail
    /// [`OfferPool::check_maintenance`](crate::OfferPool::check_maintenance).
    pub fn avoid_maintenance(&mut self, lead: Duration) {
        self.message.maintenance_margin_seconds = Some(lead.as_secs_f64());
    }

    /// Excludes the agents outside the master's region.
    pub fn stay_in_region(&mut self) {
        self.message.local_region_only = Some(true);
    }

    /// Asks for just enough offers to add `count` instances to `placement` and keep it spread. Call
    /// this after all restrictions.
    ///
    /// If these offers could all come from crowded agents, returns a second demand for the other
    /// agents.
    pub fn limit_offers(&mut self, count: u32, placement: &Placement) -> Option<scheduler::Demand> {
        let used_agents = u32::try_from(placement.agents().len()).unwrap_or(u32::MAX);
        let extra = if self.has_exact_agents() { used_agents } else { EXTRA_OFFERS_MAX };
        let extra = extra.clamp(EXTRA_OFFERS_MIN, EXTRA_OFFERS_MAX);
        self.message.max_offers = Some(count.saturating_add(extra));
        if !placement.has_groups() && used_agents <= extra {
            return None;
        }

        let mut uncrowded = self.clone();
        placement.exclude_most_crowded(&mut uncrowded.agents);
        if placement.has_groups() && (count > 1 || !uncrowded.has_exact_agents()) {
            // Only the offers of all agents show which groups exist.
            self.message.max_offers = None;
            return None;
        }
        uncrowded.into_message(false)
    }

    /// Returns whether the message can describe exactly the agents that the instance accepts.
    pub fn has_exact_agents(&self) -> bool {
        self.agents.is_exact()
    }

    /// Returns the message, which preempts if `preempt` is true and no rule was omitted. Returns
    /// `None` if the constraints allow no agent.
    pub fn into_message(mut self, preempt: bool) -> Option<scheduler::Demand> {
        if self.agents.allows_no_agent() {
            return None;
        }
        let preempts = preempt && self.may_preempt && self.agents.is_exact();
        self.message.preempt = preempts.then_some(true);
        self.agents.write_to(&mut self.message);
        Some(self.message)
    }
}

impl Demand {
    /// Returns whether all volumes fit on any root disk. A [`Statement`] describes no other disks.
    pub fn uses_default_disk(&self) -> bool {
        self.volumes.iter().all(|volume| {
            volume.disk == DiskType::Root
                && volume.profile.is_none()
                && volume.constraints.is_empty()
        })
    }

    /// Returns the amounts by resource name. `disk` includes the volumes, and `ports` is the number
    /// of ports.
    pub fn quantities(&self) -> Quantities {
        let ports = Scalar::from_units(self.ports.len().try_into().unwrap_or(u32::MAX));
        let mut quantities = Quantities::new();
        quantities.add(&ResourceName::CPUS, self.cpus);
        quantities.add(&ResourceName::MEM, self.mem_mb);
        quantities.add(&ResourceName::DISK, self.disk_mb);
        quantities.add(&ResourceName::GPUS, self.gpus);
        quantities.add(&ResourceName::PORTS, ports);

        for (name, amount) in &self.custom {
            quantities.add(name, *amount);
        }
        for volume in &self.volumes {
            quantities.add(&ResourceName::DISK, volume.size_mb);
        }
        quantities
    }
}
