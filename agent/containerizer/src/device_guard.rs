//! What keeps containers to their devices.

use mezzo_agent_accounting::Devices;

use crate::cgroups::{CgroupError, ContainerCgroup};
use crate::report::chain;
use crate::shared::Shared;

/// Who refuses devices that a container was not given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeviceGuard {
    Ebpf,
    /// cgroup v1's controller, where eBPF does not work.
    Controller,
    /// Nobody: any device opens whose node the task's user may open.
    Nobody,
}

impl Shared {
    /// What guards devices on this machine, found out once and told in the log if it is not eBPF, of which the log has said why. Waits until eBPF is
    /// set up, so it blocks.
    pub(crate) fn device_guard(&self) -> &DeviceGuard {
        self.device_guard.get_or_init(|| {
            if self.accounts.guards_devices() {
                return DeviceGuard::Ebpf;
            }
            match self.cgroups.guard_devices() {
                Ok(true) => {
                    tracing::warn!(
                        "devices are guarded by cgroup v1's controller: refusals are neither counted nor told"
                    );
                    DeviceGuard::Controller
                }
                Ok(false) => {
                    tracing::warn!(
                        "devices are not guarded: there is no eBPF, and no devices controller of cgroup v1 either"
                    );
                    DeviceGuard::Nobody
                }
                Err(error) => {
                    tracing::warn!(
                        error = chain(&error),
                        "devices are not guarded: there is no eBPF, and cgroup v1's controller cannot be used"
                    );
                    DeviceGuard::Nobody
                }
            }
        })
    }

    /// Applies `devices` to the cgroup if cgroup v1's controller enforces them. eBPF gets them through the accounts. Blocks.
    pub(crate) fn limit_devices(
        &self,
        cgroup: &ContainerCgroup,
        devices: &Devices,
    ) -> Result<(), CgroupError> {
        match (devices, self.guard_of(devices)) {
            (Devices::Only(allowed), Some(DeviceGuard::Controller)) => cgroup.set_devices(allowed),
            _ => Ok(()),
        }
    }

    /// What guards the devices of a container with this grant. Blocks, as above.
    pub(crate) fn guard_of(&self, devices: &Devices) -> Option<&DeviceGuard> {
        matches!(devices, Devices::Only(_)).then(|| self.device_guard())
    }
}
