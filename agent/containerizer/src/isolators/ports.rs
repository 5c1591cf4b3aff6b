//! `ports`: restricts a container to binding its allocated ports.

use mezzo_agent_accounting::{PortPolicy, PortRule};

use super::{BoxError, ContainerDemand, IsolationPlan, Isolator};

/// Checks the ports that a container binds, with eBPF.
#[derive(Debug)]
pub struct PortsIsolator {
    policy: PortPolicy,
    ephemeral: bool,
}

impl PortsIsolator {
    /// Creates the isolator. With `ephemeral`, containers may also bind ports that the kernel
    /// chooses.
    pub fn new(policy: PortPolicy, ephemeral: bool) -> Self {
        PortsIsolator { policy, ephemeral }
    }
}

impl Isolator for PortsIsolator {
    fn name(&self) -> &'static str {
        "ports"
    }

    fn prepare(&self, demand: &ContainerDemand, plan: &mut IsolationPlan) -> Result<(), BoxError> {
        let mut ports = demand.resources.ports();
        ports.add(&demand.pod_ports);

        // Numbers above 65535 cannot be bound.
        let port = |number: u64| u16::try_from(number).ok();
        let range =
            |(first, last): (u64, u64)| Some((port(first)?, port(last).unwrap_or(u16::MAX)));
        plan.grant.ports = PortRule {
            policy: self.policy,
            ephemeral: self.ephemeral,
            ranges: ports.iter().filter_map(range).collect(),
            own_network: demand.own_network,
        };
        Ok(())
    }
}
