//! The isolators that `--isolation` names.

use std::path::PathBuf;
use std::sync::Arc;

use mezzo_agent_accounting::{Device, PortPolicy};
use mezzo_agent_container::Namespaces;

use super::{
    ConfinementIsolator, CpuIsolator, DEFAULT_CAPABILITIES, DEFAULT_PIDS_LIMIT, DevicesIsolator,
    GpusIsolator, Isolator, Isolators, MemoryIsolator, NamespacesIsolator, PidsIsolator,
    PortsIsolator, Profiles, SeccompError, SeccompIsolator, parse_capabilities,
};
use crate::gpus::Gpus;

/// Default value of `--isolation`.
pub const DEFAULT_ISOLATION: &str = "cpu,memory,pids,namespaces,ports,devices,confinement,seccomp";

/// Isolator names, with their Mesos aliases.
const KNOWN: &str = "cpu (cgroups/cpu), memory (cgroups/mem), pids (cgroups/pids), ports (network/ports), \
                     devices (cgroups/devices), namespaces, namespaces/pid, namespaces/ipc, namespaces/uts, namespaces/mount, \
                     gpus (gpu/nvidia), confinement (linux/capabilities), seccomp (linux/seccomp)";

/// Names of the confinement isolator.
const CONFINEMENT: [&str; 2] = ["confinement", "linux/capabilities"];

/// Settings of the isolators.
#[derive(Clone, Debug)]
pub struct IsolationOptions {
    /// Limit each task to its requested `cpus`, even while CPUs are idle.
    pub hard_cpu: bool,
    /// Maximum number of processes and threads per container; `None` for no limit.
    pub pids_limit: Option<u64>,
    /// Action when a container binds a port that is not among its resources.
    pub ports_policy: PortPolicy,
    /// Allow ephemeral ports, which the kernel chooses.
    pub ports_ephemeral: bool,
    /// Devices that every container may use in addition to the standard devices.
    pub allowed_devices: Vec<Device>,
    /// GPUs available to containers.
    pub gpus: Gpus,
    /// Directories with CDI specifications, in ascending priority.
    pub cdi_spec_dirs: Vec<PathBuf>,
    /// Capability bounding set of confined containers: bit N for capability N.
    pub capabilities: u64,
    /// Let confined containers gain privileges by programs such as `sudo`.
    pub allow_privilege_escalation: bool,
    /// Seccomp profiles.
    pub profiles: Profiles,
    /// Isolators that are defined outside this module. They act after the isolators that
    /// `--isolation` names.
    pub additional: Vec<Arc<dyn Isolator>>,
}

