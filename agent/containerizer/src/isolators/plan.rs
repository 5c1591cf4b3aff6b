//! The plan of a launch, to which each isolator adds its part.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use mezzo_agent_accounting::{Device, Devices, Grant};
use mezzo_agent_container::ProcessSpec;

use crate::gpus::{CdiSelection, DriverFiles};

/// Settings that the isolators request for the launch of one container.
#[derive(Debug, Default)]
pub struct IsolationPlan {
    /// Description of the process that the launcher will start. After the isolators' `prepare`
    /// step, the containerizer fills in the command, user, host name, environment and secrets.
    pub process: ProcessSpec,
    /// The open cgroup file for a limit that would slow down the container's setup, such as the CPU
    /// quota. The launcher writes [`ProcessSpec::late_limit`] to this file just before the command
    /// starts. Only one isolator can set this file.
    pub late_limit_file: Option<OwnedFd>,
    /// Ports and devices that the container is allowed to use.
    pub grant: Grant,
    /// Environment variables that the command gets unless it sets them itself. Only `prepare` can
    /// add variables.
    pub environment: Vec<(String, String)>,
    /// The entries of the host's CDI specifications for the container's GPUs.
    pub(crate) cdi: CdiSelection,
    /// The files that those entries add to a container with an image.
    pub(crate) driver: DriverFiles,
    /// The container's own network namespace.
    pub(crate) network_namespace: Option<Arc<OwnedFd>>,
    /// Namespaces that a subcontainer shares with its parent.
    pub(crate) parent_pid_namespace: Option<OwnedFd>,
    pub(crate) parent_user_namespace: Option<OwnedFd>,
    /// The pipe of input packets, if the command accepts input.
    pub(crate) input: Option<OwnedFd>,
    /// The socket for output packets, if the output does not go to the log files.
    pub(crate) output: Option<OwnedFd>,
}

impl IsolationPlan {
    /// Restricts device access, and adds `devices` to those that other isolators allowed.
    pub(crate) fn allow_devices(&mut self, devices: &[Device]) {
        let mut allowed = match std::mem::take(&mut self.grant.devices) {
            Devices::Only(granted) => granted,
            Devices::Unguarded => Vec::new(),
        };

        for Device { kind, major, minor, access } in devices {
            let is_same_device = |other: &&mut Device| {
                (other.kind, other.major, other.minor) == (*kind, *major, *minor)
            };
            match allowed.iter_mut().find(is_same_device) {
                Some(existing) => {
                    existing.access.read |= access.read;
                    existing.access.write |= access.write;
                    existing.access.mknod |= access.mknod;
                }
                None => allowed.push(Device {
                    kind: *kind,
                    major: *major,
                    minor: *minor,
                    access: *access,
                }),
            }
        }

        self.grant.devices = Devices::Only(allowed);
    }
}
