//! The resources that the agent offers, from its flags and from the machine.

use std::path::Path;
use std::time::Duration;

use mezzo_agent_containerizer::gpus::{self, DiscoverError, GpuOptions, Gpus, Inventory};
use mezzo_agent_containerizer::isolators::Isolators;
use mezzo_agent_containerizer::volumes::{check_disks, check_volumes};
use mezzo_agent_core::{Checkpoint, property_names};
use mezzo_proto::storage::v1::PropertyNames;
use mezzo_types::{Attributes, Resources};
use tokio::task::{self, JoinHandle};
use tokio::time::timeout;

use super::{AgentError, machine};
use crate::flags::Flags;

/// Timeout for GPU discovery. A working driver needs a few seconds per GPU.
const GPU_DISCOVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// The agent's resources, without those of plugins.
pub(super) struct Capacity {
    pub(super) resources: Resources,
    /// The names in `--resources` and `--attributes`.
    pub(super) explicit: PropertyNames,
    pub(super) gpus: Gpus,
}

impl Capacity {
    /// Completes `--resources` with the detected resources, and checks the disks and the recorded
    /// volumes.
    pub(super) fn determine(
        flags: &Flags,
        work_dir: &Path,
        attributes: &Attributes,
        inventory: Option<Inventory>,
        checkpoint: &Checkpoint,
    ) -> Result<Self, AgentError> {
        let resources =
            machine::explicit(flags.machine.resources.as_deref(), &flags.machine.default_role)
                .map_err(AgentError::Resources)?;
        let explicit = property_names(&resources.to_proto(), &attributes.to_proto());

        let gpu_count = inventory.as_ref().map(Inventory::len);
        let resources =
            machine::with_detected(resources, &flags.machine.default_role, work_dir, gpu_count)
                .map_err(AgentError::Resources)?;

        check_disks(work_dir, &resources).map_err(AgentError::Disk)?;
        if let Some(record) = &checkpoint.resources {
            check_volumes(work_dir, record).map_err(AgentError::Disk)?;
        }

        let offered_gpus = usize::try_from(resources.gpus().thousandths() / 1000).unwrap_or(0);
        let gpus = Gpus::new(inventory.unwrap_or_default(), offered_gpus);
        Ok(Self { resources, explicit, gpus })
    }
}

/// The search for GPUs. It runs in the background, because it is slow if the driver has to
/// initialize first.
pub(super) struct GpuDiscovery(Option<JoinHandle<Result<Inventory, DiscoverError>>>);

impl GpuDiscovery {
    /// Starts the search if the isolator `gpus` is enabled.
    pub(super) fn start(flags: &Flags) -> Result<Self, AgentError> {
        let options = flags.machine.gpu_options();
        if Isolators::includes_gpus(&flags.isolation.isolators) {
            return Ok(Self(Some(task::spawn_blocking(move || gpus::discover(&options)))));
        }

        if options != GpuOptions::default() {
            return Err(AgentError::GpusNotIsolated(flags.isolation.isolators.clone()));
        }
        Ok(Self(None))
    }

    /// Waits for the result. Returns `None` without the isolator `gpus`.
    pub(super) async fn finish(self) -> Result<Option<Inventory>, AgentError> {
        let Some(discovery) = self.0 else { return Ok(None) };
        let inventory = match timeout(GPU_DISCOVERY_TIMEOUT, discovery).await {
            Ok(joined) => joined.unwrap_or_else(|_| Ok(Inventory::default())),
            Err(_) => Err(DiscoverError::Timeout(GPU_DISCOVERY_TIMEOUT.as_secs())),
        };
        inventory.map(Some).map_err(AgentError::Gpus)
    }
}