impl Default for IsolationOptions {
    fn default() -> Self {
        IsolationOptions {
            hard_cpu: true,
            pids_limit: Some(DEFAULT_PIDS_LIMIT),
            ports_policy: PortPolicy::Protect,
            ports_ephemeral: false,
            allowed_devices: Vec::new(),
            gpus: Gpus::default(),
            cdi_spec_dirs: Vec::new(),
            capabilities: parse_capabilities(DEFAULT_CAPABILITIES).unwrap_or_default(),
            allow_privilege_escalation: false,
            profiles: Profiles::default(),
            additional: Vec::new(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum IsolationError {
    #[error("--isolation names '{name}', which is unknown; valid isolators are {KNOWN}")]
    Unknown { name: String },
    #[error("--isolation names '{name}' twice")]
    Duplicate { name: &'static str },
    #[error("--ports-policy=enforce needs the isolator 'ports'; add it to --isolation")]
    PortsNotIsolated,
    #[error(
        "--isolation names 'gpus', which needs 'devices' to block access to other containers' GPUs; add 'devices'"
    )]
    GpusWithoutDevices,
    #[error(
        "--isolation names 'confinement', which needs 'namespaces/pid' to hide other processes; add 'namespaces/pid'"
    )]
    ConfinementWithoutNamespaces,
    #[error("could not load the seccomp profile")]
    Seccomp(#[source] SeccompError),
}

impl Isolators {
    /// Parses a comma-separated list such as [`DEFAULT_ISOLATION`]. An empty list selects no
    /// isolators.
    pub fn parse(list: &str, options: &IsolationOptions) -> Result<Self, IsolationError> {
        let mut isolators: Vec<Arc<dyn Isolator>> = Vec::new();
        let mut namespaces: Option<Namespaces> = None;
        for name in list.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            let isolator: Arc<dyn Isolator> = match name {
                "cpu" | "cgroups/cpu" => Arc::new(CpuIsolator::new(options.hard_cpu)),
                "memory" | "cgroups/mem" => Arc::new(MemoryIsolator::default()),
                "pids" | "cgroups/pids" => Arc::new(PidsIsolator::new(options.pids_limit)),
                "ports" | "network/ports" => {
                    Arc::new(PortsIsolator::new(options.ports_policy, options.ports_ephemeral))
                }
                "devices" | "cgroups/devices" => {
                    Arc::new(DevicesIsolator::new(options.allowed_devices.clone()))
                }
                name if CONFINEMENT.contains(&name) => Arc::new(ConfinementIsolator::new(
                    options.capabilities,
                    options.allow_privilege_escalation,
                )),
                "seccomp" | "linux/seccomp" => {
                    let is_confined = Self::includes_confinement(list);
                    let capabilities = if is_confined { options.capabilities } else { u64::MAX };
                    let isolator = SeccompIsolator::new(options.profiles.clone(), capabilities);
                    Arc::new(isolator.map_err(IsolationError::Seccomp)?)
                }
                // Disk space and I/O are always isolated.
                "disk" | "disk/du" | "disk/xfs" | "posix/disk" | "cgroups/blkio" => continue,
                "gpus" | "gpu/nvidia" => {
                    Arc::new(GpusIsolator::new(options.gpus.clone(), options.cdi_spec_dirs.clone()))
                }
                name => {
                    // All namespaces share one isolator, which is added at the end.
                    let set = namespaces.get_or_insert_default();
                    match name {
                        "namespaces" => {
                            *set = Namespaces::ALL;
                        }
                        "namespaces/pid" => set.pid = true,
                        "namespaces/mount" => set.mount = true,
                        "namespaces/ipc" => set.ipc = true,
                        "namespaces/uts" => set.uts = true,
                        _ => return Err(IsolationError::Unknown { name: name.to_owned() }),
                    }
                    continue;
                }
            };

            if isolators.iter().any(|other| other.name() == isolator.name()) {
                return Err(IsolationError::Duplicate { name: isolator.name() });
            }
            isolators.push(isolator);
        }

        let has = |name| isolators.iter().any(|isolator| isolator.name() == name);
        if has("gpus") && !has("devices") {
            return Err(IsolationError::GpusWithoutDevices);
        }
        if has("confinement") && !namespaces.is_some_and(|set| set.pid) {
            return Err(IsolationError::ConfinementWithoutNamespaces);
        }
        if options.ports_policy == PortPolicy::Enforce
            && !isolators.iter().any(|isolator| isolator.name() == "ports")
        {
            return Err(IsolationError::PortsNotIsolated);
        }

        if let Some(set) = namespaces {
            isolators.push(Arc::new(NamespacesIsolator::new(set)));
        }
        isolators.extend(options.additional.iter().cloned());
        Ok(Isolators::new(isolators))
    }

    /// Returns whether the list includes the GPU isolator, which needs GPU discovery first.
    pub fn includes_gpus(list: &str) -> bool {
        list.split(',').any(|name| matches!(name.trim(), "gpus" | "gpu/nvidia"))
    }

    /// Returns whether the list includes the isolator that grants ports to containers.
    pub fn includes_ports(list: &str) -> bool {
        list.split(',').any(|name| matches!(name.trim(), "ports" | "network/ports"))
    }

    /// Returns whether `list` restricts the devices of containers.
    pub fn includes_devices(list: &str) -> bool {
        list.split(',').any(|name| matches!(name.trim(), "devices" | "cgroups/devices"))
    }

    /// Returns whether `list` confines containers.
    pub fn includes_confinement(list: &str) -> bool {
        list.split(',').any(|name| CONFINEMENT.contains(&name.trim()))
    }
}
