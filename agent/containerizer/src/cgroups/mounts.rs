//! Detects the machine's cgroup hierarchies and controllers, once at startup.

use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::CgroupError;
use crate::host::mount_table::{MOUNT_TABLE, mounts};

/// A resource controller that the agent uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Controller {
    Cpu,
    /// Exists on v1 only; v2 accounts CPU time without a controller.
    Cpuacct,
    Memory,
    Pids,
    /// Exists on v1 only; v2 restricts device access with eBPF.
    Devices,
    /// The I/O controller of v1.
    Blkio,
    /// The I/O controller of v2.
    Io,
}

impl Controller {
    /// Name as the kernel spells it.
    pub fn name(self) -> &'static str {
        match self {
            Controller::Cpu => "cpu",
            Controller::Cpuacct => "cpuacct",
            Controller::Memory => "memory",
            Controller::Pids => "pids",
            Controller::Devices => "devices",
            Controller::Blkio => "blkio",
            Controller::Io => "io",
        }
    }

    fn from_name(name: &str) -> Option<Self> {
        let all = [
            Controller::Cpu,
            Controller::Cpuacct,
            Controller::Memory,
            Controller::Pids,
            Controller::Devices,
            Controller::Blkio,
            Controller::Io,
        ];
        all.into_iter().find(|controller| controller.name() == name)
    }
}

impl fmt::Display for Controller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    V1,
    V2,
}

/// One mounted hierarchy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hierarchy {
    pub version: Version,
    /// Mount point, for example `/sys/fs/cgroup/memory`.
    pub mount_point: PathBuf,
    /// The hierarchy's controllers that the agent uses. Empty for the v2 tree of a hybrid machine.
    pub controllers: Vec<Controller>,
    /// The agent's own cgroup, from `/proc/self/cgroup`; empty if not listed.
    pub own_path: String,
}

/// Distribution of the controllers over cgroup v1 and v2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// The controllers are on v2.
    Unified,
    /// The controllers are on v1; v2 is mounted beside them, without controllers.
    Hybrid,
    /// All controllers are on cgroup v1, and cgroup v2 is not mounted.
    Legacy,
}

/// The cgroup hierarchies that are mounted on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CgroupMounts {
    /// At most one entry per hierarchy, v1 hierarchies first in the order of their mounts, then v2.
    pub hierarchies: Vec<Hierarchy>,
}

#[derive(Debug, thiserror::Error)]
pub enum DetectError {
    #[error("could not read {path} to detect the cgroup layout")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("no cgroup hierarchy is mounted; mount cgroup2 at /sys/fs/cgroup")]
    NotMounted,
}

impl CgroupMounts {
    /// Reads `/proc/self/mountinfo`, `/proc/self/cgroup` and the list of v2 controllers.
    pub fn probe() -> Result<Self, DetectError> {
        let read = |path: &Path| {
            fs::read_to_string(path)
                .map_err(|source| DetectError::Read { path: path.to_owned(), source })
        };
        let table = fs::read(MOUNT_TABLE)
            .map_err(|source| DetectError::Read { path: MOUNT_TABLE.into(), source })?;
        Self::parse(&table, &read(Path::new("/proc/self/cgroup"))?, read)
    }

    /// Parses the contents of `/proc/self/mountinfo` and `/proc/self/cgroup`. `read` returns the
    /// content of a file; it is called for `cgroup.controllers` of the v2 mount.
    pub fn parse(
        mountinfo: &[u8],
        cgroup: &str,
        read: impl Fn(&Path) -> Result<String, DetectError>,
    ) -> Result<Self, DetectError> {
        let memberships = own_paths(cgroup);
        let mut hierarchies: Vec<Hierarchy> = Vec::new();
        let mut unified: Option<Hierarchy> = None;
        for mount in mounts(mountinfo) {
            match mount.kind {
                "cgroup2" if unified.is_none() => {
                    let controller_names = read(&mount.mount_point.join("cgroup.controllers"))?;
                    unified = Some(Hierarchy {
                        version: Version::V2,
                        mount_point: mount.mount_point,
                        controllers: controller_names
                            .split_whitespace()
                            .filter_map(Controller::from_name)
                            .collect(),
                        own_path: own_path(&memberships, ""),
                    });
                }
                "cgroup" => {
                    let controllers: Vec<Controller> =
                        mount.super_options.split(',').filter_map(Controller::from_name).collect();
                    let first = match controllers.first() {
                        Some(first) => *first,
                        // The agent does not use this hierarchy (freezer, named hierarchies).
                        None => continue,
                    };
                    // The same hierarchy may be mounted several times; use the first mount.
                    if hierarchies.iter().any(|hierarchy| hierarchy.controllers.contains(&first)) {
                        continue;
                    }

                    hierarchies.push(Hierarchy {
                        version: Version::V1,
                        mount_point: mount.mount_point,
                        own_path: own_path(&memberships, first.name()),
                        controllers,
                    });
                }
                _ => {}
            }
        }

        hierarchies.extend(unified);
        if hierarchies.is_empty() {
            return Err(DetectError::NotMounted);
        }
        Ok(CgroupMounts { hierarchies })
    }

    pub fn layout(&self) -> Layout {
        let has_v1 = self.hierarchies.iter().any(|h| h.version == Version::V1);
        match (has_v1, self.unified().is_some()) {
            (false, _) => Layout::Unified,
            (true, true) => Layout::Hybrid,
            (true, false) => Layout::Legacy,
        }
    }

    /// The v2 tree, wherever it is mounted (`/sys/fs/cgroup`, or `/sys/fs/cgroup/unified` on hybrid
    /// machines).
    pub fn unified(&self) -> Option<&Hierarchy> {
        self.hierarchies.iter().find(|h| h.version == Version::V2)
    }

    /// Returns the controllers that provide the `needed` controllers on this machine. Fails if a
    /// controller is missing.
    pub fn require(&self, needed: &[Controller]) -> Result<BTreeSet<Controller>, CgroupError> {
        let mut needed: BTreeSet<Controller> = needed.iter().copied().collect();
        if let Some(cpu) = self.hierarchy_of(Controller::Cpu)
            && needed.contains(&Controller::Cpu)
        {
            // v1 has separate controllers for limiting CPU time (`cpu`) and for counting it
            // (`cpuacct`); v2 has one for both.
            match cpu.version {
                Version::V1 => needed.insert(Controller::Cpuacct),
                Version::V2 => needed.remove(&Controller::Cpuacct),
            };
        }

        for controller in &needed {
            if self.hierarchy_of(*controller).is_none() {
                return Err(CgroupError::MissingController { controller: *controller });
            }
        }
        Ok(needed)
    }

    /// The hierarchy that carries `controller`.
    pub fn hierarchy_of(&self, controller: Controller) -> Option<&Hierarchy> {
        self.hierarchies.iter().find(|h| h.controllers.contains(&controller))
    }
}

/// Parses lines of `/proc/self/cgroup`, such as `4:cpu,cpuacct:/path` and `0::/path`, into
/// controller names and path.
fn own_paths(cgroup: &str) -> Vec<(&str, &str)> {
    cgroup
        .lines()
        .filter_map(|line| {
            let mut fields = line.splitn(3, ':');
            let _number = fields.next()?;
            Some((fields.next()?, fields.next()?))
        })
        .collect()
}

fn own_path(memberships: &[(&str, &str)], controller: &str) -> String {
    memberships
        .iter()
        .find(|(names, _)| names.split(',').any(|name| name == controller))
        .map(|(_, path)| (*path).to_owned())
        .unwrap_or_default()
}
