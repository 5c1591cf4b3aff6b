//! `devices`: restricts a container to the standard devices and those that the operator allows.

use mezzo_agent_accounting::Device;

use super::{BoxError, ContainerDemand, IsolationPlan, Isolator};

/// Restricts the devices that a container can use: with eBPF, or else with the devices controller
/// of cgroup v1.
#[derive(Debug)]
pub struct DevicesIsolator {
    allowed: Vec<Device>,
}

impl DevicesIsolator {
    /// Every container may use `allowed` in addition to the standard devices.
    pub fn new(allowed: Vec<Device>) -> Self {
        DevicesIsolator { allowed }
    }
}

impl Isolator for DevicesIsolator {
    fn name(&self) -> &'static str {
        "devices"
    }

    fn prepare(&self, _demand: &ContainerDemand, plan: &mut IsolationPlan) -> Result<(), BoxError> {
        plan.allow_devices(&self.allowed);
        Ok(())
    }
}
