//! Selects the mechanism that restricts device access.

use std::sync::{Arc, OnceLock};

use mezzo_agent_accounting::Devices;
use mezzo_telemetry::chain;

use crate::accounts::Accounts;
use crate::cgroups::{CgroupError, Cgroups, ContainerCgroup};

/// The mechanism that restricts device access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeviceGuard {
    Ebpf,
    /// The devices controller of cgroup v1, used where eBPF does not work.
    Controller,
    /// No enforcement: only file permissions apply.
    Unguarded,
}

/// Chooses the [`DeviceGuard`] at its first use, and applies it to containers.
#[derive(Debug)]
pub(crate) struct DeviceAccess {
    accounts: Accounts,
    cgroups: Arc<Cgroups>,
    guard: OnceLock<DeviceGuard>,
}

impl DeviceAccess {
    pub(crate) fn new(accounts: Accounts, cgroups: Arc<Cgroups>) -> Self {
        DeviceAccess { accounts, cgroups, guard: OnceLock::new() }
    }

    pub(crate) fn chosen_guard(&self) -> Option<&DeviceGuard> {
        self.guard.get()
    }

    /// Returns the mechanism that restricts device access on this machine: eBPF, the devices
    /// controller of cgroup v1, or none. The first call blocks until eBPF is set up, and logs a
    /// message if eBPF cannot be used.
    pub(crate) fn guard(&self) -> &DeviceGuard {
        self.guard.get_or_init(|| {
            if self.accounts.guards_devices() {
                return DeviceGuard::Ebpf;
            }
            match self.cgroups.guard_devices() {
                Ok(true) => {
                    tracing::warn!(
                        "eBPF cannot restrict device access, so the cgroup v1 devices controller \
                         is used; denied accesses are neither counted nor reported"
                    );
                    DeviceGuard::Controller
                }
                Ok(false) => {
                    tracing::warn!(
                        "device access of tasks is not restricted: neither eBPF nor the cgroup v1 \
                         devices controller is available"
                    );
                    DeviceGuard::Unguarded
                }
                Err(error) => {
                    tracing::warn!(
                        error = chain(&error).to_string(),
                        "device access of tasks is not restricted: eBPF is unavailable, and the \
                         cgroup v1 devices controller could not be set up"
                    );
                    DeviceGuard::Unguarded
                }
            }
        })
    }

    /// Restricts the cgroup to `devices` if this machine uses the devices controller of cgroup v1.
    /// Does nothing if it uses eBPF, because `Accounts::admit` then applies the restriction.
    /// Blocks.
    pub(crate) fn limit(
        &self,
        cgroup: &ContainerCgroup,
        devices: &Devices,
    ) -> Result<(), CgroupError> {
        match (devices, self.guard_for(devices)) {
            (Devices::Only(allowed), Some(DeviceGuard::Controller)) => cgroup.set_devices(allowed),
            _ => Ok(()),
        }
    }

    /// Returns the mechanism (eBPF or cgroup v1) that restricts a container to `devices`. Returns
    /// `None` if `devices` allows all devices. May block.
    pub(crate) fn guard_for(&self, devices: &Devices) -> Option<&DeviceGuard> {
        matches!(devices, Devices::Only(_)).then(|| self.guard())
    }
}
