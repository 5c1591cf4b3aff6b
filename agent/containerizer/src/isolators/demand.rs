//! Resource requests and limits of a container.

use std::collections::BTreeMap;

use mezzo_proto::v1;
use mezzo_types::{IoLimits, Ranges, Resources, Scalar};

use super::SystemCalls;

/// Upper limit on the use of one resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Limit {
    /// The limit equals the request.
    #[default]
    Request,
    At(Scalar),
    /// No limit.
    Infinite,
}

/// Resources, limits, assigned GPUs and seccomp setting of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerDemand {
    pub resources: Resources,
    pub cpus: Limit,
    pub mem: Limit,
    pub io: IoLimits,
    /// Ids of the GPUs that were assigned to the container.
    pub gpu_ids: Vec<String>,
    pub system_calls: SystemCalls,
    /// The container keeps all capabilities, and may use all devices.
    pub privileged: bool,
    /// The container has its own network namespace.
    pub own_network: bool,
    /// The container is a pod, so its cgroup stays empty.
    pub is_pod: bool,
    /// Ports of the container's pod, which all tasks of the pod may bind.
    pub pod_ports: Ranges,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DemandError {
    #[error(
        "the task's resource limit '{name}' is {value}, but must be a positive number or Infinity"
    )]
    BadLimit { name: String, value: String },
    #[error("the requested amount of the resource 'gpus' is {0}, but must be a whole number")]
    FractionOfGpu(Scalar),
    #[error(
        "the task asks for {wanted} GPUs but was assigned {assigned}: this agent has too few \
         free GPUs; try again or use another agent"
    )]
    TooFewGpus { wanted: usize, assigned: usize },
    #[error("resource limit '{name}' is {value}, less than the {request} that the task asks for")]
    BelowRequest { name: String, value: String, request: String },
}

impl ContainerDemand {
    /// Combines a container's requested `resources` with its upper `limits`. `limits` is
    /// `TaskInfo.limits`: it maps `cpus` and `mem` (in MB) to a number or to infinity.
    pub fn new(
        resources: Resources,
        limits: &BTreeMap<String, v1::value::Scalar>,
    ) -> Result<Self, DemandError> {
        let cpus = limit("cpus", resources.cpus(), limits)?;
        let mem = limit("mem", resources.mem_mb(), limits)?;
        Ok(ContainerDemand { resources, cpus, mem, ..ContainerDemand::default() })
    }

    /// Adds the assigned GPUs. Fails unless their number matches the request.
    pub fn with_gpus(self, gpu_ids: Vec<String>) -> Result<Self, DemandError> {
        let requested = self.resources.gpus();
        let fraction_error = || DemandError::FractionOfGpu(requested);
        let thousandths = usize::try_from(requested.thousandths()).map_err(|_| fraction_error())?;
        if thousandths % 1000 != 0 {
            return Err(fraction_error());
        }

        let wanted = thousandths / 1000;
        let assigned = gpu_ids.len();
        if assigned != wanted {
            return Err(DemandError::TooFewGpus { wanted, assigned });
        }
        Ok(ContainerDemand { gpu_ids, ..self })
    }

    /// Returns the CPU request in thousandths of a CPU.
    pub(super) fn cpu_millis(&self) -> u64 {
        u64::try_from(self.resources.cpus().thousandths()).unwrap_or(0)
    }

    /// Returns the memory request in bytes.
    pub(crate) fn memory_bytes(&self) -> u64 {
        memory_bytes(self.resources.mem_mb())
    }

    /// Returns the CPU limit in thousandths of a CPU, or `None` if unlimited.
    pub(super) fn cpu_limit_millis(&self) -> Option<u64> {
        match self.cpus {
            Limit::Request => Some(self.cpu_millis()),
            Limit::At(limit) => Some(u64::try_from(limit.thousandths()).unwrap_or(0)),
            Limit::Infinite => None,
        }
    }

    /// Returns the memory limit in bytes, or `None` if unlimited.
    pub(super) fn memory_limit_bytes(&self) -> Option<u64> {
        match self.mem {
            Limit::Request => Some(self.memory_bytes()),
            Limit::At(limit) => Some(memory_bytes(limit)),
            Limit::Infinite => None,
        }
    }
}

fn limit(
    name: &str,
    request: Scalar,
    limits: &BTreeMap<String, v1::value::Scalar>,
) -> Result<Limit, DemandError> {
    let Some(limit) = limits.get(name) else { return Ok(Limit::Request) };
    if limit.value == f64::INFINITY {
        return Ok(Limit::Infinite);
    }

    let invalid_limit_error =
        || DemandError::BadLimit { name: name.to_owned(), value: limit.value.to_string() };
    let value = Scalar::from_f64(limit.value).map_err(|_| invalid_limit_error())?;
    if value <= Scalar::ZERO {
        return Err(invalid_limit_error());
    }
    if value < request {
        return Err(DemandError::BelowRequest {
            name: name.to_owned(),
            value: value.to_string(),
            request: request.to_string(),
        });
    }
    Ok(Limit::At(value))
}

/// Converts an amount of memory in MB, which has three decimal places, to bytes.
pub fn memory_bytes(mem_mb: Scalar) -> u64 {
    let thousandths = u128::try_from(mem_mb.thousandths()).unwrap_or(0);
    u64::try_from(thousandths * (1 << 20) / 1000).unwrap_or(u64::MAX)
}
