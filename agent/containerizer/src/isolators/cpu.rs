//! The `cpu` isolator. It gives a container a CPU weight, which matters only under contention, and
//! optionally a CPU quota, which also applies on an idle machine.

use async_trait::async_trait;

use super::{BoxError, ContainerDemand, IsolationPlan, Isolator};
use crate::Container;
use crate::cgroups::{Controller, CpuLimits, Usage};

/// Sets the CPU weight from the requested `cpus`. Sets the quota from the task's CPU limit. If the
/// task specifies no limit and `hard_limit` is set, the quota equals the requested `cpus`.
#[derive(Debug)]
pub struct CpuIsolator {
    hard_limit: bool,
}

impl CpuIsolator {
    /// Creates the isolator. Without `hard_limit`, only tasks with an explicit CPU limit get a
    /// quota.
    pub fn new(hard_limit: bool) -> Self {
        CpuIsolator { hard_limit }
    }

    fn limits(&self, demand: &ContainerDemand) -> CpuLimits {
        let limit = match demand.cpus {
            super::Limit::Request if !self.hard_limit => None,
            _ => demand.cpu_limit_millis(),
        };
        CpuLimits::from_millis(demand.cpu_millis(), limit)
    }
}

#[async_trait]
impl Isolator for CpuIsolator {
    fn name(&self) -> &'static str {
        "cpu"
    }

    fn controllers(&self) -> &'static [Controller] {
        &[Controller::Cpu, Controller::Cpuacct]
    }

    async fn isolate(
        &self,
        container: &Container,
        plan: &mut IsolationPlan,
    ) -> Result<(), BoxError> {
        let limits = self.limits(&container.demand);
        container.cgroup.set_cpu_share(&limits)?;
        if let Some(quota) = limits.quota {
            let (file, text) = container.cgroup.open_cpu_quota(quota)?;
            plan.late_limit_file = Some(file);
            plan.process.late_limit = text.into_bytes();
        }
        Ok(())
    }

    async fn update(&self, container: &Container) -> Result<(), BoxError> {
        Ok(container.cgroup.set_cpu(&self.limits(&container.demand))?)
    }

    fn usage(&self, container: &Container, usage: &mut Usage) -> Result<(), BoxError> {
        Ok(container.cgroup.read_cpu(usage)?)
    }
}
