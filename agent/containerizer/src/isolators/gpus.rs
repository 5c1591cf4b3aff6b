//! `gpus`: gives a container exclusive access to its assigned GPUs.

use std::path::PathBuf;

use mezzo_agent_accounting::Device;

use super::{BoxError, ContainerDemand, IsolationPlan, Isolator};
use crate::gpus::{CdiSelection, Gpu, Gpus, Vendor, control_devices};

/// Adds the devices and environment variables of a container's GPUs to its plan.
#[derive(Debug)]
pub struct GpusIsolator {
    gpus: Gpus,
    cdi_spec_dirs: Vec<PathBuf>,
}

impl GpusIsolator {
    pub fn new(gpus: Gpus, cdi_spec_dirs: Vec<PathBuf>) -> Self {
        GpusIsolator { gpus, cdi_spec_dirs }
    }
}

impl Isolator for GpusIsolator {
    fn name(&self) -> &'static str {
        "gpus"
    }

    fn prepare(&self, demand: &ContainerDemand, plan: &mut IsolationPlan) -> Result<(), BoxError> {
        // A container that was recovered after a restart may list GPUs that the machine no longer
        // has. Skip those GPUs; the agent has logged them during recovery.
        let gpus: Vec<&Gpu> = demand.gpu_ids.iter().filter_map(|id| self.gpus.find(id)).collect();
        if gpus.is_empty() {
            return Ok(());
        }

        let mut devices: Vec<Device> = gpus.iter().map(|gpu| gpu.device).collect();
        if gpus.iter().any(|gpu| gpu.is_nvidia()) {
            devices.extend(control_devices());
        }
        plan.cdi = CdiSelection::read(&self.cdi_spec_dirs, &gpus);
        devices.extend(plan.cdi.devices());

        plan.allow_devices(&devices);
        plan.environment.extend(variables(&gpus));
        Ok(())
    }
}

/// Returns variables with the comma-separated ids and device nodes of the GPUs. NVIDIA GPUs also
/// appear in `CUDA_VISIBLE_DEVICES` and `NVIDIA_VISIBLE_DEVICES`.
fn variables(gpus: &[&Gpu]) -> Vec<(String, String)> {
    let list =
        |field: fn(&Gpu) -> String| gpus.iter().map(|gpu| field(gpu)).collect::<Vec<_>>().join(",");
    let ids = list(|gpu| gpu.id.clone());
    let mut variables = vec![
        ("MEZZO_GPUS", ids.clone()),
        ("MEZZO_GPU_DEVICES", list(|gpu| gpu.path.to_string_lossy().into_owned())),
    ];
    if gpus.iter().all(|gpu| gpu.vendor == Vendor::Nvidia) {
        variables.push(("CUDA_VISIBLE_DEVICES", ids.clone()));
        variables.push(("NVIDIA_VISIBLE_DEVICES", ids));
    }
    variables.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}
